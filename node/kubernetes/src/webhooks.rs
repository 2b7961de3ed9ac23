//! Manages the webhook configurations. They are populated while a policy is set, and cleared when there is none
//! or Trow is being stopped.
//!
//! The chart owns the objects, and the leader owns their `webhooks` field.
//!
//! **Invariant:** no webhook is left registered without a server. Additions that others make to Trow's
//! entries are preserved until Trow's own configuration changes.

mod configuration;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration,
};
use serde_json::Value;
use tokio::time::sleep;
use trow_api_oci::mutating_webhook;
use trow_raft_consensus::Metadata;
use trow_raft_state::View;

use super::enforcement::{Enforcement, PolicyTraits, PolicyTraitsCache};
use super::failure_log::FailureLog;
use super::{ApiError, Kubernetes};
use crate::Webhooks;
use configuration::{Checked, Configuration};

/// The interval between the leader's checks, which limits how long a replaced configuration stays empty. It is also the
/// time that API servers get to learn of a change, because they do not report when they have.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The path of the webhook that only pins digests.
const PIN_PATH: &str = "/pin-image";

/// Returns the webhooks to register, or none without a policy. `authority` is the CA bundle in PEM.
fn desired_webhooks(
    listed: &[Value],
    policy: Option<PolicyTraits>,
    stops: bool,
    authority: &str,
) -> Vec<Value> {
    let Some(PolicyTraits { denies, pins, .. }) = policy.filter(|_| !stops) else { return Vec::new() };
    let registered = |webhook: &Value| {
        let mut webhook = webhook.clone();
        webhook["clientConfig"]["caBundle"] = BASE64_STANDARD.encode(authority).into();
        if !denies {
            webhook["failurePolicy"] = "Ignore".into();
        }
        webhook
    };
    let is_needed = |webhook: &&Value| pins || webhook["clientConfig"]["service"]["path"] != PIN_PATH;
    listed.iter().filter(is_needed).map(registered).collect()
}

type CaBundle = Box<dyn Fn(&View) -> Result<String, String> + Send + Sync>;

/// The node's inputs to the webhook configurations.
pub struct WebhookSources {
    /// The file of `kubernetes.webhooks`.
    pub file: PathBuf,
    /// Returns the CA bundle that the API server must trust, as PEM.
    pub ca_bundle: CaBundle,
    /// Whether this node's webhook is serving.
    pub is_open: Arc<AtomicBool>,
}

type Both = (Configuration<ValidatingWebhookConfiguration>, Configuration<MutatingWebhookConfiguration>);

/// Writes the webhook configurations.
pub struct WebhookConfigurations(pub Kubernetes);

