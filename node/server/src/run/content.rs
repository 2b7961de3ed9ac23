//! Builds the components that handle blobs: serving, the pull-through cache and background maintenance.

use std::path::PathBuf;
use std::sync::Arc;

use tokio::task::JoinSet;
use trow_admin::StatsCollector;
use trow_admin::recovery::survivors::QuorumRecovery;
use trow_admin::recovery::{ClusterReplacer, RecoveryTransport};
use trow_admin::trust_roots::TrustRoots;
use trow_api_admission::{Explainer, Namespaces, Pinning, Registration, SeenImages};
use trow_api_oci::ManifestCache;
use trow_api_oci::imports::WithImports;
use trow_api_oci::upstreams::Upstreams;
use trow_api_spec::repository_resolver::RepositoryResolver;
use trow_blobs::gc::in_use::ListNamedImages;
use trow_blobs::peers::PeerBlobs;
use trow_blobs::removal::{Removal, unrecovered};
use trow_blobs::repair::Repair;
use trow_blobs::replica_counts::ReplicaCounter;
use trow_blobs::scrub::Scrub;
use trow_blobs::scrub::state::StateScrub;
use trow_blobs::slow_disks::{DiskWatch, SlowDisks};
use trow_blobs::store::Store;
use trow_blobs::{ClusterBlobs, ClusterState, gc, store_health};
use trow_cache::cache::{self, Cache, CachedOnly};
use trow_cache::cooldown::{Cooldowns, ReleaseDates, ReleaseJobParts, ReleaseJobs};
use trow_cache::eviction::Evictor;
use trow_cache::in_use::{ImagesInUse, InUseParts};
use trow_cache::signatures::RequiredSignatures;
use trow_cache::upstream::Registries;
use trow_cluster::call::PeerCalls;
use trow_cluster::client::PeerClient;
use trow_cluster::peers::StatusFn;
use trow_kubernetes::{Kubernetes, WorkloadWatch};
use trow_raft_consensus::Metadata;
use trow_raft_types::Planted;
use trow_raft_types::clock;
use trow_replication::{Replication, ReplicationParts};
use trow_scan::{ScanParts, Scans};

use super::cluster::Cluster;
use super::disk::OnDisk;
use super::private_upstreams::UpstreamAccess;
use super::required_signatures::PolicySignatures;
use super::{settings, wiring};
use crate::config::Config;

/// The components that serve clients and peers.
pub(super) struct Content {
    pub store: Store,
    pub blobs: ClusterBlobs,
    pub cache: Cache,
    /// Watches the Kubernetes workloads, if `retention.running` is set.
    pub workloads: Option<Arc<WorkloadWatch>>,
    /// The upstream images that those workloads use.
    pub in_use: ImagesInUse,
    pub signatures: Arc<dyn RequiredSignatures>,
    /// Applies the minimum release age to upstream tags.
    pub cooldowns: Cooldowns,
    pub release_dates: ReleaseDates,
    pub release_jobs: ReleaseJobs,
    /// The trust roots for keyless signatures.
    pub trust_roots: TrustRoots,
    /// Sends JSON calls to the members.
    pub calls: PeerCalls,
    /// The upstream registries.
    pub registries: Registries,
    /// Copies and relays images from remotes.
    pub replication: Replication,
    /// The queue and the results of vulnerability scans.
    pub scans: Scans,
    /// Counts of missing and surplus replicas on this node.
    pub counts: ReplicaCounter,
    /// This node's own status.
    pub status: StatusFn,
    /// Evaluates images in the same way as the webhook.
    pub explainer: Explainer,
    /// Collects statistics from this node and its peers.
    pub stats: StatsCollector,
    /// The garbage collection settings.
    pub gc: gc::Settings,
    /// Deletes the files that this node no longer needs, and reports on them.
    pub removal: Removal,
    /// Checks this node's data for corruption.
    pub scrub: Scrub,
    /// Recovers from the loss of a majority.
    pub survivors: QuorumRecovery,
    /// Tracks the members with slow disks.
    pub disks: SlowDisks,
    /// The in-memory manifest cache.
    pub manifest_cache: ManifestCache,
    /// The garbage collection metrics.
    pub gc_metrics: gc::GcMetrics,
}

/// The components that fetch and delete blobs in the background, once [`Maintenance::start`] is called.
pub(super) struct Maintenance {
    pub repair: Repair,
    pub evictor: Evictor,
    data_dir: PathBuf,
    read_cache_percent: u8,
}

