//! Connects a node's components through closures.
//!
//! The closures only forward calls and convert types. They contain no logic.

use std::sync::Arc;
use std::time::Duration;

use trow_admin::distinct;
use trow_api_admin::types::node::PeerInodes;
use trow_api_oci::ManifestCache;
use trow_blobs::candidates::{HEALTHY_WITHIN, PeerLoad};
use trow_blobs::peer_ops::PeerOps;
use trow_blobs::peers::PeerBlobs;
use trow_blobs::removal::PurgeHook;
use trow_blobs::replica_counts::{ReplicaCounter, ReplicaCounts};
use trow_blobs::scrub::Scrub;
use trow_blobs::slow_disks::SlowDisks;
use trow_blobs::store::Store;
use trow_blobs::{ClusterBlobs, UploadStats};
use trow_cache::cache::Cache;
use trow_cluster::peers::{
    PeerAudit, PeerCounts, PeerDisk, PeerHealth, PeerStatus, PeerUploads, Peers, StatusFn,
};
use trow_cluster::previous;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_types::command::max_level;
use trow_raft_types::{Member, MemberState, clock};
use trow_replication::DiskSpace;

use super::cluster::Cluster;

/// Returns the interface to other nodes that repair and removal use.
pub(super) fn other_nodes(peers: &PeerBlobs, statuses: Peers) -> PeerOps {
    let (fetch, confirm, verify) = (peers.clone(), peers.clone(), peers.clone());
    let disks = peers.disks().clone();
    PeerOps {
        fetch: Arc::new(move |node, digest| {
            let peers = fetch.clone();
            Box::pin(async move {
                let fetched = peers.fetch(node, &digest, None).await.map_err(|error| error.to_string())?;
                Ok(fetched.body)
            })
        }),
        confirm: Arc::new(move |node, digests| {
            let peers = confirm.clone();
            Box::pin(async move { peers.confirm(node, &digests).await.map_err(|error| error.to_string()) })
        }),
        verify: Arc::new(move |node, digest, max_age| {
            let peers = verify.clone();
            Box::pin(
                async move { peers.verify(node, &digest, max_age).await.map_err(|error| error.to_string()) },
            )
        }),
        since_contact: peers.since_contact_fn(),
        load: Arc::new(move |node| {
            let uploads = statuses.last_status(node, HEALTHY_WITHIN).and_then(|status| status.uploads);
            PeerLoad {
                is_slow: disks.is_behind(node),
                uploads: uploads.map_or(0, |uploads| uploads.coordinated),
            }
        }),
    }
}

/// Returns a function that erases purged manifests from consensus, from previous clusters' metadata, and from
/// the in-memory caches.
pub(super) fn erase_purged(
    data_dir: &std::path::Path,
    metadata: Metadata,
    pushed: ManifestCache,
    cache: Cache,
) -> PurgeHook {
    let data_dir = data_dir.to_owned();
    Arc::new(move |index| {
        let (metadata, pushed, cache, data_dir) =
            (metadata.clone(), pushed.clone(), cache.clone(), data_dir.clone());
        Box::pin(async move {
            let ancestors = metadata.local().ancestors().map_err(|error| error.to_string())?;
            blocking(move || previous::discard_contained(&data_dir, &ancestors))
                .await
                .map_err(|error| format!("raft.before: {error}"))?;
            let forgotten = metadata.purge_history_through(index).await;
            // Do this last, because a request that started before the purge may still have cached a manifest.
            pushed.drop_outdated();
            cache.clear_recent_manifests();
            forgotten
        })
    })
}

/// Returns a function that reports this node's disk, and those of the peers that are in contact.
pub(super) fn disks(cluster: &Cluster, store: Store) -> Box<dyn Fn() -> Vec<DiskSpace> + Send + Sync> {
    let (metadata, peers) = (cluster.metadata.clone(), cluster.peers.clone());
    Box::new(move || {
        let space = |member: Member| {
            let (total, free, cached) = match member.id == metadata.id() {
                true => (store.disk().total, store.disk().free, store.cached().totals().bytes),
                false => peers
                    .last_status(member.id, DISK_REPORT_AGE)
                    .map(|it| (it.disk.total, it.disk.free, it.disk.cached))?,
            };
            Some(DiskSpace { node: member.name, total, available: free.saturating_add(cached) })
        };
        let members = metadata.local().members().unwrap_or_default().into_iter();
        members.filter(|member| member.state == MemberState::Active).filter_map(space).collect()
    })
}

