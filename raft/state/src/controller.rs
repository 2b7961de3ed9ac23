//! Decides the controller's next step from the leader's observations.
//!
//! Each step is a single log entry that changes at most one voter. An unreachable member loses its partitions,
//! and also its vote if a caught-up learner can replace it. It never loses its membership. A voter swap first
//! promotes the learner and then demotes the unreachable member.
//!
//! Steps depend only on the current state, so a new leader completes a swap that its predecessor started.

mod level;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trow_raft_types::command::SAFE_DEFAULTS_LEVEL;
use trow_raft_types::limits::VOTERS_MAX;
use trow_raft_types::{Command, Member, MemberState, NodeId, Partition};

use crate::level_rise::StoredWindow;
use crate::placement;

/// The maximum lag, in entries, at which a member counts as caught up.
pub const CAUGHT_UP_MAX_LAG: u64 = 100;

/// A member counts as up if it has responded within this time.
pub const LIVENESS_TIMEOUT: Duration = Duration::from_secs(2);

/// A drain stops waiting for a member's open requests once it has been unreachable for this long.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// The leader's view of the cluster, which is the input to [`decide`].
pub struct Observed<'a> {
    /// The leader, which always counts as reachable and caught up.
    pub me: NodeId,
    /// The members in the metadata store.
    pub members: &'a [Member],
    /// The voters of the committed membership.
    pub voters: &'a BTreeSet<NodeId>,
    /// The partition table, indexed by partition.
    pub partitions: &'a [Partition],
    /// The log index of the table's last change.
    pub base: u64,
    /// Draining members that store an away replica of any blob.
    pub away: &'a BTreeSet<NodeId>,
    /// Draining members that have consented to their removal. See [`crate::drain_release`].
    pub released: &'a BTreeSet<NodeId>,
    /// The time since the last contact with each member. Absent if this process has never had contact.
    pub since_last_contact: &'a BTreeMap<NodeId, Duration>,
    /// The replication lag of each member, in entries. Absent if unknown.
    pub lag: &'a BTreeMap<NodeId, u64>,
    /// How long a member may be unreachable before its partitions are reassigned.
    pub grace: Duration,
    /// The replication factor.
    pub rf: u32,
    /// The cluster's feature level.
    pub level: u32,
    /// The highest feature level that the leader's binary supports, which may differ from its member row.
    pub supported: u32,
    /// The stored rollback window for the next feature level.
    pub rollback_window: &'a StoredWindow,
    /// The delay between the last node's upgrade and raising the feature level, in milliseconds.
    pub level_delay: u64,
    /// Cluster time in milliseconds, including the time since the last tick.
    pub time: u64,
}

/// One log entry to propose.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The command, or `None` if only the voters change.
    pub command: Option<Command>,
    /// The new set of voters, or `None` if it is unchanged.
    pub voters: Option<BTreeSet<NodeId>>,
}

impl Step {
    fn from_command(command: Command) -> Option<Step> {
        Some(Step { command: Some(command), voters: None })
    }
}