/// Builds all components on top of `store`.
pub(super) fn build(
    config: &Config,
    disk: &OnDisk,
    cluster: &Cluster,
    store: Store,
    registries: Registries,
    (kubernetes, namespaces): (Option<&Kubernetes>, Arc<dyn Namespaces>),
    planted: Planted,
) -> (Content, Maintenance) {
    let (me, metadata) = (cluster.peers.me().clone(), &cluster.metadata);
    let cluster_state = ClusterState::from(metadata);
    let counts = ReplicaCounter::new(store.clone(), cluster_state.clone());
    let peer_blobs = PeerBlobs::from_peers(&cluster.peers);
    let calls = PeerCalls::new(metadata.clone(), PeerClient::from_peers(&cluster.peers));
    let disks = peer_blobs.disks().clone();
    let others = wiring::other_nodes(&peer_blobs, cluster.peers.clone());
    let state_scrub = StateScrub::open(
        &disk.data.path().join("raft"),
        metadata.clone(),
        store.clone(),
        calls.clone(),
        config.scrub.rate,
    );
    let peers = cluster.peers.clone();
    let founder = ClusterReplacer::new(metadata.clone(), disk.data.path().to_owned(), move |new| {
        peers.set_replaced(new)
    });
    let scrubbed = state_scrub.clone();
    let survivors = QuorumRecovery {
        replacer: founder,
        peers: peer_blobs.clone(),
        transport: RecoveryTransport::from_peers(&cluster.peers),
        store: store.clone(),
        state_differs: Arc::new(move || scrubbed.rejection_reason().is_some()),
    };
    let secret = disk.cluster_dir.derive("uploads");
    let blobs = ClusterBlobs::new(
        me.id,
        store.clone(),
        cluster_state.clone(),
        peer_blobs.clone(),
        &secret,
        settings::limits(config),
        planted,
    );
    let observer = StatsCollector {
        metadata: metadata.clone(),
        calls: calls.clone(),
        store: store.clone(),
        blobs: blobs.clone(),
        tally: registries.stats().clone(),
        seen: SeenImages::default(),
        started: clock::now(),
    };
    let release_dates = ReleaseDates::with_peers(registries.clone(), cluster.peers.clone(), calls.clone());
    let cooldowns = Cooldowns::new(
        cluster_state.clone(),
        release_dates.clone(),
        config.scan.databases(&registries.prefixes()),
    )
    .with_peers(cluster.peers.clone(), calls.clone());
    let cache = Cache::new(cache::CacheParts {
        me: me.id,
        store: store.clone(),
        state: cluster_state.clone(),
        peers: peer_blobs,
        blobs: blobs.clone(),
        registries: registries.clone(),
        rules: cluster.rules.clone(),
        cooldowns: cooldowns.clone(),
    });
    let replication = Replication::new(ReplicationParts {
        metadata: metadata.clone(),
        blobs: Arc::new(blobs.clone()),
        access: cluster.rules.clone(),
        prefixes: registries.prefixes(),
        remotes: config.remotes.clone(),
        via: registries.via_name(),
        disks: wiring::disks(cluster, store.clone()),
    });
    let scans = Scans::new(ScanParts {
        settings: config.scan.clone(),
        metadata: metadata.clone(),
        blobs: Arc::new(blobs.clone()),
        upstreams: with_imports(metadata, &blobs, cache.clone()),
        resolver: RepositoryResolver::new(&config.server.hostnames, &registries.prefixes()),
        hostnames: config.server.hostnames.clone(),
    });
    let explainer = |upstreams| {
        Explainer::new(
            metadata.clone(),
            Arc::new(blobs.clone()),
            upstreams,
            replication.migrations(),
            (namespaces.clone(), Arc::new(scans.clone()), pinning(config, cluster)),
            &config.server.hostnames,
            &registries.prefixes(),
        )
    };
    let offline = explainer(with_imports(metadata, &blobs, CachedOnly(cache.clone())));
    let explainer = explainer(with_imports(metadata, &blobs, cache.clone()));
    let signatures = Arc::new(PolicySignatures::new(metadata.clone(), explainer.clone(), offline));
    let workloads =
        kubernetes.filter(|_| config.retention_running).cloned().map(WorkloadWatch::new).map(Arc::new);
    let upstream_access = Arc::new(UpstreamAccess {
        registries: registries.clone(),
        rules: cluster.rules.clone(),
        anonymous_pull: config.auth.anonymous_pull,
    });
    let list = workloads.clone().map(|watch| Arc::new(move || watch.named_images()) as ListNamedImages);
    let labelled = namespaces.clone();
    let release_jobs = ReleaseJobs::new(ReleaseJobParts {
        metadata: metadata.clone(),
        calls: calls.clone(),
        cooldowns: cooldowns.clone(),
        cache: cache.clone(),
        list: list.clone(),
        resolver: RepositoryResolver::new(&config.server.hostnames, &registries.prefixes()),
        labels: Box::new(move |namespace| {
            let namespaces = labelled.clone();
            Box::pin(async move { namespaces.labels(&namespace).await })
        }),
    });
    let in_use = ImagesInUse::new(InUseParts {
        metadata: metadata.clone(),
        calls: calls.clone(),
        cache: cache.clone(),
        list,
        resolver: RepositoryResolver::new(&config.server.hostnames, &registries.prefixes()),
        rules: cluster.rules.clone(),
        users: cluster.users.clone(),
        // The chart uses a variable, because an earlier version would reject the setting after a rollback.
        host_account: config
            .cache
            .check_as
            .clone()
            .or_else(|| Some(std::env::var("MIRROR_ACCOUNT").ok()?.trim().to_owned())),
        signatures: signatures.clone(),
        warm_running: config.cache.warm_running,
        ignored: config.cache.check_ignore.clone(),
    });
    let explainer = explainer.with_private_upstreams(upstream_access);
    let scrub =
        Scrub::open(disk.data.path(), config.scrub, store.clone(), cluster_state.clone(), state_scrub);
    let status = wiring::status(
        me,
        cluster,
        store.clone(),
        counts.clone(),
        blobs.clone(),
        scrub.clone(),
        disks.clone(),
    );
    let repair = Repair::new(store.clone(), cluster_state.clone(), others.clone(), config.repair_rate.0);
    let manifest_cache = ManifestCache::default();
    let forget =
        wiring::erase_purged(disk.data.path(), metadata.clone(), manifest_cache.clone(), cache.clone());
    let removal = Removal::new(store.clone(), cluster_state.clone(), others, config.gc_grace, planted);
    let removal = removal.with_purge_hook(forget).with_problems(cluster.problems.clone());
    let evictor = Evictor::new(store.clone(), cluster_state, settings::watermarks(config));
    (
        Content {
            store,
            blobs,
            cache,
            workloads,
            in_use,
            signatures,
            cooldowns,
            release_dates,
            release_jobs,
            trust_roots: TrustRoots::new(metadata.clone(), registries.clone(), config.trust_root_refresh),
            calls,
            registries,
            replication,
            scans,
            counts,
            status,
            explainer,
            stats: observer,
            removal,
            scrub,
            survivors,
            disks,
            manifest_cache,
            gc_metrics: gc::GcMetrics::default(),
            gc: settings::gc(config),
        },
        Maintenance {
            repair,
            evictor,
            data_dir: disk.data.path().to_owned(),
            read_cache_percent: config.cache.read_cache_size.0,
        },
    )
}

