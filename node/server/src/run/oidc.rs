//! Sets up the trusted OIDC providers and single sign-on.

use std::sync::Arc;

use tokio::task::JoinSet;
use trow_api_oci::Auth;
use trow_auth::oidc::{KubernetesGet, OidcVerifier};
use trow_auth::sso::{self, Sso};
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
) -> OidcVerifier {
    let issuers = OidcVerifier::new(disk.data.path(), kubernetes.cloned().map(kubernetes_client));
    health.registry().register_collector(Box::new(issuers.clone()));
    tasks.spawn(issuers.clone().run(cluster.rules.clone(), cluster.metadata.applied()));
    issuers
}

/// Starts the rechecks of single sign-on users, and returns the component that logs them in.
pub(super) fn start_sso(
    settings: &sso::Settings,
    (auth, verifier): (&Auth, &OidcVerifier),
    disk: &OnDisk,
    health: &Health,
    tasks: &mut JoinSet<()>,
) -> Sso {
    let sso = Sso::new(auth.clone(), verifier.clone(), settings.clone(), disk.cluster_dir.clone());
    health.registry().register_collector(Box::new(sso.clone()));
    tasks.spawn(sso.clone().run_rechecks());
    sso
}

fn kubernetes_client(kubernetes: Kubernetes) -> KubernetesGet {
    Arc::new(move |path| {
        let kubernetes = kubernetes.clone();
        Box::pin(async move { kubernetes.get_text(path).await.map_err(|error| error.to_string()) })
    })
}
