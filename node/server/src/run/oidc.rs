//! Sets up the trusted OIDC providers.

use std::sync::Arc;

use tokio::task::JoinSet;
use trow_api_policy::access::oidc::TokenVerifier;
use trow_auth::oidc::{KubernetesGet, OidcVerifier};
use trow_kubernetes::Kubernetes;

use super::cluster::Cluster;
use super::disk::OnDisk;
use super::health::Health;

/// Starts refreshing the providers' keys, and returns the token verifier.
pub(super) fn start(
    disk: &OnDisk,
    cluster: &Cluster,
    kubernetes: Option<&Kubernetes>,
    health: &Health,
    tasks: &mut JoinSet<()>,
) -> Arc<dyn TokenVerifier> {
    let issuers = OidcVerifier::new(disk.data.path(), kubernetes.cloned().map(kubernetes_client));
    health.registry().register_collector(Box::new(issuers.clone()));
    tasks.spawn(issuers.clone().run(cluster.rules.clone(), cluster.metadata.applied()));
    Arc::new(issuers)
}

fn kubernetes_client(kubernetes: Kubernetes) -> KubernetesGet {
    Arc::new(move |path| {
        let kubernetes = kubernetes.clone();
        Box::pin(async move { kubernetes.get_text(path).await.map_err(|error| error.to_string()) })
    })
}
