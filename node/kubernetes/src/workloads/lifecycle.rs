//! Distinguishes the workloads that may start containers from finished ones and rollback targets.

use std::collections::HashMap;

use kube::api::DynamicObject;

use super::images::items;

/// The annotation that numbers the ReplicaSets of a Deployment, and those of an Argo Rollout.
const REVISION: &str = "deployment.kubernetes.io/revision";
const ROLLOUT_REVISION: &str = "rollout.argoproj.io/revision";

/// The state of a workload.
pub(super) struct Lifecycle {
    is_finished: bool,
    replicas: Option<u64>,
    /// The UID of the object whose template this is a revision of, and the revision's number.
    revision: Option<(String, u64)>,
}

impl Lifecycle {
    pub(super) fn of(object: &DynamicObject) -> Lifecycle {
        let (data, metadata) = (&object.data, &object.metadata);
        let has_ended = |it: &serde_json::Value| {
            it["status"] == "True" && (it["type"] == "Complete" || it["type"] == "Failed")
        };
        let is_finished = matches!(data["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
            || items(&data["status"]["conditions"]).any(has_ended);
        let annotated = || {
            let all = metadata.annotations.as_ref().filter(|_| data["spec"]["template"].is_object())?;
            all.get(REVISION).or(all.get(ROLLOUT_REVISION))?.parse().ok()
        };
        let owner = metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
        let revision = owner.map(|owner| owner.uid.clone()).zip(data["revision"].as_u64().or_else(annotated));
        Lifecycle { is_finished, replicas: data["spec"]["replicas"].as_u64(), revision }
    }

    /// Returns whether the workload runs or may run. `newest` is the result of [`newest_revisions`].
    pub(super) fn may_start(&self, newest: &HashMap<&str, u64>) -> bool {
        let is_current =
            self.revision.as_ref().is_none_or(|(owner, number)| newest.get(&**owner) == Some(number));
        !self.is_finished && (self.replicas > Some(0) || is_current)
    }

    pub(super) fn has_no_replicas(&self) -> bool {
        self.replicas == Some(0)
    }

    /// Like [`Lifecycle::may_start`], but excludes a ReplicaSet without replicas that is no owner's current revision.
    pub(super) fn will_start(&self, newest: &HashMap<&str, u64>) -> bool {
        self.may_start(newest) && (!self.has_no_replicas() || self.revision.is_some())
    }
}

/// Returns the highest revision of each owner.
pub(super) fn newest_revisions<'l>(all: impl Iterator<Item = &'l Lifecycle>) -> HashMap<&'l str, u64> {
    let mut newest = HashMap::new();
    for (owner, number) in all.filter_map(|it| it.revision.as_ref()) {
        newest.entry(&**owner).and_modify(|known: &mut u64| *known = *number.max(known)).or_insert(*number);
    }
    newest
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_finished_workloads_and_idle_earlier_revisions_never_start() {
        let owned = |uid: &str| json!([{ "apiVersion": "apps/v1", "kind": "X", "name": "x", "uid": uid, "controller": true }]);
        let set = |revision: &str, replicas: u64| {
            let metadata =
                json!({ "ownerReferences": owned("deployment"), "annotations": { REVISION: revision } });
            json!({ "metadata": metadata, "spec": { "replicas": replicas, "template": {} } })
        };
        let revision =
            |number: u64| json!({ "metadata": { "ownerReferences": owned("daemons") }, "revision": number });
        let with_status =
            |status: Value| json!({ "metadata": { "ownerReferences": owned("set") }, "status": status });
        let cases = [
            (set("8", 0), false),
            (set("9", 1), true),
            // Scaled to zero.
            (set("10", 0), true),
            (revision(1), false),
            (revision(2), true),
            (with_status(json!({ "phase": "Pending" })), true),
            (with_status(json!({ "phase": "Succeeded" })), false),
            (with_status(json!({ "conditions": [{ "type": "Complete", "status": "True" }] })), false),
            (with_status(json!({ "conditions": [{ "type": "Suspended", "status": "True" }] })), true),
        ];
        let all: Vec<_> =
            cases.iter().map(|(it, _)| Lifecycle::of(&serde_json::from_value(it.clone()).unwrap())).collect();
        let newest = newest_revisions(all.iter());
        for (lifecycle, (object, expected)) in all.iter().zip(&cases) {
            assert_eq!(lifecycle.may_start(&newest), *expected, "{object}");
        }
    }
}
