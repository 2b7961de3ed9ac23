//! Decides when this node is ready to receive requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tokio::task::JoinSet;
use trow_blobs::repair::RepairMetrics;
use trow_cache::upstream::Registries;
use trow_cluster::bootstrap::JoinMarker;
use trow_kubernetes::Kubernetes;
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::MemberState;

use super::cluster::Cluster;
use super::disk::OnDisk;
use super::{cut_off, stall};
use crate::ops::{MissingBlobs, QuorumAccess};

/// The interval at which to check whether this node has caught up.
const POLL: Duration = Duration::from_millis(10);
/// The time after startup for which this node waits to learn which cached images are private.
const CREDENTIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason reported by a node that belongs to no cluster.
pub(super) const NO_MEMBER: &str = "not a member of a cluster yet: waiting for the other nodes";

/// The reason reported by such a node if it must not bootstrap a cluster.
const ONLY_JOINS: &str = "not a member of a cluster yet: the data directory has blobs but no metadata, so this node \
    only joins an existing cluster; see its log if there is none";

/// The startup progress of this process.
pub(super) struct Startup {
    quorum: QuorumAccess,
    /// Whether the client listener is open.
    pub clients_open: Arc<AtomicBool>,
    /// Whether the webhook is serving or disabled.
    pub webhook_open: Arc<AtomicBool>,
    /// Whether this node joined recently and still lacks blobs.
    pub newcomer: JoinMarker,
    is_stalled: Arc<AtomicBool>,
}

impl Startup {
    /// Starts waiting for a quorum.
    pub(super) fn begin(
        disk: &OnDisk,
        cluster: &Cluster,
        kubernetes: Option<&Kubernetes>,
        has_webhook: bool,
        tasks: &mut JoinSet<()>,
    ) -> anyhow::Result<Startup> {
        let quorum = cluster.readiness.quorum().clone();
        tasks.spawn(cut_off::watch(
            cluster.readiness.clone(),
            cluster.metadata.clone(),
            cluster.peers.clone(),
            kubernetes.cloned(),
        ));
        let newcomer =
            JoinMarker::load(disk.data.path(), disk.identity.id()).context("read the newcomer file")?;
        let is_stalled = Arc::new(AtomicBool::new(false));
        tasks.spawn(stall::watch(cluster.metadata.clone(), cluster.peers.clone(), is_stalled.clone()));
        Ok(Startup {
            is_stalled,
            quorum,
            clients_open: Arc::new(AtomicBool::new(false)),
            webhook_open: Arc::new(AtomicBool::new(!has_webhook)),
            newcomer,
        })
    }

    /// Returns a check that yields the reason why this node is not ready, or `None` if it is ready.
    ///
    /// A rolling restart stops the next node as soon as this one is ready, so this one must have caught up and its
    /// vote must count. After a join it must also have its share of the blobs, because the next host may then be
    /// replaced. Without a quorum the node is still ready, because it can serve its local data, unless it knows that
    /// other nodes have one.
    pub(super) fn check(
        &self,
        metadata: &Metadata,
        registries: &Registries,
        has_orphaned_blobs: bool,
    ) -> impl Fn() -> Option<String> + Send + Sync + use<> {
        let listeners = [self.clients_open.clone(), self.webhook_open.clone()];
        let (metadata, quorum) = (metadata.clone(), self.quorum.clone());
        let (registries, newcomer, started) = (registries.clone(), self.newcomer.clone(), Instant::now());
        let is_stalled = self.is_stalled.clone();
        move || {
            let view = metadata.local();
            let reason = || -> Result<Option<&'static str>, StateError> {
                if view.removed(metadata.id())? {
                    return Ok(Some("removed from the cluster"));
                }
                if view.cluster()?.is_none() {
                    return Ok(Some(if has_orphaned_blobs && !metadata.has_log() {
                        ONLY_JOINS
                    } else {
                        NO_MEMBER
                    }));
                }
                Ok(match view.member(metadata.id())?.map(|member| member.state) {
                    None => Some("joining: waiting to be admitted"),
                    Some(MemberState::Joining) => Some("joining: catching up"),
                    Some(_) if metadata.fork().is_some() => Some("its log diverges from the leader's"),
                    Some(_) if !are_open(&listeners) || is_behind(&metadata, &quorum) => {
                        Some("starting: catching up with the cluster")
                    }
                    Some(_) if is_stalled.load(Ordering::Relaxed) => Some("not applying log entries"),
                    Some(_) if quorum.is_cut_off() => Some(cut_off::CUT_OFF),
                    // Until the other nodes have responded, all cached images count as private.
                    Some(_)
                        if !registries.credential_history().is_complete()
                            && started.elapsed() < CREDENTIAL_SYNC_TIMEOUT =>
                    {
                        Some("starting: fetching the list of private upstreams from other nodes")
                    }
                    Some(_) => None,
                })
            };
            match reason() {
                Ok(reason) => reason.map(str::to_owned).or_else(|| newcomer.wait_reason()),
                Err(_) => Some("failed to read the metadata store".to_owned()),
            }
        }
    }
}

fn are_open(listeners: &[Arc<AtomicBool>]) -> bool {
    listeners.iter().all(|open| open.load(Ordering::Relaxed))
}

/// Returns whether this node has yet to catch up: it has not looked for a leader, or there is one and no quorum
/// has confirmed a read. Without a leader there is nothing to catch up with.
fn is_behind(metadata: &Metadata, quorum: &QuorumAccess) -> bool {
    !metadata.is_caught_up() || (!quorum.was_ever_confirmed() && metadata.leadership().quorum)
}

/// Waits until a member has caught up with the cluster, or has failed to find a quorum. A node that is not yet a
/// member does not wait, because it reports that to clients. Nor does one with a diverged log, which never
/// catches up.
pub(super) async fn until_caught_up(metadata: &Metadata) {
    let is_member = || metadata.local().member(metadata.id()).ok().flatten().is_some();
    // Files of purged blobs must be deleted before anything is served, which requires a quorum.
    let has_purged = || {
        metadata.leadership().quorum
            && metadata.local().purged_on(metadata.id()).is_ok_and(|blobs| !blobs.is_empty())
    };
    while is_member() && metadata.fork().is_none() && (!metadata.is_caught_up() || has_purged()) {
        tokio::time::sleep(POLL).await;
    }
}

/// Returns a function that counts the blobs known to be missing on this node, without scanning.
pub(super) fn missing_blobs(
    metadata: &Metadata,
    repair: &RepairMetrics,
) -> impl Fn() -> MissingBlobs + Send + Sync + use<> {
    let (metadata, repair) = (metadata.clone(), repair.clone());
    move || MissingBlobs {
        here: repair.queued_blobs(),
        lost: metadata.local().lost_count().unwrap_or_default(),
    }
}
