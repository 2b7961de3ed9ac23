//! How nodes are started, added and replaced. In Kubernetes they are Pods, and other commands do it.

use crate::pod_name::ordinal;
use crate::text::listed;
use crate::types::status::{StatefulSetDocument, StatusDocument};

/// What is advised where the cluster runs.
#[derive(Clone, Copy)]
pub(super) struct Remedies<'s>(Option<&'s StatefulSetDocument>);

impl<'s> Remedies<'s> {
    pub(super) fn of(status: &'s StatusDocument) -> Remedies<'s> {
        Remedies(status.stateful_set.as_ref())
    }

    /// Whether people start nodes themselves.
    pub(super) fn is_by_hand(self) -> bool {
        self.0.is_none()
    }

    /// For a node that waits for others to begin a cluster with.
    pub(super) fn begin(self) -> String {
        match self.0 {
            None => "start the other nodes, which are listed in this node's log".to_owned(),
            Some(set) => {
                let pods = format!("kubectl -n {} get pods", set.namespace);
                format!("see this Pod's log, and check why the other Pods are not running: `{pods}`")
            }
        }
    }

    /// For silent nodes, of which there may be none by name.
    pub(super) fn start(self, names: &[&str]) -> String {
        match (self.0, names) {
            (_, []) => "start the voters".to_owned(),
            (None, names) => format!("start {}", listed(names)),
            (Some(set), names) => match scaled_to(set, names) {
                Some(replicas) => format!(
                    "{} stopped when the StatefulSet was scaled down: `kubectl -n {} scale statefulset/{} --replicas={replicas}`",
                    listed(names),
                    set.namespace,
                    set.name
                ),
                None => describe(set, names),
            },
        }
    }

    /// For a silent node of a cluster that goes on without it.
    pub(super) fn start_again(self, name: &str) -> String {
        match self.0 {
            None => format!("restart {name}"),
            Some(set) => describe(set, &[name]),
        }
    }

    /// For a node that was silent for so long that it may never come back.
    pub(super) fn replace(self, name: &str) -> String {
        match self.0 {
            Some(set) if ordinal(&set.name, name).is_some() => {
                let kubectl = format!("kubectl -n {} delete", set.namespace);
                format!(
                    "if the volume of {name} is permanently lost, replace the node: `{kubectl} pvc data-{name} \
                     --wait=false && {kubectl} pod {name}`"
                )
            }
            _ => format!("if {name} is permanently lost: `trow cluster remove {name}`"),
        }
    }

    /// For a cluster that lacks so many nodes of those `wanted`.
    pub(super) fn add(self, lacks: u64, wanted: u64) -> String {
        match self.0 {
            None => format!(
                "start {lacks} more with a copy of the cluster directory and `--join HOST:PORT`, see \
                 docs/operations/add-and-remove-nodes.md"
            ),
            Some(set) if set.replicas.is_some_and(|replicas| u64::from(replicas) >= wanted) => {
                format!("check why the other Pods have not joined: `kubectl -n {} get pods`", set.namespace)
            }
            Some(StatefulSetDocument { namespace, name, .. }) => format!(
                "run `kubectl -n {namespace} scale statefulset/{name} --replicas={wanted}`, and update `replicas` \
                 in the chart's values"
            ),
        }
    }

    /// For a disk that is nearly full.
    pub(super) fn make_room(self, name: &str) -> String {
        match self.0 {
            None => format!("free disk space on {name} or add a node"),
            Some(_) => format!("expand the volume of {name} (see docs/kubernetes/volumes.md) or add a node"),
        }
    }
}

fn describe(set: &StatefulSetDocument, names: &[&str]) -> String {
    let (who, pods) = (listed(names), names.join(" "));
    let (are_not, space) = (if names.len() == 1 { "is not" } else { "are not" }, &set.namespace);
    format!("check why {who} {are_not} running: `kubectl -n {space} describe pod {pods}`")
}

/// To how many Pods the StatefulSet must be scaled for these to run; none if it asks for them already.
fn scaled_to(set: &StatefulSetDocument, names: &[&str]) -> Option<u32> {
    let last = names.iter().filter_map(|name| ordinal(&set.name, name)).max()?;
    let needed = u32::try_from(last).ok()?.checked_add(1)?;
    (needed > set.replicas?).then_some(needed)
}
