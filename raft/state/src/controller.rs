//! Decides the next step of the controller, from what the leader sees.
//!
//! Each step is a single log entry that changes at most one voter. A silent member loses its partitions, and
//! also its vote when a learner that has caught up can take it. It never loses its membership. Votes are
//! swapped: first the learner becomes a voter, then the silent member stops being one.
//!
//! The steps follow from the state alone, so a new leader completes a swap that it finds half done.

mod level;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trow_raft_types::limits::VOTERS_MAX;
use trow_raft_types::{Command, Member, MemberState, NodeId, Partition};

use crate::level_rise::Noted;
use crate::placement;

/// A member that is at most this many entries behind has caught up.
pub const CAUGHT_UP: u64 = 100;

/// A member that was heard within this time is up.
pub const UP: Duration = Duration::from_secs(2);

/// What the leader sees when it decides.
pub struct Observed<'a> {
    /// The leader itself; never silent, never behind.
    pub me: NodeId,
    /// The member rows of the state.
    pub members: &'a [Member],
    /// The voters of the committed membership.
    pub voters: &'a BTreeSet<NodeId>,
    /// The partition table, indexed by partition.
    pub partitions: &'a [Partition],
    /// The log index of the table's last change.
    pub base: u64,
    /// Members that are away holders of any blob.
    pub away: &'a BTreeSet<NodeId>,
    /// How long each member has been silent; absent: never heard of by this process.
    pub silence: &'a BTreeMap<NodeId, Duration>,
    /// How many entries each member is behind; absent: unknown.
    pub lag: &'a BTreeMap<NodeId, u64>,
    /// How long a member may be silent before its partitions go elsewhere.
    pub grace: Duration,
    /// The replication factor.
    pub rf: u32,
    /// The level of the cluster.
    pub level: u32,
    /// The highest level that the leader's own program supports. Its row may say something else.
    pub supported: u32,
    /// What the state has about the next rise of the level.
    pub noted: &'a Noted,
    /// How long after the last upgrade the level rises, in milliseconds.
    pub level_delay: u64,
    /// State time in milliseconds, with what has passed since the last tick.
    pub time: u64,
}

/// One log entry to propose.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The change of the state; none when only the voters change.
    pub command: Option<Command>,
    /// The voters from this entry on; none when they stay.
    pub voters: Option<BTreeSet<NodeId>>,
}

impl Step {
    fn state(command: Command) -> Option<Step> {
        Some(Step { command: Some(command), voters: None })
    }
}

impl Observed<'_> {
    fn is_up(&self, node: NodeId) -> bool {
        node == self.me || self.silence.get(&node).is_some_and(|silent| *silent < UP)
    }

    /// Whether it was silent for longer than the grace period. For a member that this process never heard,
    /// the caller puts the time since the start into `silence`. Without an entry nothing is concluded.
    fn is_gone(&self, node: NodeId) -> bool {
        node != self.me && self.silence.get(&node).is_some_and(|silent| *silent >= self.grace)
    }

    fn is_caught_up(&self, node: NodeId) -> bool {
        node == self.me || (self.is_up(node) && self.lag.get(&node).is_some_and(|lag| *lag <= CAUGHT_UP))
    }

    fn in_state(&self, state: MemberState) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(move |member| member.state == state)
    }

    /// A learner that may take a vote now.
    fn spare(&self) -> Option<NodeId> {
        let free = |member: &&Member| !self.voters.contains(&member.id) && self.is_caught_up(member.id);
        self.in_state(MemberState::Active).find(free).map(|member| member.id)
    }

    fn with_voter(&self, node: NodeId) -> Option<BTreeSet<NodeId>> {
        Some(self.voters.iter().copied().chain([node]).collect())
    }

    fn without_voter(&self, node: NodeId) -> Option<BTreeSet<NodeId>> {
        Some(self.voters.iter().copied().filter(|voter| *voter != node).collect())
    }

    /// Whether the voters that stay when `node` goes have a majority that is up.
    fn survives_without(&self, node: NodeId) -> bool {
        let stay: Vec<NodeId> = self.voters.iter().copied().filter(|voter| *voter != node).collect();
        stay.iter().filter(|voter| self.is_up(**voter)).count() * 2 > stay.len()
    }

    /// Whether any blob may depend on `node`.
    fn is_needed(&self, node: NodeId) -> bool {
        let holds = |partition: &Partition| partition.owned_by(node) || partition.sources.contains(&node);
        self.away.contains(&node) || self.partitions.iter().any(holds)
    }

    fn live(&self) -> BTreeSet<NodeId> {
        self.members.iter().map(|member| member.id).filter(|id| !self.is_gone(*id)).collect()
    }
}

