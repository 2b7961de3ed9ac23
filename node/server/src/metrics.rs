//! Metrics collected at scrape time: consensus, partitions, blobs, the disk and peer traffic.
//!
//! Event-driven metrics are registered by the components that update them. A scrape reads only local metadata
//! and the local file system, so its cost depends on neither peers nor the number of blobs.

pub mod process;
pub mod robots;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use trow_admin::status::is_settled;
use trow_api_admin::zones::SharedZones;
use trow_api_oci::ManifestCache;
use trow_blobs::replica_counts::ReplicaCounter;
use trow_blobs::slow_disks::SlowDisks;
use trow_blobs::store::Store;
use trow_blobs::{ClusterBlobs, UploadLimits, UploadStats};
use trow_cluster::peers::{Direction, Kind, Peers};
use trow_cluster::problems::Problems;
use trow_raft_consensus::Metadata;
use trow_raft_consensus::metadata::View;
use trow_raft_types::MemberState;

/// A member counts as down after this long without contact.
const DOWN_AFTER: Duration = Duration::from_secs(2);

/// Registers the build and process metrics.
pub fn register_process(registry: &mut Registry) {
    let revision = option_env!("TROW_REVISION").unwrap_or("unknown");
    let build = Info::new([("version", env!("CARGO_PKG_VERSION")), ("revision", revision)]);
    registry.register("trow_build", "Build information", build);
    registry.register_collector(Box::new(process::ProcessMetrics::new()));
}

/// Reads the node's metrics at each scrape.
pub struct NodeMetrics {
    /// The replicated metadata.
    pub metadata: Metadata,
    /// This node's blobs.
    pub store: Store,
    /// The counts of missing replicas.
    pub counts: ReplicaCounter,
    /// The peer connections and their traffic.
    pub peers: Peers,
    /// The open uploads.
    pub blobs: ClusterBlobs,
    /// The in-memory manifest cache.
    pub manifest_cache: ManifestCache,
    /// The members with slow disks.
    pub disks: SlowDisks,
    /// The upload limits.
    pub limits: UploadLimits,
    /// The conditions that need an operator's attention.
    pub problems: Problems,
}

impl fmt::Debug for NodeMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeMetrics").finish_non_exhaustive()
    }
}

impl Collector for NodeMetrics {
    fn encode(&self, mut out: DescriptorEncoder) -> Result<(), fmt::Error> {
        self.consensus(&mut out)?;
        self.blobs(&mut out)?;
        self.data_safety(&mut out)?;
        self.uploads(&mut out)?;
        self.certificate(&mut out)?;
        self.memory(&mut out)?;
        self.traffic(&mut out)?;
        self.zone_traffic(&mut out)?;
        self.blobs.read_cache().encode(out)
    }
}

impl NodeMetrics {
    fn consensus(&self, out: &mut DescriptorEncoder) -> fmt::Result {
        let raft = self.metadata.metrics();
        gauge(out, "trow_raft_term", "Current Raft term", raft.term)?;
        gauge(out, "trow_raft_applied_index", "Last Raft log index applied on this node", raft.applied)?;
        gauge(out, "trow_raft_commit_index", "Last Raft log index known to be committed", raft.committed)?;
        gauge(out, "trow_raft_purged_index", "Last Raft log index removed by compaction", raft.purged)?;
        gauge(out, "trow_raft_log_bytes", "Size of the Raft log", raft.log_bytes)?;
        counter(out, "trow_raft_installs", "Snapshots installed on this node", raft.installed)?;
        let leadership = self.metadata.leadership();
        let leads = leadership.leader == Some(self.metadata.id());
        gauge(out, "trow_raft_is_leader", "1 if this node is the leader", leads.into())?;
        let help = "1 if this node sees a leader with a quorum";
        gauge(out, "trow_raft_quorum", help, leadership.quorum.into())?;
        counter(out, "trow_raft_log_fsyncs", "fsync calls on the Raft log", raft.log_fsyncs)?;
        counter(out, "trow_raft_applied_entries", "Log entries applied, in memory", raft.applied_entries)?;
        let help = "Time spent applying log entries, in memory";
        let descriptor = out.encode_descriptor("trow_raft_apply_seconds", help, None, MetricType::Counter)?;
        ConstCounter::new(raft.apply_time.as_secs_f64()).encode(descriptor)
    }