impl WebhookConfigurations {
    /// Reconciles both configurations while this node is the leader. Never returns.
    pub async fn run(self, metadata: Metadata, sources: WebhookSources) {
        let (mut objects, mut policy, mut trouble) =
            (Both::default(), PolicyTraitsCache::default(), FailureLog::default());
        loop {
            if !metadata.is_leader() {
                objects = Both::default();
                self.0.set_enforcement(Enforcement::Pending);
                // Stopping Trow is the operator's way out of a lost quorum, when there is no leader to do this.
                if !metadata.leadership().quorum && self.is_shutting_down().await {
                    trouble.record("clear the webhook configurations", &self.clear().await);
                }
            } else if sources.is_open.load(Ordering::Relaxed) {
                let view = metadata.local();
                let checked = self.register((&metadata, &view), &sources, &mut policy, &mut objects).await;
                if let Ok(Some(revision)) = view.policy_revision() {
                    let known = self.0.enforcement.borrow().clone();
                    let now = match &checked {
                        Ok(Checked::Current) => Enforcement::Registered(revision),
                        Ok(Checked::Written) => known,
                        // A failed check leaves the registration as it is.
                        Err(_) if known == Enforcement::Registered(revision) => known,
                        Ok(Checked::Missing(why)) | Err(why) => Enforcement::Missing(revision, why.clone()),
                    };
                    self.0.set_enforcement(now);
                }
                trouble.record("register the webhooks", &checked);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// For a node that serves no webhook: clears the configurations whenever it becomes the leader. They still exist if
    /// the webhook was disabled without pruning. Never returns.
    pub async fn clear_leftovers(self, metadata: Metadata) {
        let (mut is_done, mut trouble) = (false, FailureLog::default());
        loop {
            if !metadata.is_leader() {
                is_done = false;
            } else if !is_done {
                let cleared = match self.clear().await {
                    // The permission was pruned with the objects, or Trow never managed them.
                    Err(ApiError::Rejected { code: 403, .. }) => Ok(()),
                    cleared => cleared,
                };
                trouble.record("clear the webhook configurations", &cleared);
                is_done = cleared.is_ok();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn register(
        &self,
        (metadata, view): (&Metadata, &View),
        sources: &WebhookSources,
        policy: &mut PolicyTraitsCache,
        objects: &mut Both,
    ) -> Result<Checked, String> {
        let listed = Webhooks::read(&sources.file)?;
        let policy = policy.traits(view).await?;
        let stops = self.is_shutting_down().await;
        let is_empty = stops || policy.is_none();
        let authority = if is_empty { String::new() } else { (sources.ca_bundle)(view)? };
        let wanted = |listed: &[Value]| desired_webhooks(listed, policy, stops, &authority);
        let (validating, mutating) = (wanted(&listed.validating), wanted(&listed.mutating));
        // Mutation comes first, so that validation finds the Pods pinned. Its failure must not hold up validation.
        let mutation = objects.1.reconcile(&self.0, &mutating).await;
        let validation = objects.0.reconcile(&self.0, &validating).await;
        let text = |error: ApiError| error.to_string();
        let (validation, mutation) = (validation.map_err(text)?, mutation.map_err(text)?);
        // The record outlasts a stop and an object that others have emptied, so that neither lets unpinned Pods in.
        if mutation == Checked::Current && !stops {
            mutating_webhook::record(metadata, !mutating.is_empty())
                .await
                .map_err(|error| error.to_string())?;
        }
        Ok(match validation {
            _ if stops => Checked::Missing("Trow is stopping".to_owned()),
            _ if validating.is_empty() => Checked::Missing("no validating webhook is configured".to_owned()),
            Checked::Current => mutation,
            other => other,
        })
    }

    async fn clear(&self) -> Result<(), ApiError> {
        let (mut validating, mut mutating) = Both::default();
        validating.reconcile(&self.0, &[]).await?;
        mutating.reconcile(&self.0, &[]).await.map(drop)
    }

    /// Returns whether all Trow nodes are being stopped or deleted, so that the webhook will soon be unreachable. When
    /// a namespace is deleted, Kubernetes waits 5 s before it deletes its contents, including Trow's permissions.
    async fn is_shutting_down(&self) -> bool {
        let stops = self.0.scale.borrow().is_some_and(|scale| scale.is_stopping());
        stops || self.0.is_namespace_deleted().await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const DENIES: Option<PolicyTraits> = Some(PolicyTraits { denies: true, pins: false, uses_labels: false });
    const OBSERVES: Option<PolicyTraits> =
        Some(PolicyTraits { denies: false, pins: false, uses_labels: false });

    fn listed() -> Vec<Value> {
        vec![
            json!({ "name": "pods.trow.io", "failurePolicy": "Fail", "clientConfig": { "service": { "name": "trow" } } }),
            json!({ "name": "templates.trow.io", "failurePolicy": "Ignore", "clientConfig": {} }),
        ]
    }

    #[test]
    fn webhooks_are_registered_only_while_a_policy_is_in_force_and_trow_runs() {
        for (policy, stops) in [(None, false), (DENIES, true), (OBSERVES, true)] {
            assert_eq!(desired_webhooks(&listed(), policy, stops, "PEM"), Vec::<Value>::new());
        }
        let denies = desired_webhooks(&listed(), DENIES, false, "PEM");
        let config = json!({ "service": { "name": "trow" }, "caBundle": "UEVN" });
        assert_eq!((&denies[0]["clientConfig"], &denies[0]["failurePolicy"]), (&config, &json!("Fail")));
        let observes = desired_webhooks(&listed(), OBSERVES, false, "PEM");
        assert!(observes.iter().all(|webhook| webhook["failurePolicy"] == "Ignore"), "it stops no Pod");
    }

    #[test]
    fn the_webhook_that_only_pins_is_registered_only_for_a_policy_that_pins() {
        let listed = ["/pin-image", "/mutate-image"]
            .map(|path| json!({ "clientConfig": { "service": { "path": path } } }));
        let pins = DENIES.map(|policy| PolicyTraits { pins: true, ..policy });
        assert_eq!(
            [DENIES, pins].map(|policy| desired_webhooks(&listed, policy, false, "PEM").len()),
            [1, 2]
        );
    }
}