/// The age of the oldest disk report that replication uses.
const DISK_REPORT_AGE: Duration = Duration::from_secs(60);

/// The time that a status request waits for up-to-date counts. The caller's timeout is one second.
const COUNT_TIMEOUT: Duration = Duration::from_millis(300);
/// Returns the function that reports this node's status to peers and administrators.
pub(super) fn status(
    me: Member,
    cluster: &Cluster,
    store: Store,
    counts: ReplicaCounter,
    blobs: ClusterBlobs,
    scrub: Scrub,
    disks: SlowDisks,
) -> StatusFn {
    let (metadata, readiness, problems) =
        (cluster.metadata.clone(), cluster.readiness.clone(), cluster.problems.clone());
    let peers = cluster.peers.clone();
    Arc::new(move |with_audit| {
        let unreachable = peers.unreachable();
        let (readiness, problems) = (readiness.clone(), problems.clone());
        let (me, metadata, store, counts) = (me.clone(), metadata.clone(), store.clone(), counts.clone());
        let UploadStats { coordinated, replicated, bytes } = blobs.stats();
        let uploads = PeerUploads { sessions: coordinated + replicated, bytes, coordinated };
        let (asked, scrub) = (store.clone(), scrub.clone());
        let speed = disks.speed(me.id);
        let work = move || {
            let leadership = metadata.leadership();
            let figures = metadata.metrics();
            let disk = store.disk();
            let inodes = store.space().inodes().map(|(total, free)| PeerInodes { total, free });
            let view = metadata.local();
            let (state_hash, state_hash_at) = view.state_hash().unwrap_or_default();
            PeerStatus {
                name: me.name,
                zone: me.zone,
                client: me.client,
                peer: me.peer,
                applied: view.applied().unwrap_or_default(),
                committed: figures.committed,
                term: leadership.term,
                leader: leadership.leader,
                state_hash,
                state_hash_at,
                applied_hash: trow_raft_state::check::stored_hash(&view).ok().map(|(_, hash)| hash),
                max_level: max_level(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                disk: PeerDisk {
                    total: disk.total,
                    free: disk.free,
                    blobs: disk.blobs,
                    cached: store.cached().totals().bytes,
                    inodes,
                    speed,
                },
                uploads: Some(uploads),
                counts: None,
                audit: None,
                scrub: Some(scrub.status()),
                health: Some(PeerHealth {
                    not_ready: readiness.reason(),
                    problems: problems.with_log(&metadata),
                    warnings: problems.warnings(),
                    has_quorum: Some(readiness.quorum().is_confirmed()),
                    unreachable,
                    now_ms: Some(clock::now()),
                }),
            }
        };
        Box::pin(async move {
            // Reading the metadata store may block.
            let mut status = blocking(work).await;
            // Count after reading the applied index, so that the counts cover it.
            let counted = if with_audit { counts.fresh(COUNT_TIMEOUT).await } else { counts.latest() };
            status.counts = Some(peer_counts(&counted));
            if with_audit && counted.uncounted == 0 && counted.index >= status.applied {
                let (cached, cached_least) =
                    blocking(move || asked.cached().digest_sample(distinct::SAMPLE)).await;
                let ReplicaCounts { sum, .. } = counted;
                let (missing, strays) = (sum.missing, sum.surplus);
                status.audit = Some(PeerAudit {
                    missing,
                    surplus: strays,
                    cached,
                    cached_least,
                    ..PeerAudit::default()
                });
            }
            status
        })
    })
}

fn peer_counts(counted: &ReplicaCounts) -> PeerCounts {
    let ReplicaCounts { index, uncounted, sum, done_in, .. } = *counted;
    PeerCounts {
        index,
        uncounted,
        missing: sum.missing,
        missing_bytes: sum.missing_bytes,
        surplus: sum.surplus,
        oldest: sum.oldest,
        done_in_ms: done_in.map(|rest| u64::try_from(rest.as_millis()).unwrap_or(u64::MAX)),
    }
}
