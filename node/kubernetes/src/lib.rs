//! Integration with the API of the Kubernetes cluster that the node runs in.
//!
//! The node's Pod belongs to a StatefulSet, from whose name all other object names are derived. Decisions are
//! pure functions, each next to the task that queries the API and acts on the result.
//!
//! - **Invariant:** no client waits for the API. A member starts, votes, serves and admits Pods without it.
//! - **Invariant:** a node writes only fields that nothing else writes, and creates or deletes no objects except
//!   the cluster's Secret and events.

mod answers;
mod api;
mod budget;
mod daemon_set;
mod events;
mod first_start;
mod founding;
mod image_policy;
mod in_force;
mod leave;
mod left_behind;
mod names;
mod namespaces;
mod roles;
mod scale;
mod secret;
mod settings;
mod spread;
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
mod trouble;
mod watch_all;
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
use trow_raft_consensus::Metadata;

pub use answers::register;
pub use api::ApiError;
use api::KubernetesApi;
pub use budget::Budget;
pub use daemon_set::{DaemonSet, OwnDaemonSet};
pub use events::{tell, warn};
pub use first_start::provide_cluster_dir;
pub use founding::Founding;
pub use image_policy::{CommitError, Origin, PolicyObject, PolicyStore};
pub use in_force::Enforcement;
pub use leave::{do_all_stop, is_replaced, is_scaled_away};
pub use left_behind::finish_leaving;
use names::Names;
pub use namespaces::NamespaceLabels;
use namespaces::Watched;
pub use roles::RoleWatch;
use scale::Scale;
pub use secret::ClusterSecret;
pub use settings::Settings;
pub use spread::watch_spread;
pub use webhook_file::Webhooks;
pub use webhooks::{WebhookConfigurations, WebhookSources};
pub use workloads::WorkloadWatch;

use trow_api_admin::types::status::StatefulSetDocument;

/// The polling interval for the StatefulSet, and the delay before a retry.
const LOOK: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_secs(1);

/// This node's handle to Kubernetes. Cheap to clone.
#[derive(Clone)]
pub struct Kubernetes {
    api: Arc<KubernetesApi>,
    names: Arc<Names>,
    /// The StatefulSet's scale at the last poll, or `None` if that failed.
    scale: watch::Sender<Option<Scale>>,
    /// The reason why this node may not bootstrap a cluster.
    held_up: Arc<ArcSwapOption<String>>,
    /// The labels of namespaces.
    namespaces: Arc<Watched>,
}

impl Kubernetes {
    /// Creates the handle if the configuration names a StatefulSet. Does not wait for the API.
    ///
    /// # Errors
    /// Fails if this process is not running in a Pod of that StatefulSet.
    pub async fn open(settings: &Settings, host_name: String) -> anyhow::Result<Option<Kubernetes>> {
        if settings.set.is_empty() {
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
        Ok(Some(Kubernetes::over(api, Names::new(&settings.set, &pod, &namespace)?)?))
    }

    fn over(api: kube::Config, names: Names) -> anyhow::Result<Kubernetes> {
        let api = KubernetesApi::new(api, &names.namespace).context("create the Kubernetes client")?;
        Ok(Kubernetes {
            api: api.into(),
            names: names.into(),
            scale: watch::Sender::new(None),
            held_up: Arc::default(),
            namespaces: Arc::default(),
        })
    }

    /// Polls the StatefulSet. Never returns.
    pub async fn follow(self) {
        let mut trouble = trouble::Trouble::default();
        loop {
            let scale = self.ask_scale().await;
            trouble.note("read the StatefulSet", &scale);
            let pause = if scale.is_ok() { LOOK } else { RETRY };
            self.scale.send_replace(scale.ok());
            sleep(pause).await;
        }
    }

    /// Returns the StatefulSet's details for the cluster status.
    pub fn stateful_set(&self) -> StatefulSetDocument {
        let Names { namespace, set, .. } = &*self.names;
        let scale = *self.scale.borrow();
        StatefulSetDocument {
            namespace: namespace.clone(),
            name: set.clone(),
            replicas: scale.and_then(|scale| u32::try_from(scale.replicas).ok()),
        }
    }

    async fn is_namespace_deleted(&self) -> bool {
        let namespace = self.api.ask(self.api.everywhere::<Namespace>().get(&self.names.namespace)).await;
        namespace.is_ok_and(|namespace| namespace.metadata.deletion_timestamp.is_some())
    }

    /// Reads the StatefulSet's current scale.
    async fn ask_scale(&self) -> Result<Scale, ApiError> {
        let set = self.api.get::<StatefulSet>(&self.names.set).await?;
        Ok(Scale::of(&set))
    }

    /// Like [`Kubernetes::get_scale`], but retries transient errors for up to `limit`.
    async fn ask_scale_within(&self, limit: Duration) -> Result<Scale, ApiError> {
        self.api.insist(limit, || self.ask_scale()).await
    }
}

/// Returns whether this node is the leader. Two nodes may briefly both believe so, and then write the
/// same values.
fn leads(metadata: &Metadata) -> bool {
    let leadership = metadata.leadership();
    leadership.quorum && leadership.leader == Some(metadata.id())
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
