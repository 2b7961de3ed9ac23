//! Integration with the API of the Kubernetes cluster that the node runs in.
//!
//! The node's Pod belongs to a StatefulSet, from whose name all other object names are derived. Decisions are
//! pure functions, each next to the task that queries the API and acts on the result.
//!
//! - **Invariant:** no client waits for the API. A member starts, votes, serves and admits Pods without it.
//! - **Invariant:** a node writes only fields that nothing else writes, and creates or deletes no objects except
//!   the cluster's Secret, its Lease and events.

mod api;
mod bootstrap;
mod daemon_set;
mod declaration;
mod disruption_budget;
mod enforcement;
mod events;
mod failure_log;
mod first_start;
mod image_policy;
mod leave;
mod mirror_secret;
mod names;
mod namespaces;
mod orphaned_members;
mod quorum_lease;
mod reachability;
mod roles;
mod scale;
mod secret;
mod settings;
mod spread;
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
mod watcher;
mod webhook_file;
mod webhooks;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use arc_swap::ArcSwapOption;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Namespace;
use kube::config::{KubeConfigOptions, Kubeconfig};
use tokio::sync::watch;
use tokio::time::sleep;

pub use api::ApiError;
use api::KubernetesApi;
pub use bootstrap::SecretGuard;
pub use daemon_set::{DaemonSetName, OwnDaemonSet};
pub use declaration::{DeclarationObjects, Declared};
pub use disruption_budget::DisruptionBudget;
pub use enforcement::Enforcement;
pub use events::{emit_event, emit_warning};
pub use first_start::ensure_cluster_dir;
pub use image_policy::{CommitError, Origin, PolicyController, PolicyStore};
pub use leave::{are_all_stopping, is_replaced, is_scaled_down};
pub use mirror_secret::{MIRROR_SECRET, MirrorSecretWriter};
use names::Names;
use namespaces::LabelCache;
pub use namespaces::NamespaceLabels;
pub use orphaned_members::drain_orphans;
pub use quorum_lease::QuorumLease;
pub use reachability::register;
pub use roles::RoleWatch;
use scale::Scale;
pub use secret::ClusterSecret;
pub use settings::Settings;
pub use spread::watch_spread;
pub use webhook_file::Webhooks;
pub use webhooks::{WebhookConfigurations, WebhookSources};
pub use workloads::WorkloadWatch;

use trow_api_admin::types::status::StatefulSetInfo;
use trow_api_policy::access::ScanWorker;

/// The polling interval for the StatefulSet, and the delay before a retry.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_secs(1);
/// The variable with the Pod's termination grace period. It is not a setting, because the chart must also work with
/// earlier images, which reject unknown settings.
const GRACE_PERIOD: &str = "POD_GRACE_PERIOD_SECONDS";
const GRACE_PERIOD_OF_EARLIER_CHARTS: Duration = Duration::from_secs(6 * 3600);
/// The variables with the scan worker's service account and the audience of its token. They are not settings either.
const SCAN_WORKER: [&str; 2] = ["SCAN_WORKER_SERVICE_ACCOUNT", "SCAN_WORKER_AUDIENCE"];

/// This node's handle to Kubernetes. Cheap to clone.
#[derive(Clone)]
pub struct Kubernetes {
    api: Arc<KubernetesApi>,
    names: Arc<Names>,
    /// The StatefulSet's scale at the last poll, or `None` if that failed.
    scale: watch::Sender<Option<Scale>>,
    /// What the chart's values declared at the last successful poll.
    declared: Arc<ArcSwapOption<Declared>>,
    /// The reason why this node may not bootstrap a cluster.
    bootstrap_blocker: Arc<ArcSwapOption<String>>,
    /// Whether Kubernetes calls the webhook, as far as this node has checked that as the leader.
    enforcement: watch::Sender<Enforcement>,
    /// The labels of namespaces.
    namespaces: Arc<LabelCache>,
    /// The Pod's termination grace period.
    pub grace_period: Duration,
}

