//! `webhook/ca`: the CA bundle that clients of the admission webhook must trust.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trow_api_admin::types::status::{WebhookCaBundle, WebhookCertificate};
use trow_raft_consensus::Metadata;

use super::error::AdminError;
use super::metadata::{PROPAGATION_TIMEOUT, READ_TIMEOUT, read_or_stale};
use crate::webhook_tls::{Bundle, Trust, TrustError, WebhookCaError};

/// Returns the CA bundle. Without a quorum, returns the last one known to this node.
pub(super) async fn ca(metadata: &Metadata, trust: &Trust) -> Result<WebhookCaBundle, AdminError> {
    let (view, _stale) = read_or_stale(metadata).await;
    Ok(document(trust.bundle(&view)?))
}

/// Replaces all CAs with a new one, and returns the new bundle.
pub(super) async fn replace_ca(
    metadata: &Metadata,
    actor: &str,
    trust: &Trust,
) -> Result<WebhookCaBundle, AdminError> {
    let index = trust.replace(actor).await?;
    metadata.wait_applied_everywhere(index, PROPAGATION_TIMEOUT).await;
    tracing::warn!(index, "webhook CA replaced, caBundle must be updated");
    let view = metadata.read(READ_TIMEOUT).await?;
    Ok(document(trust.bundle(&view)?))
}

fn document(bundle: Bundle) -> WebhookCaBundle {
    let rfc3339 = |at: i64| OffsetDateTime::from_unix_timestamp(at).ok()?.format(&Rfc3339).ok();
    let certificates = bundle.certificates.into_iter().map(|(subject, from, to)| WebhookCertificate {
        subject,
        not_before: rfc3339(from),
        not_after: rfc3339(to),
    });
    WebhookCaBundle {
        source: if bundle.files { "files" } else { "own" }.to_owned(),
        certificates: certificates.collect(),
        pem: bundle.pem,
    }
}

impl From<TrustError> for AdminError {
    fn from(error: TrustError) -> Self {
        match error {
            TrustError::NoWebhook => AdminError::NotFound(error.to_string()),
            TrustError::Authority(WebhookCaError::State(error)) => AdminError::State(error),
            TrustError::Authority(WebhookCaError::Propose(error)) => error.into(),
            TrustError::Authority(WebhookCaError::NoCluster) => AdminError::Unavailable(error.to_string()),
            other => AdminError::Conflict(other.to_string()),
        }
    }
}
