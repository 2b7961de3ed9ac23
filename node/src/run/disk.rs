//! The directories of this node.
//!
//! Always holds: the lock on the data directory is taken first and kept as long as [`OnDisk`] lives, and nothing in the
//! directory is used before it is known to belong to the given cluster.

use std::sync::Arc;
use std::time::Duration;

use trow_api_admin::text::human_bytes;
use trow_raft_consensus::Metadata;
use trow_raft_types::Planted;

use crate::blobs::store::Store;
use crate::cluster::directory::{self, ClusterDir};
use crate::cluster::identity::Identity;
use crate::config::Config;
use crate::kubernetes::{ClusterSecret, Kubernetes, provide_cluster_dir};
use crate::run::data_dir::DataDir;

/// The log alone takes up to 256 MiB, and its reserve 64.
const DISK_MIN: u64 = 512 << 20;
/// How often it is looked whether the disk has grown.
const LOOK: Duration = Duration::from_secs(30);

/// The open directories, and this node's identity, which is in one of them.
pub(super) struct OnDisk {
    pub data: DataDir,
    pub cluster_dir: Arc<ClusterDir>,
    pub identity: Arc<Identity>,
}

/// Opens the directories and makes the data directory if there is none. A missing cluster directory is made only for a
/// node that joins nobody: the others would not accept a new one. In Kubernetes it comes from a Secret, which may take a while.
pub(super) async fn open(config: &Config, kubernetes: Option<&Kubernetes>) -> anyhow::Result<OnDisk> {
    let data = DataDir::open(&config.data_dir)?;
    super::end::enter_new_cluster(config, &data)?;
    if let Some(secret) = kubernetes.cloned().map(ClusterSecret) {
        provide_cluster_dir(&secret, &config.cluster.dir, config.ops_listen).await?;
        if config.has_own_cluster_dir() {
            secret.take_token(&config.cluster.dir).await;
        }
    }
    let cluster_dir = if config.cluster.join.is_empty() {
        directory::open_or_create(&config.cluster.dir)
    } else {
        directory::open(&config.cluster.dir)
    };
    let cluster_dir = Arc::new(cluster_dir?);
    data.tie(cluster_dir.ca_cert(), &config.cluster.dir)?;
    let identity = Arc::new(Identity::open(data.path())?);
    Ok(OnDisk { data, cluster_dir, identity })
}

impl OnDisk {
    /// Opens the blob store. The part whose time grows with the number of blobs goes on in the background.
    pub(super) async fn open_store(&self, planted: Planted) -> anyhow::Result<Store> {
        let dir = self.data.path().to_owned();
        let store = tokio::task::spawn_blocking(move || Store::begin(&dir, planted)).await??;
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

/// This node's share of the blobs goes by this: the size of its disk in GiB.
pub(super) fn weight(store: &Store) -> u32 {
    u32::try_from(store.disk().total >> 30).unwrap_or(u32::MAX).max(1)
}

/// Tells the cluster when the disk has grown. Never returns.
pub(super) async fn follow_growth(store: Store, metadata: Metadata) {
    let mut told = weight(&store);
    loop {
        tokio::time::sleep(LOOK).await;
        let now = weight(&store);
        if now > told {
            metadata.set_weight(now).await;
            told = now;
        }
    }
}