impl Maintenance {
    /// Starts the background tasks.
    pub(super) fn start(self, cluster: &Cluster, content: &Content, tasks: &mut JoinSet<()>) {
        tasks.spawn(content.counts.clone().run());
        tasks.spawn(content.scrub.clone().run(cluster.problems.clone()));
        tasks.spawn(content.scrub.state.clone().run());
        let (disks, store) = (content.disks.clone(), content.store.clone());
        let (metadata, peers) = (cluster.metadata.clone(), cluster.peers.clone());
        tasks.spawn(DiskWatch { disks, metadata, store, peers }.run());
        tasks.spawn(store_health::watch(content.store.clone(), cluster.problems.clone()));
        tasks.spawn(self.repair.run());
        tasks.spawn(unrecovered::protect(content.store.clone(), self.data_dir));
        tasks.spawn(content.removal.clone().run());
        tasks.spawn(self.evictor.run());
        tasks.spawn(content.blobs.read_cache().clone().run(self.read_cache_percent));
        tasks.spawn(content.cache.credential_sync.clone().run());
        tasks.spawn(content.cache.clone().complete_images(content.signatures.clone()));
        tasks.spawn(content.in_use.clone().run());
        tasks.spawn(content.release_jobs.clone().run());
        tasks.spawn(content.cache.egress_watch.clone().run());
    }
}

/// Returns the source of upstream content for the node's own lookups: the imported images, then `cache`.
pub(super) fn with_imports(
    metadata: &Metadata,
    blobs: &ClusterBlobs,
    cache: impl Upstreams,
) -> Arc<dyn Upstreams> {
    Arc::new(WithImports::new(metadata.clone(), Arc::new(blobs.clone()), Arc::new(cache)))
}

/// Returns what decides about a Pod that was not pinned.
pub(super) fn pinning(config: &Config, cluster: &Cluster) -> Pinning {
    let registration = match (config.webhook.listen, &config.kubernetes.webhooks) {
        (None, _) => Registration::NoWebhook,
        _ if config.webhook.mutation_registered => Registration::Confirmed,
        (_, Some(_)) => Registration::Managed,
        (_, None) => Registration::Manual,
    };
    Pinning { rules: cluster.rules.clone(), registration }
}
