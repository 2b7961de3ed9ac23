//! Manages the webhook configurations. They are populated while a policy is set, and cleared when there is none
//! or Trow is being stopped.
//!
//! The chart owns the objects, and the leader owns their `webhooks` field.
//!
//! **Invariant:** no webhook is left registered without a server. Additions that others make to Trow's
//! entries are preserved until Trow's own configuration changes.

use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration,
};
use kube::{Api, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::sync::watch::Sender;
use tokio::time::sleep;
use trow_raft_consensus::Metadata;
use trow_raft_state::View;

use super::enforcement::{Enforcement, PolicyTraits, PolicyTraitsCache};
use super::failure_log::FailureLog;
use super::{ApiError, Kubernetes, events};
use crate::Webhooks;

/// The interval between the leader's checks. When a namespace is deleted, Kubernetes waits 5 s
/// (`namespaceDeletionGracePeriod`) before deleting its contents, including Trow's permissions.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval at which the objects are reread even if the desired state has not changed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// API servers learn of a changed configuration through a watch, and do not report when they have.
const PROPAGATION: Duration = Duration::from_secs(1);
/// How often a warning is repeated. Kubernetes keeps events for an hour.
const REPEAT: Duration = Duration::from_secs(1800);
/// The annotation with the hash of the webhooks that the leader last wrote.
const HASH_ANNOTATION: &str = "trow.io/webhooks";

/// Returns the webhooks to register, or none without a policy. `authority` is the CA bundle in PEM.
fn desired_webhooks(
    listed: &[Value],
    policy: Option<PolicyTraits>,
    stops: bool,
    authority: &str,
) -> Vec<Value> {
    let Some(PolicyTraits { denies, .. }) = policy.filter(|_| !stops) else { return Vec::new() };
    let registered = |webhook: &Value| {
        let mut webhook = webhook.clone();
        webhook["clientConfig"]["caBundle"] = BASE64_STANDARD.encode(authority).into();
        if !denies {
            webhook["failurePolicy"] = "Ignore".into();
        }
        webhook
    };
    listed.iter().map(registered).collect()
}

fn hash(webhooks: &[Value]) -> String {
    hex::encode(Sha256::digest(Value::from(webhooks).to_string()))
}

/// Returns whether the object must be written. `written` is its hash annotation, and `is_empty` is set if it
/// currently has no webhooks.
fn needs_update(written: Option<&str>, is_empty: bool, wanted: &[Value]) -> bool {
    match written {
        // Some platforms modify selectors, so the webhooks themselves are not compared.
        Some(written) => written != hash(wanted),
        None => !(is_empty && wanted.is_empty()),
    }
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

/// The last comparison of an object with its desired state.
struct Comparison {
    /// The hash of the desired webhooks.
    desired_hash: String,
    at: Instant,
    /// The time of the last warning that Kubernetes does not call the webhook, or `None` if it does.
    warned: Option<Instant>,
    /// The reason why Kubernetes does not call the webhook.
    obstacle: Option<String>,
}

type Compared = Option<Comparison>;

/// Writes the webhook configurations.
pub struct WebhookConfigurations(pub Kubernetes);

impl WebhookConfigurations {
    /// Reconciles both configurations while this node is the leader. Never returns.
    pub async fn run(self, metadata: Metadata, sources: WebhookSources, enforcement: Sender<Enforcement>) {
        let (mut seen, mut policy, mut trouble) =
            ((None, None), PolicyTraitsCache::default(), FailureLog::default());
        loop {
            if !metadata.is_leader() {
                seen = (None, None);
                enforcement.send_replace(Enforcement::Pending);
                // Stopping Trow is the operator's way out of a lost quorum, when there is no leader to do this.
                if !metadata.leadership().quorum && self.is_shutting_down().await {
                    trouble.record("clear the webhook configurations", &self.empty().await);
                }
            } else if sources.is_open.load(Ordering::Relaxed) {
                let view = metadata.local();
                let kept = self.register_webhooks(&view, &sources, &mut policy, &mut seen).await;
                if let Ok(Some(revision)) = view.policy_revision() {
                    let now = match &kept {
                        Ok(None) => Enforcement::Registered(revision),
                        // A failed check leaves the registration as it is.
                        Err(_) if *enforcement.borrow() == Enforcement::Registered(revision) => {
                            Enforcement::Registered(revision)
                        }
                        Ok(Some(why)) | Err(why) => Enforcement::Missing(revision, why.clone()),
                    };
                    enforcement.send_if_modified(|known| std::mem::replace(known, now.clone()) != now);
                }
                trouble.record("register the webhooks", &kept);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns why Kubernetes does not call the webhook, if it does not.
    async fn register_webhooks(
        &self,
        view: &View,
        sources: &WebhookSources,
        policy: &mut PolicyTraitsCache,
        seen: &mut (Compared, Compared),
    ) -> Result<Option<String>, String> {
        let listed = Webhooks::read(&sources.file)?;
        let policy = policy.traits(view).await?;
        let stops = self.is_shutting_down().await;
        let is_empty = stops || policy.is_none();
        let authority = if is_empty { String::new() } else { (sources.ca_bundle)(view)? };
        let wanted = |listed: &[Value]| desired_webhooks(listed, policy, stops, &authority);
        let (validating, mutating) = (wanted(&listed.validating), wanted(&listed.mutating));
        let text = |error: ApiError| error.to_string();
        self.register::<ValidatingWebhookConfiguration>(&validating, &mut seen.0).await.map_err(text)?;
        // Without mutating webhooks there is no such object.
        if !listed.mutating.is_empty() {
            self.register::<MutatingWebhookConfiguration>(&mutating, &mut seen.1).await.map_err(text)?;
        }
        Ok(match validating.is_empty() {
            true if stops => Some("Trow is stopping".to_owned()),
            true => Some("no validating webhook is configured".to_owned()),
            false => seen.0.as_ref().and_then(|compared| compared.obstacle.clone()),
        })
    }

    async fn empty(&self) -> Result<(), ApiError> {
        self.register::<ValidatingWebhookConfiguration>(&[], &mut None).await?;
        self.register::<MutatingWebhookConfiguration>(&[], &mut None).await
    }

    /// Returns whether all Trow nodes are being stopped or deleted, so that the webhook will soon be unreachable.
    async fn is_shutting_down(&self) -> bool {
        let stops = self.0.scale.borrow().is_some_and(|scale| scale.is_stopping());
        stops || self.0.is_namespace_deleted().await
    }

    /// Writes the webhooks to the configuration of kind `K`, unless it is up to date.
    async fn register<K>(&self, wanted: &[Value], seen: &mut Compared) -> Result<(), ApiError>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Serialize,
    {
        let now = hash(wanted);
        if seen.as_ref().is_some_and(|last| last.desired_hash == now && last.at.elapsed() < RESYNC_INTERVAL) {
            return Ok(());
        }
        let obstacle = self.write::<K>(wanted, &now).await?.filter(|_| !wanted.is_empty());
        let mut warned =
            seen.take().and_then(|last| last.warned).filter(|at| obstacle.is_some() && at.elapsed() < REPEAT);
        if let (Some(obstacle), None) = (&obstacle, warned) {
            let note = format!("a policy is set, but Kubernetes does not call the webhook: {obstacle}");
            events::emit_warning(&self.0, "WebhookMissing", &note).await;
            warned = Some(Instant::now());
        }
        *seen = Some(Comparison { desired_hash: now, at: Instant::now(), warned, obstacle });
        Ok(())
    }

    /// Updates the object if needed. If it was deleted or emptied externally, returns a message with the remedy.
    async fn write<K>(&self, wanted: &[Value], now: &str) -> Result<Option<String>, ApiError>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Serialize,
    {
        let (api, name) = (&self.0.api, self.0.names.cluster_scoped());
        let objects: Api<K> = api.cluster_scoped();
        let shown = format!("{} {name}", K::kind(&()).to_lowercase());
        let object = match api.request(objects.get(&name)).await {
            // An uninstall deletes the object before the Pods. Nodes never recreate it.
            Err(error) if error.is_not_found() => {
                return Ok(Some(format!("{shown} was deleted; run `helm upgrade` to recreate it")));
            }
            found => found?,
        };
        let written = object.meta().annotations.as_ref().and_then(|all| all.get(HASH_ANNOTATION));
        let there = serde_json::to_value(&object).unwrap_or_default();
        let is_empty = there["webhooks"].as_array().is_none_or(Vec::is_empty);
        if needs_update(written.map(String::as_str), is_empty, wanted) {
            let fields =
                json!({ "metadata": { "annotations": { HASH_ANNOTATION: now } }, "webhooks": wanted });
            api.merge(&objects, &name, &fields).await?;
            tracing::info!(object = name, webhooks = wanted.len(), "registered admission webhooks");
            if !wanted.is_empty() {
                sleep(PROPAGATION).await;
            }
            return Ok(None);
        }
        Ok(is_empty.then(|| {
            format!("{shown} was emptied; run `kubectl annotate {shown} {HASH_ANNOTATION}-` to register the webhooks again")
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DENIES: Option<PolicyTraits> = Some(PolicyTraits { denies: true, uses_labels: false });
    const OBSERVES: Option<PolicyTraits> = Some(PolicyTraits { denies: false, uses_labels: false });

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
    fn what_a_platform_adds_stays_and_what_we_want_otherwise_is_written() {
        let (ours, other) = (listed(), desired_webhooks(&listed(), OBSERVES, false, "PEM"));
        assert!(!needs_update(Some(&hash(&ours)), false, &ours));
        assert!(!needs_update(Some(&hash(&ours)), true, &ours), "somebody emptied it on purpose");
        assert!(needs_update(Some(&hash(&ours)), false, &other));
        assert!(needs_update(Some(&hash(&ours)), false, &[]));
        assert!(needs_update(None, true, &ours), "as the chart makes it");
        assert!(!needs_update(None, true, &[]));
        assert!(needs_update(None, false, &[]), "filled in by an earlier way");
    }
}