    fn blobs(&self, out: &mut DescriptorEncoder) -> fmt::Result {
        let view = self.metadata.local();
        // An unreadable metadata store terminates the process elsewhere. Until then, the metrics are 0.
        let partitions = view.partitions().unwrap_or_default();
        let ready = partitions.iter().filter(|partition| is_settled(partition)).count();
        let states = [("ready", ready as u64), ("moving", (partitions.len() - ready) as u64)];
        let help = "Partitions, by replication state";
        labelled(out, "trow_partitions", help, "state", &states)?;
        let counted = self.counts.latest();
        let help = "Durable blobs that are assigned to this node but missing from it";
        gauge(out, "trow_under_replicated_blobs", help, counted.sum.missing)?;
        let help = "Partitions that this node has not checked against its disk since startup";
        gauge(out, "trow_uncounted_partitions", help, counted.uncounted)?;
        let away = view.away_count().unwrap_or_default();
        gauge(out, "trow_away_blobs", "Durable blobs that are not yet on their assigned nodes", away)?;
        let lost = view.lost_count().unwrap_or_default();
        gauge(out, "trow_lost_blobs", "Referenced blobs with no replica on any node", lost)?;
        let (durable, bytes) = view.blob_totals().unwrap_or_default();
        gauge(out, "trow_durable_blobs", "Unique durable blobs in the cluster", durable)?;
        gauge(out, "trow_durable_blob_bytes", "Size of durable blobs, excluding additional replicas", bytes)?;
        let help = "Corrupt blobs detected on this node";
        counter(out, "trow_damaged_blobs", help, self.store.quarantined())?;
        labelled(
            out,
            "trow_members",
            "Cluster members, as seen by this node",
            "state",
            &self.members(&view),
        )?;
        let shared = SharedZones::from_view(&view).ok().flatten().map_or(0, |shared| shared.count());
        gauge(out, "trow_shared_zones", "Zones that may store several replicas of the same blob", shared)?;
        let disk = self.store.disk();
        let kinds = [("total", disk.total), ("free", disk.free), ("blobs", disk.blobs)];
        labelled(out, "trow_disk_bytes", "Space on the file system of the data directory", "kind", &kinds)?;
        let (total, free) = self.store.space().inodes().unwrap_or_default();
        let help = "Inodes on the file system of the data directory; 0 if unlimited";
        labelled(out, "trow_disk_inodes", help, "kind", &[("total", total), ("free", free)])?;
        let help = "1 if this node's disk is much slower than the majority's";
        gauge(out, "trow_disk_slow", help, self.disks.is_slow(self.metadata.id()).into())?;
        let cached = self.store.cached().totals().bytes + self.store.copies().stats().bytes;
        gauge(
            out,
            "trow_cache_bytes",
            "Bytes in the pull-through cache and the read cache on this node",
            cached,
        )
    }

    fn data_safety(&self, out: &mut DescriptorEncoder) -> fmt::Result {
        let last_backup = self.metadata.local().last_backup_at().ok().flatten().unwrap_or_default();
        let help = "Unix time when the last complete backup finished; 0 if none is recorded";
        gauge(out, "trow_backup_last_success_timestamp_seconds", help, last_backup / 1000)?;
        let help = "1 for each condition on this node that needs an operator, see trow cluster status";
        let mut family = out.encode_descriptor("trow_node_problem", help, None, MetricType::Gauge)?;
        for problem in self.problems.with_log(&self.metadata) {
            ConstGauge::new(1).encode(family.encode_family(&[("kind", problem.kind)])?)?;
        }
        let help = "1 for each kind of warning that this node reports, see trow cluster status";
        let mut family = out.encode_descriptor("trow_node_warning", help, None, MetricType::Gauge)?;
        let kinds = self.problems.warnings().into_iter().map(|warning| warning.kind);
        for kind in kinds.collect::<BTreeSet<_>>() {
            ConstGauge::new(1).encode(family.encode_family(&[("kind", kind)])?)?;
        }
        Ok(())
    }

