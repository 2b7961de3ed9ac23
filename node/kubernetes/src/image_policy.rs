//! Syncs the image policy from the `spec` of the `ImagePolicy` named after the StatefulSet, while it exists.
//!
//! The leader proposes the policy and reports the result in `status`.
//!
//! - **Invariant:** an object that matches the current policy creates no new revision.
//! - **Invariant:** a policy remains in effect when its object is deleted, because accidentally deleting a
//!   CustomResourceDefinition deletes all its objects.

mod object;
mod status;

use std::pin::pin;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use kube::Api;
use kube::runtime::watcher;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::watch::Receiver;
use tokio::time::{sleep, timeout};
use trow_api_policy::image_policy::{Invalid, Policy};
use trow_raft_consensus::Metadata;

use super::failure_log::FailureLog;
use super::watcher::WatchUpdate;
use super::{Enforcement, Kubernetes};
use object::ImagePolicy;
use status::Outcome;

/// The duration of a watch, after which the object is reread and overrides any policy set by other means.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before a retry.
const RETRY: Duration = Duration::from_secs(1);
/// The time that a policy update waits to learn whether the object exists.
const ORIGIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the status waits for the webhook's registration before it says that it is pending.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The inputs of a reconciliation: the object's UID and generation, the current revision and the feature level.
type Inputs = (Option<String>, i64, Option<u64>, u32);

/// The controller for the `ImagePolicy` object.
pub struct PolicyController(pub Kubernetes);

impl PolicyController {
    /// Syncs the policy from its object while this node is the leader. Never returns.
    pub async fn run(self, metadata: Metadata, store: impl PolicyStore) {
        let mut enforcement = self.0.enforcement.subscribe();
        let (mut seen, mut trouble) = (None, FailureLog::default());
        loop {
            if metadata.is_leader() {
                let followed = self.follow_policy(&metadata, &store, &mut enforcement, &mut seen).await;
                trouble.record("sync the ImagePolicy", &followed);
            } else {
                seen = None;
            }
            sleep(RETRY).await;
        }
    }

    async fn follow_policy(
        &self,
        metadata: &Metadata,
        store: &impl PolicyStore,
        enforcement: &mut Receiver<Enforcement>,
        seen: &mut Option<Inputs>,
    ) -> Result<(), String> {
        let names = &self.0.names;
        let config = watcher::Config::default().fields(&format!("metadata.name={}", names.set));
        let updates = self.0.watch(|client| Api::<ImagePolicy>::namespaced(client, &names.namespace), config);
        // Listing again also corrects a policy that was changed in another way.
        let mut objects = pin!(updates.take_until(sleep(WATCH_TIMEOUT)));
        loop {
            let object = tokio::select! {
                object = objects.next() => object,
                Ok(()) = enforcement.changed() => {
                    *seen = None;
                    None
                }
            };
            let Some(object) = object else { break };
            let object = match object {
                Ok(WatchUpdate::Applied(object)) => Some(object),
                Ok(WatchUpdate::Deleted(_) | WatchUpdate::SyncedUntil(_)) => None,
                // The CRD is not installed, so no such object can exist.
                Err(error) if error.is_not_found() => {
                    sleep(WATCH_TIMEOUT).await;
                    break;
                }
                Ok(WatchUpdate::Interrupted(error)) | Err(error) => return Err(error.to_string()),
            };
            if !metadata.is_leader() {
                break;
            }
            if let Some(object) = object.filter(ImagePolicy::is_live) {
                self.reconcile(&object, metadata, store, enforcement, seen).await?;
            }
        }
        Ok(())
    }

    /// Sets the cluster's policy from the object, and writes the outcome to its status.
    async fn reconcile(
        &self,
        object: &ImagePolicy,
        metadata: &Metadata,
        store: &impl PolicyStore,
        enforcement: &mut Receiver<Enforcement>,
        seen: &mut Option<Inputs>,
    ) -> Result<(), String> {
        let generation = object.metadata.generation.unwrap_or_default();
        let now = || {
            let view = metadata.local();
            let known = view.policy_revision().and_then(|revision| Ok((revision, view.level()?)));
            let (revision, level) = known.map_err(|error| error.to_string())?;
            Ok::<Inputs, String>((object.metadata.uid.clone(), generation, revision, level))
        };
        if seen.as_ref() == Some(&now()?) {
            return Ok(());
        }
        let outcome = self.propose(object, metadata, store).await?;
        let mut enforced = None;
        if let Outcome::Accepted { revision, .. } = outcome {
            let _ = timeout(
                REGISTRATION_TIMEOUT,
                enforcement.wait_for(|now| now.for_revision(revision).is_some()),
            )
            .await;
            enforced = enforcement.borrow_and_update().for_revision(revision);
        }
        // The next leader may have written the status by now.
        if !metadata.is_leader() {
            return Ok(());
        }
        let enforced = enforced.unwrap_or_else(|| Err("the webhook is not registered yet".to_owned()));
        if let Outcome::Rejected { why, .. } = &outcome {
            let shown = self.0.names.display_policy();
            tracing::warn!(object = shown, ?why, "ImagePolicy is invalid, keeping the current policy");
        }
        let time = OffsetDateTime::now_utc().replace_nanosecond(0).map_err(|error| error.to_string())?;
        let time = time.format(&Rfc3339).map_err(|error| error.to_string())?;
        let status = status::status(&outcome, enforced, generation, &object.status, &time);
        if status::differs(&object.status, &status) {
            let answered = self.0.api.merge_status::<ImagePolicy>(&self.0.names.set, &status).await;
            answered.map_err(|error| error.to_string())?;
        }
        *seen = Some(now()?);
        Ok(())
    }

