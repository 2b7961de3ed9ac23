//! Keeps the entries of one webhook configuration as Trow wants them.
//!
//! An annotation has the hash of the entries that Trow last wrote. It tells an object that a tool has replaced, which
//! lacks it, from one that an operator has emptied in an emergency.

use std::fmt::Debug;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use kube::{Api, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::{ApiError, Kubernetes, events};

/// How often a warning is repeated. Kubernetes keeps events for an hour.
const REPEAT: Duration = Duration::from_secs(1800);
const HASH_ANNOTATION: &str = "trow.io/webhooks";

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Checked {
    /// The object has the wanted entries.
    Current,
    /// They have just been written, so API servers may not know them yet.
    Written,
    /// Kubernetes does not call the wanted webhooks. The message has the remedy.
    Missing(String),
}

/// How an object differs from what is wanted.
#[derive(Debug, PartialEq, Eq)]
enum Difference {
    None,
    /// It has what Trow wrote, but Trow now wants something else.
    Outdated,
    /// It does not have what Trow wrote, if Trow wrote anything.
    Replaced,
    /// An operator has emptied it. That lasts until the annotation is removed, whatever else changes.
    SwitchedOff,
}

fn hash(webhooks: &[Value]) -> String {
    hex::encode(Sha256::digest(Value::from(webhooks).to_string()))
}

/// Compares an object's annotation and entries. Some platforms modify selectors, so only the entries' names count.
fn compare(written: Option<&str>, there: &[Value], wanted: &[Value]) -> Difference {
    let has_names = there.iter().map(|it| &it["name"]).eq(wanted.iter().map(|it| &it["name"]));
    match written {
        Some(written) if there.is_empty() && written != hash(&[]) => Difference::SwitchedOff,
        Some(written) if written != hash(wanted) => Difference::Outdated,
        Some(_) if has_names => Difference::None,
        None if there.is_empty() && wanted.is_empty() => Difference::None,
        _ => Difference::Replaced,
    }
}

/// The configuration of kind `K`.
pub(super) struct Configuration<K> {
    /// Whether the object had its entries at the last check.
    was_registered: bool,
    /// The time of the last warning that Kubernetes does not call the webhook.
    warned: Option<Instant>,
    kind: PhantomData<fn() -> K>,
}

impl<K> Default for Configuration<K> {
    fn default() -> Self {
        Configuration { was_registered: false, warned: None, kind: PhantomData }
    }
}

impl<K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Serialize> Configuration<K> {
    /// Writes the entries if needed, and emits an event if Kubernetes does not or did not call them.
    pub(super) async fn reconcile(
        &mut self,
        kubernetes: &Kubernetes,
        wanted: &[Value],
    ) -> Result<Checked, ApiError> {
        let checked = match self.update(kubernetes, wanted).await? {
            Checked::Missing(_) if wanted.is_empty() => Checked::Current,
            checked => checked,
        };
        let Checked::Missing(why) = &checked else {
            (self.was_registered, self.warned) = (!wanted.is_empty(), None);
            return Ok(checked);
        };
        self.was_registered = false;
        if self.warned.is_none_or(|at| at.elapsed() >= REPEAT) {
            let note = format!("a policy is set, but Kubernetes does not call the webhook: {why}");
            events::emit_warning(kubernetes, "WebhookMissing", &note).await;
            self.warned = Some(Instant::now());
        }
        Ok(checked)
    }

    async fn update(&self, kubernetes: &Kubernetes, wanted: &[Value]) -> Result<Checked, ApiError> {
        let (api, name) = (&kubernetes.api, kubernetes.names.cluster_scoped());
        let objects: Api<K> = api.cluster_scoped();
        let shown = format!("{} {name}", K::kind(&()).to_lowercase());
        let object = match api.request(objects.get(&name)).await {
            // An uninstall deletes the object before the Pods. Nodes never recreate it.
            Err(error) if error.is_not_found() => {
                return Ok(Checked::Missing(format!(
                    "{shown} was deleted; run `helm upgrade` to recreate it"
                )));
            }
            found => found?,
        };
        let written = object.meta().annotations.as_ref().and_then(|all| all.get(HASH_ANNOTATION));
        let there = serde_json::to_value(&object).unwrap_or_default();
        let there = there["webhooks"].as_array().map_or(&[][..], Vec::as_slice);
        let difference = compare(written.map(String::as_str), there, wanted);
        match difference {
            Difference::None => return Ok(Checked::Current),
            Difference::SwitchedOff => {
                return Ok(Checked::Missing(format!(
                    "{shown} was emptied; run `kubectl annotate {shown} {HASH_ANNOTATION}-` to register the webhooks again"
                )));
            }
            Difference::Outdated | Difference::Replaced => {}
        }
        let fields =
            json!({ "metadata": { "annotations": { HASH_ANNOTATION: hash(wanted) } }, "webhooks": wanted });
        api.merge(&objects, &name, &fields).await?;
        tracing::info!(object = name, webhooks = wanted.len(), "registered admission webhooks");
        if difference == Difference::Replaced && self.was_registered && !wanted.is_empty() {
            let note = format!(
                "{shown} was replaced, and has been registered again; Pods that were created in between may not have been \
                 checked: upgrade without replacing objects"
            );
            events::emit_warning(kubernetes, "WebhookReplaced", &note).await;
        }
        Ok(Checked::Written)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_object_is_written_again_and_an_emptied_one_stays_off() {
        let ours = [json!({ "name": "pods", "failurePolicy": "Fail" }), json!({ "name": "templates" })];
        let modified = [json!({ "name": "pods", "namespaceSelector": {} }), json!({ "name": "templates" })];
        let (other, none) = (&ours[..1], &[][..]);
        let (written, cleared) = (Some(hash(&ours)), Some(hash(none)));
        for (annotation, there, wanted, expected) in [
            (&written, &modified[..], &ours[..], Difference::None),
            (&written, &ours, other, Difference::Outdated),
            (&written, &ours, none, Difference::Outdated),
            (&written, &ours[1..], &ours, Difference::Replaced),
            (&written, none, &ours, Difference::SwitchedOff),
            (&written, none, other, Difference::SwitchedOff),
            (&written, none, none, Difference::SwitchedOff),
            (&cleared, none, none, Difference::None),
            (&cleared, none, &ours, Difference::Outdated),
            (&None, none, &ours, Difference::Replaced),
            (&None, none, none, Difference::None),
            (&None, &ours, none, Difference::Replaced),
        ] {
            assert_eq!(compare(annotation.as_deref(), there, wanted), expected, "{there:?} {wanted:?}");
        }
    }
}