impl Observed<'_> {
    fn is_up(&self, node: NodeId) -> bool {
        node == self.me || self.since_last_contact.get(&node).is_some_and(|silent| *silent < LIVENESS_TIMEOUT)
    }

    /// Returns whether `node` has been unreachable for longer than the grace period. If this process has never
    /// had contact with a member, the caller reports the time since startup in `since_last_contact`. Returns
    /// `false` for a node without an entry.
    fn is_past_grace(&self, node: NodeId) -> bool {
        node != self.me && self.since_last_contact.get(&node).is_some_and(|silent| *silent >= self.grace)
    }

    fn is_caught_up(&self, node: NodeId) -> bool {
        node == self.me
            || (self.is_up(node) && self.lag.get(&node).is_some_and(|lag| *lag <= CAUGHT_UP_MAX_LAG))
    }

    fn in_state(&self, state: MemberState) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(move |member| member.state == state)
    }

    /// Returns a learner that can be promoted to voter now.
    fn promotable_learner(&self) -> Option<NodeId> {
        let free = |member: &&Member| !self.voters.contains(&member.id) && self.is_caught_up(member.id);
        self.in_state(MemberState::Active).find(free).map(|member| member.id)
    }

    fn with_voter(&self, node: NodeId) -> Option<BTreeSet<NodeId>> {
        Some(self.voters.iter().copied().chain([node]).collect())
    }

    fn without_voter(&self, node: NodeId) -> Option<BTreeSet<NodeId>> {
        Some(self.voters.iter().copied().filter(|voter| *voter != node).collect())
    }

    /// Returns whether a majority of the voters other than `node` is up.
    fn has_quorum_without(&self, node: NodeId) -> bool {
        let stay: Vec<NodeId> = self.voters.iter().copied().filter(|voter| *voter != node).collect();
        stay.iter().filter(|voter| self.is_up(**voter)).count() * 2 > stay.len()
    }

    /// Returns whether any blob may depend on `node`.
    fn is_needed(&self, node: NodeId) -> bool {
        let holds = |partition: &Partition| partition.owned_by(node) || partition.sources.contains(&node);
        self.away.contains(&node) || self.partitions.iter().any(holds)
    }

    /// Returns whether `member` runs and has yet to release itself, which earlier versions never do.
    fn is_busy(&self, member: &Member) -> bool {
        member.max_level >= SAFE_DEFAULTS_LEVEL
            && !self.released.contains(&member.id)
            && self.since_last_contact.get(&member.id).is_none_or(|silent| *silent < RELEASE_TIMEOUT)
    }

    fn live(&self) -> BTreeSet<NodeId> {
        self.members.iter().map(|member| member.id).filter(|id| !self.is_past_grace(*id)).collect()
    }
}

/// Returns the next entry to propose, or `None` if the cluster is in the desired state.
///
/// Voter changes take priority over placement, because a missing voter reduces availability immediately.
pub fn decide(seen: &Observed<'_>) -> Option<Step> {
    reactivate_leader(seen)
        .or_else(|| finish_swap(seen))
        .or_else(|| activate(seen))
        .or_else(|| promote(seen))
        .or_else(|| begin_swap(seen))
        .or_else(|| retire_or_reactivate(seen))
        .or_else(|| finish_drain(seen))
        .or_else(|| level::raise(seen))
        .or_else(|| place(seen))
}

/// Reactivates the leader if it is a retired voter that returned and was elected. This step comes first,
/// because a swap for it would never end: the leader keeps its vote, so another voter would be demoted and
/// promoted repeatedly.
fn reactivate_leader(seen: &Observed<'_>) -> Option<Step> {
    let me = seen.in_state(MemberState::Retired).find(|member| member.id == seen.me)?;
    Step::from_command(Command::SetMemberState { node: me.id, state: MemberState::Active })
}

/// Completes a voter swap by demoting the outgoing voter to a learner.
///
/// This applies in three cases:
///
/// - There are six voters.
/// - The number of voters is even and one is retired, so it only increases the quorum size.
/// - One voter is retired while another is draining, so too few voters would be up after the drain.
fn finish_swap(seen: &Observed<'_>) -> Option<Step> {
    let state = |id: &NodeId| seen.members.iter().find(|member| member.id == *id).map(|member| member.state);
    let among = |wanted| seen.voters.iter().any(|id| state(id) == Some(wanted));
    let retired = among(MemberState::Retired);
    let even = seen.voters.len() >= 4 && seen.voters.len().is_multiple_of(2);
    let drains = seen.voters.len() >= 3 && among(MemberState::Draining);
    if seen.voters.len() <= VOTERS_MAX && !(retired && (even || drains)) {
        return None;
    }
    let rank = |id: &NodeId| {
        let silent = seen.since_last_contact.get(id).copied().unwrap_or_default();
        (
            state(id) != Some(MemberState::Retired),
            state(id) == Some(MemberState::Active),
            std::cmp::Reverse(silent),
        )
    };
    let goes = seen.voters.iter().copied().filter(|id| *id != seen.me).min_by_key(rank)?;
    seen.has_quorum_without(goes).then(|| Step { command: None, voters: seen.without_voter(goes) })
}