    async fn propose(
        &self,
        object: &ImagePolicy,
        metadata: &Metadata,
        store: &impl PolicyStore,
    ) -> Result<Outcome, String> {
        let (view, spec) = (metadata.local(), object.spec.clone());
        let current = view.policy().map_err(|error| error.to_string())?;
        let stays = current.as_ref().map(|row| row.revision);
        // Parsing a large policy is slow.
        let read = tokio::task::spawn_blocking(move || {
            let text = object::to_yaml(&spec)?;
            let same =
                current.filter(|row| object::matches_spec(&row.document, &spec)).map(|row| row.revision);
            let check = |policy: Policy| {
                if same.is_some() { Ok(policy) } else { policy.check_new().map(|()| policy) }
            };
            Ok::<_, String>((Policy::parse(&text).and_then(check), text, same))
        });
        let (policy, text, same) = read.await.map_err(|error| error.to_string())??;
        let policy = match policy {
            Ok(policy) => policy,
            Err(mistakes) => {
                return Ok(Outcome::Rejected {
                    why: mistakes.iter().map(format_error).collect(),
                    current: stays,
                });
            }
        };
        if let Some(revision) = same {
            let warnings = store.warnings(&policy)?;
            return Ok(Outcome::Accepted { revision, warnings });
        }
        // Compare and set, so that a leader that was suspended in the meantime cannot restore an older policy.
        let base = Some(stays.unwrap_or_default());
        match store.commit(&self.0.names.display_policy(), base, text, &policy).await {
            Ok((revision, warnings)) => Ok(Outcome::Accepted { revision, warnings }),
            Err(CommitError::Transient(why)) => Err(why),
            Err(CommitError::Rejected(why)) => Ok(Outcome::Rejected { why: vec![why], current: stays }),
        }
    }

    /// Returns whether the policy is managed by an object, in which case it must not be set by other means.
    pub async fn origin(&self) -> Origin {
        let names = &self.0.names;
        let object = names.display_policy();
        let edit = format!("kubectl -n {} edit imagepolicies.trow.io {}", names.namespace, names.set);
        match timeout(ORIGIN_TIMEOUT, self.0.api.get::<ImagePolicy>(&names.set)).await {
            Ok(Ok(found)) if found.is_live() => Origin::Object { object, edit },
            Ok(Ok(_)) => Origin::Commands,
            Ok(Err(error)) if error.is_not_found() => Origin::Commands,
            Ok(Err(error)) => Origin::Unknown { object, edit, why: error.to_string() },
            Err(_) => Origin::Unknown { object, edit, why: "the Kubernetes API is unreachable".to_owned() },
        }
    }
}

impl ImagePolicy {
    /// Returns whether the object is not being deleted.
    fn is_live(&self) -> bool {
        self.metadata.deletion_timestamp.is_none()
    }
}

/// Formats a validation error with its field path. Line and column are omitted, as they refer to generated text.
fn format_error(mistake: &Invalid) -> String {
    let dot = if mistake.field.is_empty() { "" } else { "." };
    format!("spec{dot}{}: {}", mistake.field, mistake.why)
}

/// The source of the image policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The admin API.
    Commands,
    /// A Kubernetes object.
    Object {
        /// The object's name.
        object: String,
        /// The command that edits the object.
        edit: String,
    },
    /// The source cannot currently be determined.
    Unknown {
        /// The name of the object that may exist.
        object: String,
        /// The command that edits the object.
        edit: String,
        /// The reason that the lookup failed.
        why: String,
    },
}

/// Validates and stores the image policy in the same way as the admin API.
#[async_trait]
pub trait PolicyStore: Send + Sync {
    /// Stores `policy`, whose text is `text`, if the current revision is `base`. Returns the new revision and the
    /// warnings.
    async fn commit(
        &self,
        actor: &str,
        base: Option<u64>,
        text: String,
        policy: &Policy,
    ) -> Result<(u64, Vec<String>), CommitError>;

    /// Returns the warnings about `policy`, or why it cannot be checked.
    fn warnings(&self, policy: &Policy) -> Result<Vec<String>, String>;
}

/// Why a policy was not stored.
#[derive(Debug)]
pub enum CommitError {
    /// The cluster does not accept this policy.
    Rejected(String),
    /// A retry may succeed.
    Transient(String),
}
