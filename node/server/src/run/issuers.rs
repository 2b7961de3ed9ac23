//! Sets up the trusted OIDC providers.

use std::sync::Arc;

use tokio::task::JoinSet;
use trow_api_policy::access::oidc::TokenVerifier;
use trow_kubernetes::Kubernetes;

use super::cluster::Cluster;
use super::disk::OnDisk;
use super::health::Health;
use crate::oidc::{AskKubernetes, Issuers};

/// Starts refreshing the providers' keys, and returns the token verifier.
pub(super) fn start(
    disk: &OnDisk,
    cluster: &Cluster,
    kubernetes: Option<&Kubernetes>,
    health: &Health,
    tasks: &mut JoinSet<()>,
) -> anyhow::Result<Arc<dyn TokenVerifier>> {
    let issuers = Issuers::new(disk.data.path(), kubernetes.cloned().map(ask));
    health.registry()?.register_collector(Box::new(issuers.clone()));
    tasks.spawn(issuers.clone().follow(cluster.rules.clone(), cluster.metadata.applied()));
    Ok(Arc::new(issuers))
}

fn ask(kubernetes: Kubernetes) -> AskKubernetes {
    Arc::new(move |path| {
        let kubernetes = kubernetes.clone();
        Box::pin(async move { kubernetes.text_at(path).await.map_err(|error| error.to_string()) })
    })
}