/// Makes a caught-up joining learner a full member, and also a voter if the voter limit allows.
fn activate(seen: &Observed<'_>) -> Option<Step> {
    let joined = seen.in_state(MemberState::Joining).find(|member| seen.is_caught_up(member.id))?;
    let command = Command::SetMemberState { node: joined.id, state: MemberState::Active };
    let room = seen.voters.len() < VOTERS_MAX && !seen.voters.contains(&joined.id);
    Some(Step { command: Some(command), voters: if room { seen.with_voter(joined.id) } else { None } })
}

/// Promotes a caught-up learner if there are fewer voters than the limit.
fn promote(seen: &Observed<'_>) -> Option<Step> {
    let spare = seen.promotable_learner().filter(|_| seen.voters.len() < VOTERS_MAX)?;
    Some(Step { command: None, voters: seen.with_voter(spare) })
}

/// Starts replacing a retired or draining voter with a learner. There may briefly be six voters, until
/// [`finish_swap`] demotes one.
fn begin_swap(seen: &Observed<'_>) -> Option<Step> {
    let leaving = |member: &&Member| matches!(member.state, MemberState::Retired | MemberState::Draining);
    seen.members.iter().filter(leaving).find(|member| seen.voters.contains(&member.id))?;
    let spare = seen.promotable_learner()?;
    Some(Step { command: None, voters: seen.with_voter(spare) })
}

/// Retires a member that has been unreachable for longer than the grace period, so that it loses its
/// partitions, or reactivates a retired member that has caught up.
fn retire_or_reactivate(seen: &Observed<'_>) -> Option<Step> {
    let to = |node, state| Step::from_command(Command::SetMemberState { node, state });
    if let Some(gone) = seen.in_state(MemberState::Active).find(|member| seen.is_past_grace(member.id)) {
        return to(gone.id, MemberState::Retired);
    }
    let back = seen.in_state(MemberState::Retired).find(|member| seen.is_caught_up(member.id))?;
    to(back.id, MemberState::Active)
}

/// The feature level that introduced [`Command::EndDrain`].
const END_DRAIN_LEVEL: u32 = 4;

/// Removes a draining member on which no blob or request depends. If it is a voter, a majority of the other voters must
/// be up.
///
/// The member is demoted first, in a separate entry, for two reasons. The entry that ends the drain may be
/// rejected, but a voter change in it would still take effect. A removed member also exits immediately, so it
/// must not be a voter by then. The leader never removes itself. It transfers leadership, and its successor
/// removes it.
fn finish_drain(seen: &Observed<'_>) -> Option<Step> {
    let safe = |id: NodeId| !seen.voters.contains(&id) || seen.has_quorum_without(id);
    let free = |member: &&Member| {
        member.id != seen.me && safe(member.id) && !seen.is_needed(member.id) && !seen.is_busy(member)
    };
    let leaver = seen.in_state(MemberState::Draining).find(free)?;
    let votes = seen.voters.contains(&leaver.id) && seen.voters.len() > 1;
    let voters = if votes { seen.without_voter(leaver.id) } else { None };
    let command = match seen.level {
        ..END_DRAIN_LEVEL => Some(Command::RemoveMember { node: leaver.id }),
        _ if votes => None,
        _ => Some(Command::EndDrain { node: leaver.id }),
    };
    Some(Step { command, voters })
}

fn place(seen: &Observed<'_>) -> Option<Step> {
    let owners = placement::plan(seen.members, seen.partitions, seen.rf, &seen.live());
    if owners.is_empty() {
        return None;
    }
    Step::from_command(Command::SetPartitions { owners, base: seen.base })
}

#[cfg(test)]
mod tests;
