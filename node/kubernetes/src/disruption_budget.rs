//! Manages the PodDisruptionBudget: one Pod may be evicted at a time, or none while blobs stay under-replicated.
//!
//! Otherwise Kubernetes nodes could be drained faster than blobs are replicated. Lost blobs are ignored, because
//! waiting does not restore them. The leader writes `maxUnavailable`, which the chart omits.

use std::time::{Duration, Instant};

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use tokio::time::sleep;
use trow_blobs::replica_counts::ReplicaCounter;
use trow_cluster::peers::{PeerCounts, Peers};
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::{Member, NodeId, Partition, PartitionId};

use super::failure_log::FailureLog;
use super::{ApiError, Kubernetes};

/// The interval between the leader's checks, and therefore the minimum between its writes.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How long under-replication is tolerated. A push is acknowledged before its last replica is written.
const UNDER_REPLICATION_GRACE: Duration = Duration::from_secs(30);
/// The maximum age of a member's last status for it to count as up.
const STATUS_AGE_MAX: Duration = Duration::from_secs(5);

/// Whether all blobs are fully replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplicationStatus {
    Complete,
    /// Some node has not counted its replicas since it started.
    Unknown,
    /// Replicas are missing, the oldest since this log index or later.
    Missing(u64),
}

/// A member's report on its replicas.
#[derive(Clone, Copy)]
enum Report {
    /// The member is unreachable.
    Down,
    Counts(Option<PeerCounts>),
}

/// Combines the members' reports. `has_blobs` returns whether a partition has any blobs, if known.
fn replication_status(
    members: &[(Member, Report)],
    partitions: &[Partition],
    rf: usize,
    has_blobs: impl Fn(PartitionId) -> Option<bool>,
) -> ReplicationStatus {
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
        Some(oldest) => ReplicationStatus::Missing(oldest),
        None if unknown => ReplicationStatus::Unknown,
        None => ReplicationStatus::Complete,
    }
}

/// Tracks under-replication during one leadership.
#[derive(Default)]
struct ReplicationTracker {
    /// The time and log index at which under-replication was first seen.
    missing_since: Option<(Instant, u64)>,
}

impl ReplicationTracker {
    /// Returns the number of Pods that may be evicted, or `None` to leave it unchanged. A new leader does not know
    /// how long replicas have been missing. `applied` is the current log index.
    fn allowed_evictions(&mut self, copies: ReplicationStatus, applied: u64, now: Instant) -> Option<i32> {
        let oldest = match copies {
            ReplicationStatus::Unknown => return None,
            ReplicationStatus::Complete => {
                self.missing_since = None;
                return Some(1);
            }
            ReplicationStatus::Missing(oldest) => oldest,
        };
        match self.missing_since {
            Some((since, at)) if oldest <= at => {
                (now.duration_since(since) >= UNDER_REPLICATION_GRACE).then_some(0)
            }
            // The earlier replicas have all been written, and those missing now are newer.
            Some(_) => {
                self.missing_since = Some((now, applied));
                Some(1)
            }
            None => {
                self.missing_since = Some((now, applied));
                None
            }
        }
    }
}

/// The controller for the PodDisruptionBudget.
pub struct DisruptionBudget(pub Kubernetes);

