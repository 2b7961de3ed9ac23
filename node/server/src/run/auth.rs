//! Sets up authentication and authorization.

use std::sync::Arc;

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use trow_api_oci::auth::AuthParts;
use trow_api_oci::{AdminToken, Auth, AuthSettings};
use trow_api_policy::access::oidc::TokenVerifier;
use trow_auth::admin_token;
use trow_cluster::directory::ADMIN_TOKEN;

use super::cluster::Cluster;
use super::disk::OnDisk;
use crate::config::Config;

pub(super) fn build(
    settings: &AuthSettings,
    disk: &OnDisk,
    cluster: &Cluster,
    verifier: Arc<dyn TokenVerifier>,
) -> Auth {
    let cluster_dir = disk.cluster_dir.clone();
    Auth::new(AuthParts {
        metadata: cluster.metadata.clone(),
        rules: cluster.rules.clone(),
        admin_token: AdminToken::new(disk.cluster_dir.admin_token()),
        token_key: Arc::new(move |cluster, log_outs| cluster_dir.token_key(cluster, log_outs)),
        verifier,
        audit: cluster.audit.clone(),
        settings: settings.clone(),
    })
}

/// Starts reloading the admin token, and the background tasks of `auth`.
pub(super) fn start(
    config: &Config,
    auth: &Auth,
    cluster: &Cluster,
    closing: &CancellationToken,
    tasks: &mut JoinSet<()>,
) {
    let file = config.cluster.dir.join(ADMIN_TOKEN);
    let is_new = cluster.metadata.local().cluster().is_ok_and(|cluster| cluster.is_none());
    if is_new && !config.auth.anonymous_push {
        let (address, token) = (config.server.listen, file.display());
        let address = if address.ip().is_unspecified() {
            format!("HOST:{}", address.port())
        } else {
            address.to_string()
        };
        tracing::info!(
            "pushing requires a login: run `docker login -u admin --password-stdin {address} < {token}`"
        );
    }
    tasks.spawn(admin_token::watch(auth.clone(), file, cluster.problems.clone(), closing.clone()));
    tasks.spawn(auth.clone().run());
}