/// The next entry to propose, or none when the cluster is as it should be.
///
/// Voters come before placement, because a missing voter reduces availability at once.
pub fn decide(seen: &Observed<'_>) -> Option<Step> {
    leader_returns(seen)
        .or_else(|| finish_swap(seen))
        .or_else(|| activate(seen))
        .or_else(|| promote(seen))
        .or_else(|| begin_swap(seen))
        .or_else(|| retire_or_return(seen))
        .or_else(|| leave(seen))
        .or_else(|| level::raise(seen))
        .or_else(|| place(seen))
}

/// A retired voter that came back may be elected, and then becomes active before all else. A swap for it would
/// never end: the leader keeps its vote, so another voter would lose and get its own in turn.
fn leader_returns(seen: &Observed<'_>) -> Option<Step> {
    let me = seen.in_state(MemberState::Retired).find(|member| member.id == seen.me)?;
    Step::state(Command::SetMemberState { node: me.id, state: MemberState::Active })
}

/// Completes a swap that is half done: the voter that should go becomes a learner.
///
/// There are three such cases: six voters; an even number with a retired one among them, which only makes the
/// majority larger; and a retired voter while another one drains, since too few voters would be up when that
/// one leaves.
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
        let silent = seen.silence.get(id).copied().unwrap_or_default();
        (
            state(id) != Some(MemberState::Retired),
            state(id) == Some(MemberState::Active),
            std::cmp::Reverse(silent),
        )
    };
    let goes = seen.voters.iter().copied().filter(|id| *id != seen.me).min_by_key(rank)?;
    seen.survives_without(goes).then(|| Step { command: None, voters: seen.without_voter(goes) })
}

/// A joining learner that caught up becomes a full member, and a voter while there is room.
fn activate(seen: &Observed<'_>) -> Option<Step> {
    let joined = seen.in_state(MemberState::Joining).find(|member| seen.is_caught_up(member.id))?;
    let command = Command::SetMemberState { node: joined.id, state: MemberState::Active };
    let room = seen.voters.len() < VOTERS_MAX && !seen.voters.contains(&joined.id);
    Some(Step { command: Some(command), voters: if room { seen.with_voter(joined.id) } else { None } })
}

/// Room among the voters goes to a caught-up learner.
fn promote(seen: &Observed<'_>) -> Option<Step> {
    let spare = seen.spare().filter(|_| seen.voters.len() < VOTERS_MAX)?;
    Some(Step { command: None, voters: seen.with_voter(spare) })
}

/// Begins to replace a retired or draining voter by a learner. There may be six voters for a moment, until
/// [`finish_swap`] ends it.
fn begin_swap(seen: &Observed<'_>) -> Option<Step> {
    let leaving = |member: &&Member| matches!(member.state, MemberState::Retired | MemberState::Draining);
    seen.members.iter().filter(leaving).find(|member| seen.voters.contains(&member.id))?;
    let spare = seen.spare()?;
    Some(Step { command: None, voters: seen.with_voter(spare) })
}

/// A member that was silent for longer than the grace period is retired, and loses its partitions. One that
/// is back becomes active again.
fn retire_or_return(seen: &Observed<'_>) -> Option<Step> {
    let to = |node, state| Step::state(Command::SetMemberState { node, state });
    if let Some(gone) = seen.in_state(MemberState::Active).find(|member| seen.is_gone(member.id)) {
        return to(gone.id, MemberState::Retired);
    }
    let back = seen.in_state(MemberState::Retired).find(|member| seen.is_caught_up(member.id))?;
    to(back.id, MemberState::Active)
}

/// The feature level that introduced [`Command::EndDrain`].
const END_DRAIN: u32 = 4;

/// Removes a draining member on which no blob depends any more. If it votes, the other voters must have a
/// majority that is up.
///
/// It loses its vote first, in an entry of its own. The entry that ends the drain may be refused, and a
/// change of voters in it would take effect all the same. And a member that finds itself removed ends at
/// once, so it must not be a voter then. The leader does not remove itself: it hands leadership over first,
/// and its successor removes it.
fn leave(seen: &Observed<'_>) -> Option<Step> {
    let safe = |id: NodeId| !seen.voters.contains(&id) || seen.survives_without(id);
    let free = |member: &&Member| member.id != seen.me && safe(member.id) && !seen.is_needed(member.id);
    let leaver = seen.in_state(MemberState::Draining).find(free)?;
    let votes = seen.voters.contains(&leaver.id) && seen.voters.len() > 1;
    let voters = if votes { seen.without_voter(leaver.id) } else { None };
    let command = match seen.level {
        ..END_DRAIN => Some(Command::RemoveMember { node: leaver.id }),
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
    Step::state(Command::SetPartitions { owners, base: seen.base })
}

#[cfg(test)]
mod tests;
