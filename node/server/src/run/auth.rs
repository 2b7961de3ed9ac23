//! Sets up authentication and authorization.

use std::sync::Arc;

use trow_api_oci::auth::AuthParts;
use trow_api_oci::{AdminToken, Auth, AuthSettings};
use trow_api_policy::access::oidc::TokenVerifier;

use super::cluster::Cluster;
use super::disk::OnDisk;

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
