//! Serves the webhook's CA bundle through the admin API.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trow_admin::error::AdminError;
use trow_admin::webhook::WebhookCa;
use trow_api_admin::types::status::{WebhookCaBundle, WebhookCertificate};
use trow_raft_state::View;

use super::keyring::WebhookCaError;
use super::trust::{Bundle, Trust, TrustError};

#[async_trait::async_trait]
impl WebhookCa for Trust {
    fn bundle(&self, view: &View) -> Result<WebhookCaBundle, AdminError> {
        Ok(document(Trust::bundle(self, view)?))
    }

    async fn replace(&self, actor: &str) -> Result<u64, AdminError> {
        Ok(Trust::replace(self, actor).await?)
    }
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
