//! How many Pods may be evicted at once: one, and none while blobs have lacked copies for a while.
//!
//! Otherwise machines could be drained faster than copies are made. What no member has any more does not count, because
//! waiting does not bring it back. The leader writes `maxUnavailable` of the PodDisruptionBudget, which the chart leaves out.

use std::time::{Duration, Instant};

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use tokio::time::sleep;
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::{Member, NodeId, Partition, PartitionId};

use super::trouble::Trouble;
use super::{ApiError, Kubernetes, leads};
use crate::blobs::replica_counts::ReplicaCounter;
use crate::cluster::peers::{PeerCounts, Peers};

/// How often the leader looks, and so the most often that it writes.
const LOOK: Duration = Duration::from_secs(10);
/// Copies may be missing for so long. A push is acknowledged before its last copy is made.
const PATIENCE: Duration = Duration::from_secs(30);
/// A member that was heard of within this time is up.
const UP: Duration = Duration::from_secs(5);

/// Whether blobs have all their copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Copies {
    All,
    /// Not every node has counted since it started.
    Unknown,
    /// Some are missing, the oldest since this log index or later.
    Missing(u64),
}

/// What a member says of its copies.
#[derive(Clone, Copy)]
enum Report {
    /// It does not answer.
    Down,
    Counts(Option<PeerCounts>),
}

/// Puts together what the members say. `has_blobs` tells whether a partition has any, if that is known.
fn copies(
    members: &[(Member, Report)],
    partitions: &[Partition],
    rf: usize,
    has_blobs: impl Fn(PartitionId) -> Option<bool>,
) -> Copies {
    let (mut oldest, mut unknown) = (None::<u64>, false);
    let mut missing = |since: u64| oldest = Some(oldest.map_or(since, |oldest| oldest.min(since)));
    for (_, report) in members {
        let Report::Counts(Some(counts)) = report else { continue };
        unknown |= counts.uncounted > 0;
        if counts.missing > 0 {
            missing(counts.oldest.unwrap_or_default());
        }
    }
    let is_up = |node: NodeId| {
        members.iter().any(|(member, report)| member.id == node && !matches!(report, Report::Down))
    };
    let goal = rf.min(members.iter().filter(|(member, _)| member.state.has_joined()).count());
    for (partition, id) in partitions.iter().zip(PartitionId::all()) {
        if partition.owners.iter().filter(|owner| is_up(owner.node)).count() < goal {
            match has_blobs(id) {
                Some(true) => missing(0),
                Some(false) => {}
                None => unknown = true,
            }
        }
    }
    match oldest {
        Some(oldest) => Copies::Missing(oldest),
        None if unknown => Copies::Unknown,
        None => Copies::All,
    }
}

/// What one leader has seen.
#[derive(Default)]
struct Watch {
    /// Since when copies have been missing, and the log index at that time.
    short: Option<(Instant, u64)>,
}

impl Watch {
    /// How many Pods may be evicted now; none if that stays as it is. A leader that has just taken office does not know for
    /// how long copies have been missing. `applied` is the present log index.
    fn judge(&mut self, copies: Copies, applied: u64, now: Instant) -> Option<i32> {
        let oldest = match copies {
            Copies::Unknown => return None,
            Copies::All => {
                self.short = None;
                return Some(1);
            }
            Copies::Missing(oldest) => oldest,
        };
        match self.short {
            Some((since, at)) if oldest <= at => (now.duration_since(since) >= PATIENCE).then_some(0),
            // All that was missing then is there, and what is missing now came later.
            Some(_) => {
                self.short = Some((now, applied));
                Some(1)
            }
            None => {
                self.short = Some((now, applied));
                None
            }
        }
    }
}

/// Writes the PodDisruptionBudget.
pub struct Budget(pub Kubernetes);

impl Budget {
    /// Keeps the budget while this node leads. Never returns.
    pub async fn keep(self, metadata: Metadata, peers: Peers, counts: ReplicaCounter) {
        let (mut watch, mut trouble) = (Watch::default(), Trouble::default());
        loop {
            if leads(&metadata) {
                match look(&metadata, &peers, &counts) {
                    Ok((copies, applied)) => {
                        if let Some(allowed) = watch.judge(copies, applied, Instant::now()) {
                            trouble
                                .note("write the PodDisruptionBudget", &self.allow_evictions(allowed).await);
                        }
                    }
                    Err(error) => trouble.note("write the PodDisruptionBudget", &Err::<(), _>(error)),
                }
            } else {
                watch = Watch::default();
            }
            sleep(LOOK).await;
        }
    }

    /// Writes how many Pods may be evicted, unless it says so already.
    pub(super) async fn allow_evictions(&self, allowed: i32) -> Result<(), ApiError> {
        let (api, name) = (&self.0.api, &self.0.names.set);
        let spec = match api.get::<PodDisruptionBudget>(name).await {
            // It is taken away before the nodes are, and some people have none.
            Err(error) if error.is_absent() => return Ok(()),
            found => found?.spec.unwrap_or_default(),
        };
        // Both together are not allowed, and this one was written by a person.
        if spec.min_available.is_some() || spec.max_unavailable == Some(IntOrString::Int(allowed)) {
            return Ok(());
        }
        let fields = serde_json::json!({ "spec": { "maxUnavailable": allowed } });
        api.merge(&api.here::<PodDisruptionBudget>(), name, &fields).await?;
        match allowed {
            0 => tracing::info!("blobs are under-replicated, blocking Pod evictions"),
            _ => tracing::info!("blobs are fully replicated, allowing one Pod eviction at a time"),
        }
        Ok(())
    }
}

