//! Monitors the initial replication of a node that has joined.
//!
//! The node is not ready until it has its share of the blobs, because in a rolling replacement the next host to
//! be removed may have the last replica of a blob. It is done when the placement table shows that its partitions
//! are complete, and that other nodes have replaced the replicas of the node that it succeeds. It does not wait
//! for blobs that every member reports as missing, or that may exist only on members that have been unreachable
//! for longer than `repair.grace`.
//!
//! Repair fetches the blobs (`blobs/repair.rs`).

use std::time::{Duration, Instant};

use trow_api_admin::text::{human_bytes, pluralize};
use trow_blobs::ClusterState;
use trow_blobs::repair::{self, BlockedQuery};
use trow_blobs::store::Store;
use trow_cluster::bootstrap::JoinMarker;
use trow_raft_consensus::{SinceContact, blocking};
use trow_raft_state::StateError;
use trow_raft_state::placement::readiness::{self, WaitingFor};
use trow_raft_types::{Member, MemberState, NodeId, Planted};

use super::cluster::Cluster;
use super::content::{Content, Maintenance};
use crate::config::Config;

/// How often progress is checked.
const POLL: Duration = Duration::from_millis(200);
/// Missing blobs are counted at most this often, and for at most a twentieth of the time.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// Monitors the initial replication of this node.
pub(super) struct InitialSync {
    /// Whether this node joined recently.
    newcomer: JoinMarker,
    store: Store,
    cluster_state: ClusterState,
    /// The query for what prevents partitions from being complete.
    blockers: BlockedQuery,
    /// The time since the last contact with each other member.
    since_contact: SinceContact,
    /// How long to wait for an unreachable member that may have the missing blobs.
    grace: Duration,
    /// The deliberate protocol violation in effect, in a test build.
    planted: Planted,
}

/// The result of one check.
struct Progress {
    waits: Option<WaitingFor>,
    /// The number of missing blobs that are no longer waited for.
    skipped: u64,
}

/// The number of other nodes' partitions that are under-replicated, and the time when it last changed.
struct OtherPartitions {
    lacking: usize,
    since: Instant,
}

/// Creates the monitor for this node.
pub(super) fn new(
    config: &Config,
    cluster: &Cluster,
    content: &Content,
    upkeep: &Maintenance,
    newcomer: &JoinMarker,
    planted: Planted,
) -> InitialSync {
    InitialSync {
        newcomer: newcomer.clone(),
        store: content.store.clone(),
        cluster_state: (&cluster.metadata).into(),
        blockers: upkeep.repair.blocked_query(),
        since_contact: cluster.peers.since_contact_fn(),
        grace: config.repair_grace,
        planted,
    }
}

impl InitialSync {
    /// Monitors replication whenever this node is a new member. Never returns.
    pub(super) async fn watch(self) {
        let started = Instant::now();
        loop {
            self.newcomer.wait_until_set().await;
            match self.until_complete(started).await {
                Ok(()) => {}
                Err(error) => {
                    tracing::error!(cause = %error, "failed to check initial replication, staying unready");
                    tokio::time::sleep(COUNT_INTERVAL).await;
                }
            }
        }
    }

    async fn until_complete(&self, started: Instant) -> Result<(), anyhow::Error> {
        let mut others = OtherPartitions { lacking: 0, since: Instant::now() };
        let (mut missing, mut count_at) = (None, Instant::now());
        loop {
            let progress = self.progress(started).await?;
            let waits = match progress.waits {
                Some(WaitingFor::OtherPartitions { lacking })
                    if !others.is_progressing(lacking, self.grace) =>
                {
                    None
                }
                waits @ Some(WaitingFor::OtherPartitions { .. }) => waits,
                waits => {
                    // The grace period for other partitions starts once this node waits for nothing else.
                    others.lacking = 0;
                    waits
                }
            };
            let Some(waits) = waits else {
                let newcomer = self.newcomer.clone();
                blocking(move || newcomer.clear()).await?;
                if progress.skipped > 0 {
                    tracing::warn!(
                        blobs = progress.skipped,
                        "initial replication finished, but some blobs have no reachable replica"
                    );
                } else {
                    tracing::info!("initial replication finished");
                }
                return Ok(());
            };
            if matches!(waits, WaitingFor::OwnPartitions { .. }) && count_at <= Instant::now() {
                let began = Instant::now();
                missing = Some(self.missing().await?);
                count_at = Instant::now() + COUNT_INTERVAL.max(began.elapsed() * 20);
            }
            self.newcomer.set_wait_reason(describe(waits, missing));
            tokio::time::sleep(POLL).await;
        }
    }

