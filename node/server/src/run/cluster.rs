//! Sets up the peers, the replicated metadata and this node's membership.

use std::sync::Arc;

use tokio::task::JoinHandle;
use trow_api_oci::AuthSettings;
use trow_api_oci::current_rules::CurrentRules;
use trow_audit::Audit;
use trow_cluster::bootstrap::{self, BootstrapError, BootstrapGuard, BootstrapSettings, JoinMarker};
use trow_cluster::peers::{self, PeerSettings, Peers, discovery};
use trow_cluster::problems::Problems;
use trow_kubernetes::{DeclarationObjects, Kubernetes, SecretGuard};
use trow_raft_consensus::Metadata;
use trow_raft_types::{ClusterId, Member, Planted};

use super::disk::OnDisk;
use super::health::Health;
use super::settings;
use crate::config::Config;
use crate::ops::Readiness;

/// The peer connections and the replicated metadata.
pub(super) struct Cluster {
    pub peers: Peers,
    pub metadata: Metadata,
    /// The access rules in the metadata.
    pub rules: CurrentRules,
    /// The audit log.
    pub audit: Arc<Audit>,
    /// The users in `auth.htpasswd`.
    pub users: Option<trow_api_oci::auth::Users>,
    /// This node's readiness, for its status.
    pub readiness: Readiness,
    /// The conditions on this node that need an operator's attention.
    pub problems: Problems,
}

/// Returns whether the data directory has blobs that prevent a bootstrap if this node has no log.
///
/// # Errors
/// Fails if it does, and there is neither metadata nor a node to join. This is checked before an empty `raft`
/// directory is created, so that the operator can move the old one back.
pub(super) fn check_blobs(config: &Config, disk: &OnDisk) -> anyhow::Result<bool> {
    let dir = disk.data.path();
    let has_blobs = !config.cluster.bootstrap_with_blobs && bootstrap::has_blobs(dir);
    if has_blobs
        && config.cluster.join.is_empty()
        && !dir.join("raft").exists()
        && bootstrap::joined_cluster(dir, disk.identity.id())?.is_none()
    {
        return Err(BootstrapError::OrphanedBlobs(dir.to_owned()).into());
    }
    Ok(has_blobs)
}

/// Opens the peer connections and the metadata. Peers are served only once [`super::peer_server`] has started.
pub(super) async fn open(
    config: &Config,
    disk: &OnDisk,
    me: Member,
    auth: &AuthSettings,
    audit: Arc<Audit>,
    health: &Health,
    planted: Planted,
) -> anyhow::Result<Cluster> {
    let peers = Peers::new(PeerSettings {
        identity: disk.identity.clone(),
        cluster_dir: disk.cluster_dir.clone(),
        me: me.clone(),
        join: config.cluster.join.clone(),
        dial: config.cluster.dial.clone(),
        cluster: bootstrap::joined_cluster(disk.data.path(), disk.identity.id())?,
    })?;
    let auth_settings = auth.clone();
    let metadata = Metadata::open(trow_raft_consensus::Settings {
        id: disk.identity.id(),
        member: Some(me),
        dir: disk.data.path().join("raft"),
        heartbeat: config.raft.heartbeat,
        election: config.raft.election.clone(),
        repair_grace: config.repair_grace,
        level_delay: config.cluster.rollback_window,
        kept_access: Some(Arc::new(move |view| auth_settings.kept_access(view))),
        tick: settings::tick(config),
        log_limit: config.raft.log_limit.0,
        cache_size: usize::try_from(config.raft.cache_size.0).unwrap_or(usize::MAX),
        repair_log: config.raft.repair_log,
        planted,
        connect: peers.connect(),
        direct: peers.direct(),
        since_contact: peers.since_contact_fn(),
        annotate: Arc::new(peers::annotate),
        discover_peers: discovery::discover_fn(&peers),
        journal: Some(audit.clone()),
    })
    .await?;
    // Set this before serving any peer, which could belong to another cluster with the same members.
    if let Some(cluster) = metadata.local().cluster()? {
        peers.set_cluster(cluster);
        audit.mark_restarted();
    }
    Ok(Cluster {
        peers,
        users: auth.users.clone(),
        rules: auth.rules(metadata.clone()),
        metadata,
        audit,
        readiness: health.readiness.clone(),
        problems: health.problems.clone(),
    })
}

impl Cluster {
    /// Starts bootstrapping or joining the cluster. The task ends when this node is a member.
    pub(super) fn bootstrap(
        &self,
        config: &Config,
        disk: &OnDisk,
        newcomer: JoinMarker,
        has_orphaned_blobs: bool,
        kubernetes: Option<&Kubernetes>,
        planted: Planted,
    ) -> JoinHandle<Result<ClusterId, BootstrapError>> {
        let declaration = kubernetes.cloned().map(DeclarationObjects);
        let bootstrap = BootstrapSettings {
            initial_commands: Arc::new(move || trow_admin::apply::initial_commands(declaration.as_ref())),
            data_dir: disk.data.path().to_owned(),
            expect: settings::bootstrap_expect(config),
            guard: kubernetes
                .map(|kubernetes| Arc::new(SecretGuard(kubernetes.clone())) as Arc<dyn BootstrapGuard>),
            rf: config.factor,
            join_marker: newcomer,
            has_orphaned_blobs,
            preferred: config.cluster.join_recovered,
            planted,
        };
        let (peers, metadata) = (self.peers.clone(), self.metadata.clone());
        tokio::spawn(async move { bootstrap::run(&peers, &metadata, bootstrap).await })
    }
}