impl Kubernetes {
    /// Creates the handle if the configuration names a StatefulSet. Does not wait for the API.
    ///
    /// # Errors
    /// Fails if this process is not running in a Pod of that StatefulSet.
    pub async fn open(settings: &Settings, host_name: String) -> anyhow::Result<Option<Kubernetes>> {
        if settings.statefulset.is_empty() {
            return Ok(None);
        }
        let api = client_config().await.context(
            "kubernetes.statefulset is set, but this process has no access to the Kubernetes API: run it in a Pod \
             with automountServiceAccountToken enabled, or clear the setting",
        )?;
        let pod = if settings.pod.is_empty() { host_name } else { settings.pod.clone() };
        let namespace = match settings.namespace.as_str() {
            "" => api.default_namespace.clone(),
            named => named.to_owned(),
        };
        Ok(Some(Kubernetes::new(api, Names::new(&settings.statefulset, &pod, &namespace)?)?))
    }

    fn new(api: kube::Config, names: Names) -> anyhow::Result<Kubernetes> {
        let api = KubernetesApi::new(api, &names.namespace).context("create the Kubernetes client")?;
        Ok(Kubernetes {
            api: api.into(),
            names: names.into(),
            scale: watch::Sender::new(None),
            declared: Arc::default(),
            bootstrap_blocker: Arc::default(),
            enforcement: watch::Sender::new(Enforcement::Pending),
            namespaces: Arc::default(),
            grace_period: match std::env::var(GRACE_PERIOD) {
                Err(_) => GRACE_PERIOD_OF_EARLIER_CHARTS,
                Ok(text) => {
                    let seconds: u32 =
                        text.trim().parse().context(format!("{GRACE_PERIOD}: expected seconds"))?;
                    Duration::from_secs(seconds.into())
                }
            },
        })
    }

    /// Polls the StatefulSet. Never returns.
    pub async fn poll_scale(self) {
        let mut trouble = failure_log::FailureLog::default();
        loop {
            let scale = self.get_scale().await;
            trouble.record("read the StatefulSet", &scale);
            let pause = if scale.is_ok() { POLL_INTERVAL } else { RETRY };
            self.scale.send_replace(scale.ok());
            sleep(pause).await;
        }
    }

    /// Returns the StatefulSet's details for the cluster status.
    pub fn stateful_set(&self) -> StatefulSetInfo {
        let Names { namespace, set, .. } = &*self.names;
        let scale = *self.scale.borrow();
        StatefulSetInfo {
            namespace: namespace.clone(),
            name: set.clone(),
            replicas: scale.and_then(|scale| u32::try_from(scale.replicas).ok()),
        }
    }

    /// Returns the short names under which Pods reach the chart's Service.
    pub fn service_names(&self) -> Vec<String> {
        let Names { namespace, set, .. } = &*self.names;
        vec![set.clone(), format!("{set}.{namespace}")]
    }

    /// Returns the chart's scan worker, if the Pod's variables name one.
    pub fn scan_worker(&self) -> Option<ScanWorker> {
        let [account, audience] =
            SCAN_WORKER.map(|name| std::env::var(name).ok().filter(|it| !it.is_empty()));
        Some(ScanWorker::new(self.names.namespace.clone(), account?, audience?))
    }

    async fn is_namespace_deleted(&self) -> bool {
        let namespace =
            self.api.request(self.api.cluster_scoped::<Namespace>().get(&self.names.namespace)).await;
        namespace.is_ok_and(|namespace| namespace.metadata.deletion_timestamp.is_some())
    }

    /// Reads the StatefulSet's current scale.
    async fn get_scale(&self) -> Result<Scale, ApiError> {
        let set = self.api.get::<StatefulSet>(&self.names.set).await?;
        self.declared.store(Some(Arc::new(Declared::of(&set))));
        Ok(Scale::of(&set))
    }

    /// Like [`Kubernetes::get_scale`], but retries transient errors for up to `limit`.
    async fn get_scale_within(&self, limit: Duration) -> Result<Scale, ApiError> {
        self.api.retry(limit, || self.get_scale()).await
    }
}

/// Returns the in-cluster client configuration. Tests outside a Pod provide one through `KUBECONFIG`.
async fn client_config() -> anyhow::Result<kube::Config> {
    match std::env::var_os("KUBECONFIG").filter(|path| !path.is_empty()) {
        Some(path) => {
            let file = Kubeconfig::read_from(path)?;
            let mut config =
                kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
            // The API server is never behind the egress proxy.
            config.proxy_url = None;
            Ok(config)
        }
        None => Ok(kube::Config::incluster()?),
    }
}