impl DisruptionBudget {
    /// Reconciles the budget while this node is the leader. Never returns.
    pub async fn run(self, metadata: Metadata, peers: Peers, counts: ReplicaCounter) {
        let (mut watch, mut trouble) = (ReplicationTracker::default(), FailureLog::default());
        loop {
            if metadata.is_leader() {
                match observe(&metadata, &peers, &counts) {
                    Ok((copies, applied)) => {
                        if let Some(allowed) = watch.allowed_evictions(copies, applied, Instant::now()) {
                            trouble.record(
                                "write the PodDisruptionBudget",
                                &self.allow_evictions(allowed).await,
                            );
                        }
                    }
                    Err(error) => trouble.record("write the PodDisruptionBudget", &Err::<(), _>(error)),
                }
            } else {
                watch = ReplicationTracker::default();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Sets the number of Pods that may be evicted, unless it is already set to that value.
    pub(crate) async fn allow_evictions(&self, allowed: i32) -> Result<(), ApiError> {
        let (api, name) = (&self.0.api, &self.0.names.set);
        let spec = match api.get::<PodDisruptionBudget>(name).await {
            // An uninstall deletes the budget before the Pods, and some installations have none.
            Err(error) if error.is_not_found() => return Ok(()),
            found => found?.spec.unwrap_or_default(),
        };
        // The two fields are mutually exclusive, and `minAvailable` was set by an operator.
        if spec.min_available.is_some() || spec.max_unavailable == Some(IntOrString::Int(allowed)) {
            return Ok(());
        }
        let fields = serde_json::json!({ "spec": { "maxUnavailable": allowed } });
        api.merge(&api.namespaced::<PodDisruptionBudget>(), name, &fields).await?;
        match allowed {
            0 => tracing::info!("blobs are under-replicated, blocking Pod evictions"),
            _ => tracing::info!("blobs are fully replicated, allowing one Pod eviction at a time"),
        }
        Ok(())
    }
}

/// Returns the replication status from the members' latest reports, and this node's applied log index.
fn observe(
    metadata: &Metadata,
    peers: &Peers,
    counts: &ReplicaCounter,
) -> Result<(ReplicationStatus, u64), StateError> {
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
        peers
            .last_status(member.id, STATUS_AGE_MAX)
            .map_or(Report::Down, |status| Report::Counts(status.counts))
    };
    let members: Vec<_> =
        view.members()?.into_iter().map(|member| (member.clone(), report(&member))).collect();
    let has_blobs = |id| counts.blobs_in(id).map(|blobs| blobs > 0);
    let rf = usize::try_from(view.rf()?).unwrap_or(usize::MAX);
    Ok((replication_status(&members, &view.partitions()?, rf, has_blobs), view.applied()?))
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
        let (mut watch, start) = (ReplicationTracker::default(), Instant::now());
        assert_eq!(watch.allowed_evictions(ReplicationStatus::Complete, 10, start), Some(1));
        assert_eq!(watch.allowed_evictions(ReplicationStatus::Missing(11), 12, after(start, 10)), None);
        assert_eq!(watch.allowed_evictions(ReplicationStatus::Missing(11), 90, after(start, 30)), None);
        assert_eq!(watch.allowed_evictions(ReplicationStatus::Missing(11), 95, after(start, 40)), Some(0));
        assert_eq!(watch.allowed_evictions(ReplicationStatus::Complete, 99, after(start, 50)), Some(1));
    }

    #[test]
    fn pushes_without_a_pause_leave_it_open() {
        let (mut watch, start) = (ReplicationTracker::default(), Instant::now());
        watch.allowed_evictions(ReplicationStatus::Complete, 0, start);
        for look in 1..20 {
            // Each time the third copy of what was just pushed is on its way.
            let allowed = watch.allowed_evictions(
                ReplicationStatus::Missing(look * 100 - 1),
                look * 100,
                after(start, look * 10),
            );
            assert_ne!(allowed, Some(0), "at look {look}");
        }
    }

    #[test]
    fn a_new_leader_does_not_open_it_before_it_knows() {
        let (mut watch, start) = (ReplicationTracker::default(), Instant::now());
        assert_eq!(watch.allowed_evictions(ReplicationStatus::Unknown, 500, start), None);
        assert_eq!(
            watch.allowed_evictions(ReplicationStatus::Missing(3), 500, after(start, 10)),
            None,
            "it may be closed, and rightly so"
        );
        assert_eq!(watch.allowed_evictions(ReplicationStatus::Missing(3), 500, after(start, 40)), Some(0));
        assert_eq!(watch.allowed_evictions(ReplicationStatus::Missing(501), 502, after(start, 50)), Some(1));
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
            replication_status(&members, &partitions, 3, |_| has_blobs)
        };
        assert_eq!(seen([fine; 3], Some(true)), ReplicationStatus::Complete, "strays do not count");
        assert_eq!(
            seen([fine, counts(2, Some(40), 0), counts(1, Some(30), 0)], Some(true)),
            ReplicationStatus::Missing(30)
        );
        assert_eq!(seen([fine, fine, Report::Down], Some(true)), ReplicationStatus::Missing(0));
        assert_eq!(seen([fine, fine, Report::Down], Some(false)), ReplicationStatus::Complete);
        assert_eq!(seen([fine, fine, Report::Down], None), ReplicationStatus::Unknown);
        assert_eq!(seen([fine, fine, counts(0, None, 9)], Some(true)), ReplicationStatus::Unknown);
        assert_eq!(
            replication_status(&[(member(1), fine)], &partitions, 3, |_| Some(true)),
            ReplicationStatus::Complete,
            "one node alone"
        );
    }
}