/// What the members said last, and the log index that this node has applied.
fn look(metadata: &Metadata, peers: &Peers, counts: &ReplicaCounter) -> Result<(Copies, u64), StateError> {
    let view = metadata.local();
    let report = |member: &Member| {
        if member.id == metadata.id() {
            let own = counts.latest();
            return Report::Counts(Some(PeerCounts {
                uncounted: own.uncounted,
                missing: own.sum.missing,
                oldest: own.sum.oldest,
                ..PeerCounts::default()
            }));
        }
        peers.last_status(member.id, UP).map_or(Report::Down, |status| Report::Counts(status.counts))
    };
    let members: Vec<_> =
        view.members()?.into_iter().map(|member| (member.clone(), report(&member))).collect();
    let has_blobs = |id| counts.blobs_in(id).map(|blobs| blobs > 0);
    let rf = usize::try_from(view.rf()?).unwrap_or(usize::MAX);
    Ok((copies(&members, &view.partitions()?, rf, has_blobs), view.applied()?))
}

#[cfg(test)]
mod tests {
    use trow_raft_types::{Generation, MemberState, Owner};

    use super::*;

    fn after(start: Instant, seconds: u64) -> Instant {
        start + Duration::from_secs(seconds)
    }

    #[test]
    fn only_copies_that_are_missing_for_long_close_the_budget() {
        let (mut watch, start) = (Watch::default(), Instant::now());
        assert_eq!(watch.judge(Copies::All, 10, start), Some(1));
        assert_eq!(watch.judge(Copies::Missing(11), 12, after(start, 10)), None);
        assert_eq!(watch.judge(Copies::Missing(11), 90, after(start, 30)), None);
        assert_eq!(watch.judge(Copies::Missing(11), 95, after(start, 40)), Some(0));
        assert_eq!(watch.judge(Copies::All, 99, after(start, 50)), Some(1));
    }

    #[test]
    fn pushes_without_a_pause_leave_it_open() {
        let (mut watch, start) = (Watch::default(), Instant::now());
        watch.judge(Copies::All, 0, start);
        for look in 1..20 {
            // Each time the third copy of what was just pushed is on its way.
            let allowed = watch.judge(Copies::Missing(look * 100 - 1), look * 100, after(start, look * 10));
            assert_ne!(allowed, Some(0), "at look {look}");
        }
    }

    #[test]
    fn a_new_leader_does_not_open_it_before_it_knows() {
        let (mut watch, start) = (Watch::default(), Instant::now());
        assert_eq!(watch.judge(Copies::Unknown, 500, start), None);
        assert_eq!(
            watch.judge(Copies::Missing(3), 500, after(start, 10)),
            None,
            "it may be closed, and rightly so"
        );
        assert_eq!(watch.judge(Copies::Missing(3), 500, after(start, 40)), Some(0));
        assert_eq!(watch.judge(Copies::Missing(501), 502, after(start, 50)), Some(1));
    }

    #[test]
    fn copies_are_missing_where_a_node_lacks_them_and_where_one_is_down() {
        let member = |id| Member {
            id: NodeId(id),
            name: id.to_string(),
            zone: String::new(),
            state: MemberState::Active,
            generation: Generation(0),
            max_level: 1,
            weight: 1,
            client: String::new(),
            peer: String::new(),
        };
        let counts = |missing, oldest, uncounted| {
            Report::Counts(Some(PeerCounts { missing, oldest, uncounted, ..PeerCounts::default() }))
        };
        let fine = counts(0, Some(7), 0);
        let owners = (1..=3).map(|id| Owner { node: NodeId(id), added_at: 0, ready: true }).collect();
        let partitions = [Partition { owners, ..Partition::default() }];
        let seen = |reports: [Report; 3], has_blobs| {
            let members: Vec<_> = (1..).map(member).zip(reports).collect();
            copies(&members, &partitions, 3, |_| has_blobs)
        };
        assert_eq!(seen([fine; 3], Some(true)), Copies::All, "strays do not count");
        assert_eq!(
            seen([fine, counts(2, Some(40), 0), counts(1, Some(30), 0)], Some(true)),
            Copies::Missing(30)
        );
        assert_eq!(seen([fine, fine, Report::Down], Some(true)), Copies::Missing(0));
        assert_eq!(seen([fine, fine, Report::Down], Some(false)), Copies::All);
        assert_eq!(seen([fine, fine, Report::Down], None), Copies::Unknown);
        assert_eq!(seen([fine, fine, counts(0, None, 9)], Some(true)), Copies::Unknown);
        assert_eq!(
            copies(&[(member(1), fine)], &partitions, 3, |_| Some(true)),
            Copies::All,
            "one node alone"
        );
    }
}