    async fn progress(&self, started: Instant) -> Result<Progress, StateError> {
        let held_up = self.blockers.get().await;
        let (cluster_state, silence, grace, planted) =
            (self.cluster_state.clone(), self.since_contact.clone(), self.grace, self.planted);
        blocking(move || {
            let view = cluster_state.view()?;
            let (members, partitions, rf) = (view.members()?, view.partitions()?, view.rf()?);
            drop(view);
            let silent_for = |node| silence(node).unwrap_or_else(|| started.elapsed());
            let id = cluster_state.me;
            let given_up = std::cell::Cell::new(0);
            let newcomer =
                readiness::NewMember { id, members: &members, partitions: &partitions, rf, planted };
            let waits = newcomer.waiting_for(|partition, row| {
                let Some(found) = held_up.get(&partition) else { return false };
                // The report may concern an earlier assignment of the partition, which is irrelevant now.
                let is_current =
                    row.owners.iter().any(|owner| owner.node == id && owner.added_at == found.added_at);
                let gone = is_current
                    && found
                        .unreachable
                        .iter()
                        .all(|node| is_gone(*node, &members, silent_for(*node), grace));
                given_up.set(given_up.get() + if gone { found.blobs } else { 0 });
                gone
            });
            Ok(Progress { waits, skipped: given_up.get() })
        })
        .await
    }

    /// Returns the number and total size of the missing blobs.
    async fn missing(&self) -> Result<(u64, u64), StateError> {
        let (store, cluster_state) = (self.store.clone(), self.cluster_state.clone());
        blocking(move || repair::missing(&store, &cluster_state.view()?, cluster_state.me)).await
    }
}

impl OtherPartitions {
    /// Returns whether the number has changed within the grace period.
    fn is_progressing(&mut self, lacking: usize, grace: Duration) -> bool {
        if lacking != self.lacking {
            *self = OtherPartitions { lacking, since: Instant::now() };
        }
        self.since.elapsed() < grace
    }
}

/// Returns whether to stop waiting for a member that may have missing blobs. The leader retires members that
/// are unreachable for the grace period, which this process may not have been running for.
fn is_gone(node: NodeId, members: &[Member], silent_for: Duration, grace: Duration) -> bool {
    let member = members.iter().find(|member| member.id == node);
    member.is_none_or(|member| member.state == MemberState::Retired) || silent_for >= grace
}

