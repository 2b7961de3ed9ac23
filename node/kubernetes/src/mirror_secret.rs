//! Generates the secret with which the hosts of the chart's mirror log in.
//!
//! The chart renders an empty Secret, so that every way of installing it gives the same objects. The leader fills it, and
//! accepts whatever secret it has. Removing the key therefore rotates it, and a restored cluster keeps it.

use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use serde_json::json;
use tokio::time::sleep;
use trow_api_oci::auth::mirror::{self, MirrorSecret};
use trow_api_oci::records::{self, UpdateError};
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::command::{SAFE_DEFAULTS_LEVEL, SYSTEM};

use super::api::KubernetesApi;
use super::failure_log::FailureLog;
use super::{ApiError, Kubernetes, RETRY};

/// The variable with the Secret's `<namespace>/<name>`. It is not a setting or a flag, because the chart must also work
/// with earlier images.
pub const MIRROR_SECRET: &str = "MIRROR_SECRET";
/// The Secret's key.
const KEY: &str = "password";
/// The interval at which the leader reads the Secret.
const INTERVAL: Duration = Duration::from_secs(15);

/// Returns the mirror's secret, if the Secret has one.
pub(crate) fn password(secret: &Secret) -> Option<String> {
    let text = std::str::from_utf8(&secret.data.as_ref()?.get(KEY)?.0).ok()?;
    mirror::is_secret(text).then(|| text.to_owned())
}

/// Keeps the Secret filled and its secret valid. If the chart has no such Secret any more, the secret ends.
pub struct MirrorSecretWriter(pub Option<Kubernetes>);

#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Update(#[from] UpdateError),
}

impl MirrorSecretWriter {
    /// Runs whenever this node is the leader. Never returns.
    pub async fn run(self, metadata: Metadata) {
        let mut failures = FailureLog::default();
        loop {
            sleep(RETRY).await;
            // An earlier version would reject the hosts' requests, so they get no secret while a rollback is possible.
            if metadata.is_leader() && metadata.check_level(SAFE_DEFAULTS_LEVEL).is_ok() {
                let result = self.sync(&metadata).await;
                failures.record("generate the mirror's secret", &result);
                sleep(if result.is_ok() { INTERVAL } else { RETRY }).await;
            }
        }
    }

    async fn sync(&self, metadata: &Metadata) -> Result<(), SyncError> {
        let secret = match (&self.0, std::env::var(MIRROR_SECRET).unwrap_or_default().split_once('/')) {
            (Some(kubernetes), Some((namespace, name))) => {
                Some(read_or_generate(&kubernetes.api, namespace, name).await?)
            }
            _ => None,
        };
        let accept = |view: &View| Ok::<_, UpdateError>(MirrorSecret::accept(view, secret.as_deref())?);
        if !accept(&metadata.local())?.changes.is_empty() {
            records::update(metadata, SYSTEM, accept).await?;
        }
        Ok(())
    }
}

async fn read_or_generate(api: &KubernetesApi, namespace: &str, name: &str) -> Result<String, ApiError> {
    let secrets = Api::<Secret>::namespaced(api.client().clone(), namespace);
    let found = api.request(secrets.get(name)).await?;
    if let Some(secret) = password(&found) {
        return Ok(secret);
    }
    let (secret, version) = (mirror::new_secret(), found.metadata.resource_version);
    let fields = json!({ "metadata": { "resourceVersion": version }, "stringData": { KEY: secret } });
    api.merge(&secrets, name, &fields).await?;
    tracing::info!(secret = name, "generated the mirror's secret");
    Ok(secret)
}