    /// Counts the members in each state.
    fn members(&self, view: &View) -> [(&'static str, u64); 4] {
        let me = self.metadata.id();
        let is_up =
            |node| node == me || self.peers.since_contact(node).is_some_and(|silence| silence < DOWN_AFTER);
        let mut states = [("up", 0), ("down", 0), ("joining", 0), ("draining", 0)];
        for member in view.members().unwrap_or_default() {
            let state = match member.state {
                _ if !is_up(member.id) => 1,
                MemberState::Active | MemberState::Retired => 0,
                MemberState::Joining => 2,
                MemberState::Draining => 3,
            };
            states[state].1 += 1;
        }
        states
    }

    fn uploads(&self, out: &mut DescriptorEncoder) -> fmt::Result {
        let uploads = self.blobs.stats();
        let roles = [("home", uploads.coordinated), ("mirror", uploads.replicated)];
        labelled(out, "trow_uploads", "Open uploads, by this node's role", "role", &roles)?;
        gauge(out, "trow_upload_bytes", "Bytes staged for open uploads", uploads.bytes)?;
        let help = "Utilization of uploads.max_sessions or uploads.max_bytes, whichever is higher";
        let descriptor = out.encode_descriptor("trow_uploads_used_ratio", help, None, MetricType::Gauge)?;
        ConstGauge::new(utilization(uploads, self.limits)).encode(descriptor)
    }

    fn certificate(&self, out: &mut DescriptorEncoder) -> fmt::Result {
        let Some(expires) = self.peers.certificate_expires() else { return Ok(()) };
        let name = "trow_peer_certificate_expiry_timestamp_seconds";
        let help = "Unix time when the peer certificate expires; it is renewed automatically";
        ConstGauge::new(expires).encode(out.encode_descriptor(name, help, None, MetricType::Gauge)?)
    }

    /// Encodes the metrics of the in-memory manifest, blob and chunk caches.
    fn memory(&self, out: &mut DescriptorEncoder) -> fmt::Result {
        let caches = [
            ("manifest", self.manifest_cache.stats()),
            ("blob", self.store.small().stats()),
            ("chunk", self.store.hot_chunks().stats()),
        ];
        let help = "In-memory cache lookups, by result";
        let mut encoder = out.encode_descriptor("trow_hot_cache_reads", help, None, MetricType::Counter)?;
        for (cache, stats) in caches {
            for (result, reads) in [("hit", stats.hits), ("miss", stats.misses)] {
                let labels = [("cache", cache), ("result", result)];
                ConstCounter::new(reads).encode(encoder.encode_family(&labels)?)?;
            }
        }
        let bytes = caches.map(|(cache, stats)| (cache, stats.bytes));
        labelled(out, "trow_hot_cache_bytes", "Size of the in-memory read caches", "cache", &bytes)
    }

    fn traffic(&self, out: &mut DescriptorEncoder) -> fmt::Result {
        let help = "Bytes exchanged with other nodes, excluding TLS overhead";
        let mut encoder = out.encode_descriptor("trow_peer_bytes", help, None, MetricType::Counter)?;
        for kind in Kind::ALL {
            for (name, direction) in [("in", Direction::In), ("out", Direction::Out)] {
                let labels = [("kind", kind.as_str()), ("direction", name)];
                let bytes = ConstCounter::new(self.peers.traffic().bytes(kind, direction));
                bytes.encode(encoder.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }

    fn zone_traffic(&self, out: &mut DescriptorEncoder) -> fmt::Result {
        let members = self.metadata.local().members().unwrap_or_default();
        let help = "Bytes exchanged with other nodes, by the zone of the other node";
        let mut encoder = out.encode_descriptor("trow_peer_zone_bytes", help, None, MetricType::Counter)?;
        for (zone, [received, sent]) in self.peers.traffic().by_zone(&members) {
            for (direction, bytes) in [("in", received), ("out", sent)] {
                let labels = [("zone", zone.as_str()), ("direction", direction)];
                ConstCounter::new(bytes).encode(encoder.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

/// Returns the utilization of the upload limits, from 0 to 1.
fn utilization(uploads: UploadStats, limits: UploadLimits) -> f64 {
    let share = |used: u64, most: u64| used as f64 / most.max(1) as f64;
    let sessions = share(uploads.coordinated + uploads.replicated, limits.max_sessions as u64);
    sessions.max(share(uploads.bytes, limits.max_bytes))
}

fn gauge(out: &mut DescriptorEncoder, name: &str, help: &str, value: u64) -> fmt::Result {
    ConstGauge::new(value).encode(out.encode_descriptor(name, help, None, MetricType::Gauge)?)
}

fn counter(out: &mut DescriptorEncoder, name: &str, help: &str, value: u64) -> fmt::Result {
    ConstCounter::new(value).encode(out.encode_descriptor(name, help, None, MetricType::Counter)?)
}

/// Encodes a gauge with one series per label value.
fn labelled(
    out: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    label: &'static str,
    values: &[(&'static str, u64)],
) -> fmt::Result {
    let mut encoder = out.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (value, number) in values {
        let labels = [(label, *value)];
        ConstGauge::new(*number).encode(encoder.encode_family(&labels)?)?;
    }
    Ok(())
}
