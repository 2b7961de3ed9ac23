//! The ops listener, which serves health checks and metrics.
//!
//! It serves from before the metadata store is opened, however long that takes, until the last request has
//! finished. Each metric appears once its component is open. [`super::ready`] decides readiness.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use trow_admin::apply::DeclarationHealth;
use trow_api_admission::AdmissionMetrics;
use trow_api_oci::{HttpMetrics, ManifestCache};
use trow_cluster::problems::Problems;
use trow_kubernetes as kubernetes;
use trow_kubernetes::Kubernetes;
use trow_raft_types::NodeId;

use super::cluster::Cluster;
use super::content::{Content, Maintenance};
use super::settings;
use crate::config::Config;
use crate::metrics::{self, NodeMetrics};
use crate::ops::{self, Ops, Readiness};
use crate::tls::certificate::ServerTls;
use crate::webhook_tls::WebhookTls;

/// The state of the running ops listener.
pub(super) struct Health {
    pub readiness: Readiness,
    pub problems: Problems,
    registry: Arc<Mutex<Registry>>,
}

/// The metrics that the API updates itself.
pub(super) struct ApiMetrics {
    pub requests: HttpMetrics,
    pub manifest_cache: ManifestCache,
    pub admission: AdmissionMetrics,
}

/// Serves the ops port in `tasks`.
pub(super) fn serve(config: &Config, id: NodeId, listener: TcpListener, tasks: &mut JoinSet<()>) -> Health {
    let readiness = Readiness::starting();
    let mut registry = Registry::default();
    metrics::register_process(&mut registry);
    let registry = Arc::new(Mutex::new(registry));
    let name: Arc<str> = config.cluster.name.as_str().into();
    let ops = Ops { name, id, readiness: readiness.clone(), registry: registry.clone() };
    let server = axum::serve(listener, ops::router(ops));
    tasks.spawn(async move {
        if let Err(error) = server.await {
            tracing::error!(cause = %error, "ops listener failed, health checks and metrics are unavailable");
        }
    });
    Health { readiness, problems: Problems::default(), registry }
}

impl Health {
    /// Returns the metrics registry, for a component that registers its own metrics.
    pub(super) fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock()
    }

    /// Registers the metrics of all components. `certificates` belong to the client listener and the webhook.
    pub(super) fn register(
        &self,
        config: &Config,
        certificates: (Option<&ServerTls>, Option<&WebhookTls>),
        cluster: &Cluster,
        content: &Content,
        upkeep: &Maintenance,
        kubernetes: Option<&Kubernetes>,
    ) -> anyhow::Result<ApiMetrics> {
        let mut registry = self.registry();
        let requests = HttpMetrics::register(&mut registry);
        let admission = AdmissionMetrics::register(&mut registry);
        let manifest_cache = content.manifest_cache.clone();
        registry.register_collector(Box::new(NodeMetrics {
            metadata: cluster.metadata.clone(),
            store: content.store.clone(),
            counts: content.counts.clone(),
            peers: cluster.peers.clone(),
            blobs: content.blobs.clone(),
            manifest_cache: manifest_cache.clone(),
            disks: content.disks.clone(),
            limits: settings::limits(config),
            problems: cluster.problems.clone(),
        }));
        registry.register_collector(Box::new(metrics::robots::RobotMetrics(cluster.metadata.clone())));
        registry.register_collector(Box::new(DeclarationHealth(cluster.metadata.clone())));
        cluster.metadata.register(&mut registry);
        upkeep.repair.metrics().register(&mut registry);
        content.cache.register(&mut registry);
        content.in_use.register(&mut registry);
        content.replication.register(&mut registry);
        content.scrub.register(&mut registry);
        content.removal.register(&mut registry);
        content.gc_metrics.register(&mut registry);
        upkeep.evictor.metrics().register(&mut registry);
        kubernetes::register(kubernetes, &mut registry);
        let (clients, webhook) = certificates;
        if let Some(tls) = clients {
            tls.register(&mut registry);
        }
        if let Some(tls) = webhook {
            tls.register(&mut registry);
        }
        Ok(ApiMetrics { requests, manifest_cache, admission })
    }
}