fn describe(waits: WaitingFor, missing: Option<(u64, u64)>) -> String {
    match waits {
        WaitingFor::Assignment => "joining: waiting for initial replication".to_owned(),
        WaitingFor::OwnPartitions { lacking, total: of } => {
            let (blobs, bytes) = missing.unwrap_or_default();
            format!(
                "joining: waiting for {} ({}), in {lacking} of its {of} partitions",
                pluralize(blobs, "blob"),
                human_bytes(bytes)
            )
        }
        WaitingFor::OtherPartitions { lacking } => format!(
            "joining: local replication is complete; other nodes are still replicating {}",
            pluralize(lacking as u64, "partition")
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use bytes::Bytes;
    use tokio::task::JoinSet;
    use trow_blobs::repair::Repair;
    use trow_blobs::testing::sim::{Sim, until};
    use trow_raft_types::Digest;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);
    const GRACE: Duration = Duration::from_secs(600);

    /// Node 3 joined 1 and 2. The test sets for how many seconds the others have been silent.
    struct Joined {
        sim: Arc<Sim>,
        newcomer: JoinMarker,
        digest: Digest,
        silent: Arc<AtomicU64>,
        _dir: tempfile::TempDir,
        _tasks: JoinSet<()>,
    }

    impl Joined {
        /// The nodes of `gone` have lost the blob.
        async fn start(gone: &[u64], unreachable: Option<u64>) -> Joined {
            let sim = Sim::new(3, 3, &[1, 2], Planted::NONE);
            let bytes = Bytes::from_static(b"held by one node alone");
            let digest = Digest::sha256(&bytes);
            sim.push(&bytes, &[1, 2]).await;
            for node in gone {
                std::fs::remove_file(sim.path(*node, &digest)).unwrap();
                sim.restart(*node);
            }
            unreachable.into_iter().for_each(|node| sim.set_reachable(node, false));
            sim.assign_partitions(&[1, 2, 3]);
            let dir = tempfile::tempdir().unwrap();
            let newcomer = JoinMarker::load(dir.path(), NodeId(3)).unwrap();
            newcomer.set().unwrap();
            let repair = Repair::new(sim.store(3), sim.cluster_state(3), sim.peer_ops(), 0);
            let silent = Arc::new(AtomicU64::new(0));
            let said = silent.clone();
            let sync = InitialSync {
                newcomer: newcomer.clone(),
                store: sim.store(3),
                cluster_state: sim.cluster_state(3),
                blockers: repair.blocked_query(),
                since_contact: Arc::new(move |_| Some(Duration::from_secs(said.load(Ordering::Relaxed)))),
                grace: GRACE,
                planted: Planted::NONE,
            };
            let mut tasks = JoinSet::new();
            tasks.spawn(repair.run());
            tasks.spawn(sync.watch());
            Joined { sim, newcomer, digest, silent, _dir: dir, _tasks: tasks }
        }

        async fn without_the_only_holder() -> Joined {
            let joined = Joined::start(&[2], Some(1)).await;
            let waits = || joined.newcomer.wait_reason().unwrap_or_default();
            let last = "joining: waiting for 1 blob (22 B), in 1 of its 1024 partitions";
            until("all but that blob is there", LIMIT, || waits() == last).await;
            joined
        }

        async fn is_complete(&self) {
            until("it is complete", LIMIT, || self.newcomer.wait_reason().is_none()).await;
        }
    }

    #[tokio::test]
    async fn a_newcomer_waits_for_the_only_holder_to_restart() {
        let joined = Joined::without_the_only_holder().await;
        joined.silent.store(GRACE.as_secs() - 1, Ordering::Relaxed);
        // Long enough for several looks, and for a blob that all deny to be recorded lost.
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert!(joined.newcomer.wait_reason().is_some(), "it counts as complete without the blob");
        assert!(!joined.sim.view(3).blob(&joined.digest).unwrap().unwrap().lost);
        joined.sim.set_reachable(1, true);
        joined.is_complete().await;
        assert!(joined.sim.replicas(&joined.digest).contains(&3));
    }

    #[tokio::test]
    async fn a_newcomer_does_not_wait_for_a_holder_that_is_gone() {
        let joined = Joined::without_the_only_holder().await;
        joined.silent.store(GRACE.as_secs(), Ordering::Relaxed);
        joined.is_complete().await;
        assert!(!joined.sim.replicas(&joined.digest).contains(&3));
    }

    #[tokio::test]
    async fn a_newcomer_does_not_wait_for_what_every_member_denies() {
        let joined = Joined::start(&[1, 2], None).await;
        joined.is_complete().await;
        assert!(joined.sim.view(3).blob(&joined.digest).unwrap().unwrap().lost);
    }

    #[test]
    fn others_are_waited_for_as_long_as_they_make_progress() {
        let mut others = OtherPartitions { lacking: 0, since: Instant::now() };
        assert!(others.is_progressing(5, GRACE));
        assert!(!others.is_progressing(5, Duration::ZERO), "nothing came within the grace");
        others.since = Instant::now() - Duration::from_millis(50);
        assert!(!others.is_progressing(5, Duration::from_millis(50)));
        assert!(others.is_progressing(4, Duration::from_secs(1)), "one of them is complete");
    }
}
