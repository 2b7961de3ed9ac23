//! Node-local, in-memory statistics: disk usage, upstream traffic and the images seen by the admission webhook.
//! They are collected from the members only when an administrator requests them.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use axum::Router;
use http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trow_api_admin::types::cache::ReadCacheSummary;
use trow_api_admission::{SeenImages, SeenList};
use trow_api_spec::UpstreamName;
use trow_blobs::ClusterBlobs;
use trow_blobs::store::Store;
use trow_cache::upstream::stats::{HostReport, UpstreamStats, WEEK};
use trow_cluster::call::{PeerCall, PeerCalls, route};
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::StateError;
use trow_raft_types::clock::now;

/// Reads this node's statistics and queries the other members for theirs. Cheap to clone.
#[derive(Clone)]
pub struct StatsCollector {
    /// The replicated metadata.
    pub metadata: Metadata,
    /// Sends the requests to other members.
    pub calls: PeerCalls,
    /// This node's blob files.
    pub store: Store,
    /// The cluster's blobs.
    pub blobs: ClusterBlobs,
    /// This node's traffic with upstream registries.
    pub tally: UpstreamStats,
    /// The images that this node has reviewed for admission.
    pub seen: SeenImages,
    /// This node's start time, in milliseconds since the Unix epoch.
    pub started: u64,
}

/// A kind of node-local statistics.
pub trait NodeStats: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {
    /// The path on the peer listener that serves these statistics.
    const PATH: &str;
    /// The timeout for a member's response.
    const TIMEOUT: Duration = Duration::from_secs(1);

    /// Reads this node's statistics. Blocks.
    fn collect(observer: &StatsCollector) -> Self;
}

/// The statistics collected from all members.
pub struct ClusterStats<T> {
    /// The responses, sorted by member name.
    pub members: Vec<(String, T)>,
    /// The members that are unreachable or whose version does not support the request.
    pub unreachable: Vec<String>,
    /// The start of the period that all responses cover, in milliseconds since the Unix epoch. At most a week ago.
    pub since: u64,
}

#[derive(Serialize, Deserialize)]
struct StatsResponse<T> {
    started: u64,
    observed: T,
}

impl StatsCollector {
    /// Queries every member, including this node.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub(crate) async fn query_all<T: NodeStats>(&self) -> Result<ClusterStats<T>, StateError> {
        let mut stats =
            ClusterStats { members: Vec::new(), unreachable: Vec::new(), since: now().saturating_sub(WEEK) };
        for (member, result) in self.calls.call_all(GetStats::<T>(PhantomData), self).await? {
            match result {
                Ok(StatsResponse { started, observed }) => {
                    stats.since = stats.since.max(started);
                    stats.members.push((member.name, observed));
                }
                Err(_) => stats.unreachable.push(member.name),
            }
        }
        Ok(stats)
    }

    /// Returns the routes for the peer listener.
    pub fn peer_router(&self) -> Router {
        route::<GetStats<DiskStats>>(self.clone())
            .merge(route::<GetStats<UpstreamTraffic>>(self.clone()))
            .merge(route::<GetStats<SeenList>>(self.clone()))
    }
}

/// Requests a member's statistics of the kind `T`.
#[derive(Clone, Serialize, Deserialize)]
struct GetStats<T>(PhantomData<T>);

impl<T: NodeStats> PeerCall for GetStats<T> {
    type Response = StatsResponse<T>;
    type Handler = StatsCollector;
    const METHOD: Method = Method::GET;
    const PATH: &str = T::PATH;
    const TIMEOUT: Duration = T::TIMEOUT;
    /// The list of images is the largest response.
    const RESPONSE_MAX: usize = 32 << 20;

    async fn handle(self, collector: &StatsCollector) -> Result<StatsResponse<T>, String> {
        let collector = collector.clone();
        Ok(blocking(move || StatsResponse { started: collector.started, observed: T::collect(&collector) })
            .await)
    }
}

/// A node's disk usage, in bytes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskStats {
    /// The size of the file system.
    pub total: u64,
    pub free: u64,
    /// Blobs pushed to the cluster.
    pub pushed: u64,
    /// Blobs in the pull-through cache and the read cache.
    pub cached: u64,
    /// Incomplete uploads.
    pub uploads: u64,
    /// Blob files that the metadata does not list.
    pub unknown: u64,
}

impl NodeStats for DiskStats {
    const PATH: &str = "/observed/disk";

    fn collect(observer: &StatsCollector) -> DiskStats {
        let (disk, cached) = (observer.store.disk(), observer.store.cached().totals().bytes);
        let unknown = observer.store.count_unknown().0.bytes;
        let (pushed, uploads) =
            (disk.blobs.saturating_sub(cached).saturating_sub(unknown), observer.blobs.stats().bytes);
        let cached = cached + observer.store.copies().stats().bytes;
        DiskStats { total: disk.total, free: disk.free, pushed, cached, uploads, unknown }
    }
}

/// A node's traffic with upstream registries by host, and through its read cache.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamTraffic {
    pub hosts: HashMap<String, HostReport>,
    /// The number of bytes cached on the node's disk.
    pub kept: HashMap<String, u64>,
    /// The read cache, without the node's name. Earlier versions have none.
    pub read_cache: Option<ReadCacheSummary>,
}

impl NodeStats for UpstreamTraffic {
    const PATH: &str = "/observed/traffic";

    fn collect(observer: &StatsCollector) -> UpstreamTraffic {
        let mut kept: HashMap<String, u64> = HashMap::new();
        for (origin, bytes) in observer.store.cached().bytes_by_origin() {
            if let Some(name) = UpstreamName::from_stored(&origin) {
                *kept.entry(name.host().to_string()).or_default() += bytes;
            }
        }
        let stats = observer.blobs.read_cache().stats();
        let read_cache = ReadCacheSummary {
            node: String::new(),
            requests: stats.hits + stats.shared + stats.misses + stats.bypassed,
            hits: stats.hits + stats.shared,
            bytes: stats.copies.bytes,
            capacity_bytes: stats.copies.capacity,
        };
        UpstreamTraffic { hosts: observer.tally.report(), kept, read_cache: Some(read_cache) }
    }
}

impl NodeStats for SeenList {
    const PATH: &str = "/observed/images";
    const TIMEOUT: Duration = Duration::from_secs(3);

    fn collect(observer: &StatsCollector) -> SeenList {
        observer.seen.list(Instant::now())
    }
}
