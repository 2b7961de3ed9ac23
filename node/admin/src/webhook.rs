//! `webhook/ca`: the CA bundle that clients of the admission webhook must trust.

use trow_api_admin::endpoints::cluster::{GetWebhookCa, ReplaceWebhookCa};
use trow_api_admin::types::status::WebhookCaBundle;
use trow_raft_state::View;

use super::error::AdminError;
use super::metadata::{PROPAGATION_TIMEOUT, READ_TIMEOUT, read_or_stale};
use super::request::Request;
use super::router::Scope;

/// The CAs of the webhook's listener.
#[async_trait::async_trait]
pub trait WebhookCa: Send + Sync {
    /// Returns the CA bundle according to `view`.
    ///
    /// # Errors
    /// Fails if there is no CA, or this node cannot load it.
    fn bundle(&self, view: &View) -> Result<WebhookCaBundle, AdminError>;

    /// Replaces all CAs with a new one on behalf of `actor`. Returns the log index.
    ///
    /// # Errors
    /// Fails if the webhook does not use the cluster's CA, or the change cannot be committed.
    async fn replace(&self, actor: &str) -> Result<u64, AdminError>;
}

pub(crate) fn routes(routes: &mut Scope<'_, dyn WebhookCa>) {
    routes.add(get);
    routes.add(replace);
}

/// Returns the CA bundle. Without a quorum, returns the last one known to this node.
async fn get(r: Request<GetWebhookCa, dyn WebhookCa>) -> Result<WebhookCaBundle, AdminError> {
    let (view, _stale) = read_or_stale(&r.metadata).await;
    r.state.bundle(&view)
}

/// Replaces all CAs with a new one, and returns the new bundle.
async fn replace(r: Request<ReplaceWebhookCa, dyn WebhookCa>) -> Result<WebhookCaBundle, AdminError> {
    let replace = async {
        let index = r.state.replace(r.actor()).await?;
        r.metadata.wait_applied_everywhere(index, PROPAGATION_TIMEOUT).await;
        tracing::warn!(index, "webhook CA replaced, caBundle must be updated");
        let view = r.metadata.read(READ_TIMEOUT).await?;
        r.state.bundle(&view)
    };
    r.audited(("webhook-ca", "replaced"), replace).await
}
