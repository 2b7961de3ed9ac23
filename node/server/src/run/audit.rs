//! Starts the audit log and event delivery.

use std::sync::Arc;

use anyhow::Context as _;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use trow_admin::audit::AuditQueries;
use trow_audit::Audit;
use trow_audit::events::EventDispatcher;
use trow_audit::peers::AuditClient;
use trow_raft_consensus::blocking;

use super::cluster::Cluster;
use super::disk::OnDisk;
use super::health::Health;
use crate::config::Config;

/// Opens the audit log before the Raft log is applied. Nothing is written yet, because this version may still
/// reject the metadata store.
pub(super) async fn open(config: &Config, disk: &OnDisk) -> anyhow::Result<Arc<Audit>> {
    let (dir, name, settings) = (disk.data.path().join("audit"), config.cluster.name.clone(), config.audit);
    let failed = format!("read the audit log in {} (move it away to start a new one)", dir.display());
    blocking(move || Audit::open(&dir, &name, settings)).await.context(failed)
}

/// Starts the audit log writer and event delivery, and returns the handler for audit queries and the dispatcher.
pub(super) fn start(
    config: &Config,
    cluster: &Cluster,
    health: &Health,
    closing: &CancellationToken,
    tasks: &mut JoinSet<()>,
) -> (AuditQueries, Arc<EventDispatcher>) {
    let Cluster { peers, metadata, audit, .. } = cluster;
    let trails = AuditClient::new(audit.clone(), peers.clone(), metadata.clone());
    let events =
        Arc::new(EventDispatcher::new(&config.events, metadata.clone(), audit.clone(), trails.clone()));
    let mut registry = health.registry();
    audit.register(&mut registry);
    events.register(&mut registry);
    tasks.spawn(audit.clone().write());
    tasks.spawn(events.clone().run());
    (AuditQueries { logs: trails, closing: closing.clone(), records_pulls: config.audit.pulls }, events)
}
