//! Opens this node's directories.
//!
//! **Invariant:** the data directory is locked first, and stays locked while [`OnDisk`] lives. Nothing in it is
//! used until it is known to belong to the given cluster.

use std::sync::Arc;
use std::time::Duration;

use trow_api_admin::text::human_bytes;
use trow_blobs::store::Store;
use trow_cluster::directory::{self, ClusterDir};
use trow_cluster::identity::Identity;
use trow_kubernetes::{ClusterSecret, Kubernetes, ensure_cluster_dir};
use trow_raft_consensus::Metadata;
use trow_raft_types::Planted;

use crate::config::Config;
use crate::run::data_dir::DataDir;

/// The minimum disk size. The Raft log alone takes up to 256 MiB, and its reserve 64 MiB.
const DISK_MIN: u64 = 512 << 20;
/// The interval at which to check whether the disk has grown.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// The open directories and this node's identity.
pub(super) struct OnDisk {
    pub data: Arc<DataDir>,
    pub cluster_dir: Arc<ClusterDir>,
    pub identity: Arc<Identity>,
}

/// Opens the cluster directory and this node's identity. A missing cluster directory is generated only
/// for a node without join addresses, because existing nodes would reject new keys. In Kubernetes it comes from a
/// Secret, which may take a while.
pub(super) async fn open(
    config: &Config,
    data: Arc<DataDir>,
    kubernetes: Option<&Kubernetes>,
) -> anyhow::Result<OnDisk> {
    super::end::enter_new_cluster(config, &data)?;
    if let Some(secret) = kubernetes.cloned().map(ClusterSecret) {
        ensure_cluster_dir(&secret, &config.cluster.dir, config.ops_listen).await?;
        if config.has_own_cluster_dir() {
            // The task that repeats this logs any failure.
            let _ = secret.sync_admin_token(&config.cluster.dir).await;
        }
    }
    let cluster_dir = if config.cluster.join.is_empty() {
        directory::open_or_create(&config.cluster.dir)
    } else {
        directory::open(&config.cluster.dir)
    };
    let cluster_dir = Arc::new(cluster_dir?);
    data.bind_cluster(cluster_dir.ca_cert(), &config.cluster.dir)?;
    let identity = Arc::new(Identity::open(data.path())?);
    Ok(OnDisk { data, cluster_dir, identity })
}

impl OnDisk {
    /// Opens the blob store. The work that scales with the number of blobs continues in the background.
    pub(super) async fn open_store(&self, planted: Planted) -> anyhow::Result<Store> {
        let dir = self.data.path().to_owned();
        let store = tokio::task::spawn_blocking(move || Store::begin_opening(&dir, planted)).await??;
        let total = store.disk().total;
        if (1..DISK_MIN).contains(&total) {
            let size = human_bytes(total);
            tracing::warn!(
                size,
                "data volume is too small, at least 1 GiB plus space for images is required"
            );
        }
        let rest = store.clone();
        tokio::task::spawn_blocking(move || rest.finish_opening());
        Ok(store)
    }
}

/// Returns the disk size in GiB, which determines this node's share of the blobs.
pub(super) fn weight(store: &Store) -> u32 {
    u32::try_from(store.disk().total >> 30).unwrap_or(u32::MAX).max(1)
}

/// Updates this node's weight when its disk grows. Never returns.
pub(super) async fn watch_disk_size(store: Store, metadata: Metadata) {
    let mut told = weight(&store);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = weight(&store);
        if now > told {
            metadata.set_weight(now).await;
            told = now;
        }
    }
}
