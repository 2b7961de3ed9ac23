//! The policy as an object: while there is an `ImagePolicy` with the name of the StatefulSet, the cluster decides by its `spec`.
//!
//! The leader proposes it and answers in `status`. Always holds: an object that says what the cluster decides by already makes
//! no new revision, and a policy stays in force when its object is deleted, because a definition of a kind that vanishes by
//! mistake takes all objects along.

mod object;
mod status;

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::watch::Receiver;
use tokio::time::{sleep, timeout};
use trow_api_admission::Explainer;
use trow_api_policy::image_policy::{Invalid, Policy};
use trow_raft_consensus::Metadata;

use super::trouble::Trouble;
use super::{Enforcement, Kubernetes, leads};
use crate::server::admin::error::AdminError;
use crate::server::admin::policy::{Origin, change, check_level};
use object::ImagePolicy;
use status::Outcome;

/// How long the object is watched before it is read anew. A policy that was set in another way meanwhile is replaced then.
const WATCH: Duration = Duration::from_secs(30);
/// The pause before the next attempt.
const RETRY: Duration = Duration::from_secs(1);
/// How long somebody who sets a policy waits until it is known whether there is an object.
const ASK: Duration = Duration::from_secs(2);

/// How long the status waits for the webhook's registration before it says that it is pending.
const REGISTER: Duration = Duration::from_secs(10);

/// On what an outcome depends: the object's id and generation, the revision in force and the feature level.
type Inputs = (Option<String>, i64, Option<u64>, u32);

/// Follows the `ImagePolicy`.
pub struct PolicyObject(pub Kubernetes);

impl PolicyObject {
    /// Takes the policy from its object while this node leads. Never returns.
    pub async fn keep(
        self,
        metadata: Metadata,
        explainer: Explainer,
        mut enforcement: Receiver<Enforcement>,
    ) {
        let (mut seen, mut trouble) = (None, Trouble::default());
        loop {
            if leads(&metadata) {
                let followed = self.follow_policy(&metadata, &explainer, &mut enforcement, &mut seen).await;
                trouble.note("sync the ImagePolicy", &followed);
            } else {
                seen = None;
            }
            sleep(RETRY).await;
        }
    }

    async fn follow_policy(
        &self,
        metadata: &Metadata,
        explainer: &Explainer,
        enforcement: &mut Receiver<Enforcement>,
        seen: &mut Option<Inputs>,
    ) -> Result<(), String> {
        let objects = match self.0.api.watch::<ImagePolicy>(&self.0.names.set, WATCH).await {
            // The kind is not defined, so nobody can have made an object of it.
            Err(error) if error.is_absent() => {
                sleep(WATCH).await;
                return Ok(());
            }
            objects => objects.map_err(|error| error.to_string())?,
        };
        let mut objects = pin!(objects);
        loop {
            let object = tokio::select! {
                object = objects.next() => object,
                Ok(()) = enforcement.changed() => {
                    *seen = None;
                    None
                }
            };
            let Some(object) = object else { break };
            let object = object.map_err(|error| error.to_string())?;
            if !leads(metadata) {
                break;
            }
            if let Some(object) = object.filter(ImagePolicy::stays) {
                self.take(&object, metadata, explainer, enforcement, seen).await?;
            }
        }
        Ok(())
    }

    /// Makes the object the cluster's policy, and writes into it what came of that.
    async fn take(
        &self,
        object: &ImagePolicy,
        metadata: &Metadata,
        explainer: &Explainer,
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
        let outcome = self.propose(object, metadata, explainer).await?;
        let mut enforced = None;
        if let Outcome::Accepted { revision, .. } = outcome {
            let _ = timeout(REGISTER, enforcement.wait_for(|now| now.of(revision).is_some())).await;
            enforced = enforcement.borrow_and_update().of(revision);
        }
        // The next leader may have written the status by now.
        if !leads(metadata) {
            return Ok(());
        }
        let enforced = enforced.unwrap_or_else(|| Err("the webhook is not registered yet".to_owned()));
        if let Outcome::Refused { why, .. } = &outcome {
            let shown = self.0.names.shown_policy();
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
        explainer: &Explainer,
    ) -> Result<Outcome, String> {
        let (view, spec) = (metadata.local(), object.spec.clone());
        let current = view.policy().map_err(|error| error.to_string())?;
        let stays = current.as_ref().map(|row| row.revision);
        // A large policy takes long.
        let read = tokio::task::spawn_blocking(move || {
            let text = object::document(&spec)?;
            let same = current.filter(|row| object::says(&row.document, &spec)).map(|row| row.revision);
            Ok::<_, String>((Policy::parse(&text), text, same))
        });
        let (policy, text, same) = read.await.map_err(|error| error.to_string())??;
        let policy = match policy {
            Ok(policy) => policy,
            Err(mistakes) => {
                return Ok(Outcome::Refused { why: mistakes.iter().map(in_spec).collect(), stays });
            }
        };
        if let Some(revision) = same {
            let warnings = explainer.warnings(&policy).map_err(|error| error.to_string())?;
            return Ok(Outcome::Accepted { revision, warnings });
        }
        if let Err(early) = check_level(metadata, &policy) {
            return Ok(Outcome::Refused { why: vec![early.to_string()], stays });
        }
        // Only over the policy that was read: a leader that was suspended meanwhile must not bring back an older one.
        let base = Some(stays.unwrap_or_default());
        match change(metadata, explainer, &self.0.names.shown_policy(), base, text, &policy).await {
            Ok((applied, warnings)) => Ok(Outcome::Accepted { revision: applied.index, warnings }),
            Err(error @ (AdminError::Unavailable(_) | AdminError::State(_) | AdminError::Conflict(_))) => {
                Err(error.to_string())
            }
            Err(refused) => Ok(Outcome::Refused { why: vec![refused.to_string()], stays }),
        }
    }

    /// Whether the policy comes from an object, so that nobody sets it in another way.
    pub async fn origin(&self) -> Origin {
        let names = &self.0.names;
        let object = names.shown_policy();
        let edit = format!("kubectl -n {} edit imagepolicy {}", names.namespace, names.set);
        match timeout(ASK, self.0.api.get::<ImagePolicy>(&names.set)).await {
            Ok(Ok(found)) if found.stays() => Origin::Object { object, edit },
            Ok(Ok(_)) => Origin::Commands,
            Ok(Err(error)) if error.is_absent() => Origin::Commands,
            Ok(Err(error)) => Origin::Unknown { object, edit, why: error.to_string() },
            Err(_) => Origin::Unknown { object, edit, why: "the Kubernetes API is unreachable".to_owned() },
        }
    }
}

impl ImagePolicy {
    /// Whether it is not being deleted.
    fn stays(&self) -> bool {
        self.metadata.deletion_timestamp.is_none()
    }
}

/// A mistake with its field in the object. Line and column are those of a text that nobody wrote.
fn in_spec(mistake: &Invalid) -> String {
    let dot = if mistake.field.is_empty() { "" } else { "." };
    format!("spec{dot}{}: {}", mistake.field, mistake.why)
}
