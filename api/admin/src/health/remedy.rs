//! Advice for starting, adding and replacing nodes. The commands differ on Kubernetes.

use crate::pod_name::ordinal;
use crate::text::join_names;
use crate::types::status::{ClusterStatus, MemberCondition, MemberStatus, StatefulSetInfo};

/// Advice for the environment in which the cluster runs.
#[derive(Clone, Copy)]
pub(super) struct Remedies<'s>(Option<&'s StatefulSetInfo>);

impl<'s> Remedies<'s> {
    pub(super) fn of(status: &'s ClusterStatus) -> Remedies<'s> {
        Remedies(status.stateful_set.as_ref())
    }

    /// Returns whether nodes are started manually rather than by a StatefulSet.
    pub(super) fn is_manual(self) -> bool {
        self.0.is_none()
    }

    /// Returns what a node's storage is called.
    pub(super) fn disk(self) -> &'static str {
        if self.is_manual() { "disk" } else { "volume" }
    }

    /// Returns whether a member has stopped during its drain, or was removed by a scale-down before it could leave.
    pub(super) fn has_departed(self, member: &MemberStatus) -> bool {
        let is_scaled_down = self.0.is_some_and(|set| required_replicas(set, &[&member.name]).is_some());
        member.is_down() && (member.state == MemberCondition::Draining || is_scaled_down)
    }

    /// Returns advice for a node that is waiting for peers to bootstrap a cluster.
    pub(super) fn bootstrap(self) -> String {
        match self.0 {
            None => "start the other nodes, which are listed in this node's log".to_owned(),
            Some(set) => {
                let pods = format!("kubectl -n {} get pods", set.namespace);
                format!("see this Pod's log, and check why the other Pods are not running: `{pods}`")
            }
        }
    }

    /// Returns advice for starting unreachable nodes. `names` may be empty.
    pub(super) fn start(self, names: &[&str]) -> String {
        match (self.0, names) {
            (_, []) => "start the voters".to_owned(),
            (None, names) => format!("start {}", join_names(names)),
            (Some(set), names) => match required_replicas(set, names) {
                Some(replicas) => format!(
                    "{} stopped when the StatefulSet was scaled down: `kubectl -n {} scale statefulset/{} --replicas={replicas}`",
                    join_names(names),
                    set.namespace,
                    set.name
                ),
                None => describe(set, names),
            },
        }
    }

    /// Returns advice for an unreachable node in a cluster that still has a quorum.
    pub(super) fn restart(self, name: &str) -> String {
        match self.0 {
            None => format!("restart {name}"),
            Some(set) => describe(set, &[name]),
        }
    }

    /// Returns advice for a node that may be permanently lost.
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

    /// Returns advice for a cluster that is `lacks` nodes short of `wanted`.
    pub(super) fn add(self, lacks: u64, wanted: u64) -> String {
        match self.0 {
            None => format!(
                "start {lacks} more with a copy of the cluster directory and `--join HOST:PORT`, see \
                 docs/operations/add-and-remove-nodes.md"
            ),
            Some(set) if set.replicas.is_some_and(|replicas| u64::from(replicas) >= wanted) => {
                format!("check why the other Pods have not joined: `kubectl -n {} get pods`", set.namespace)
            }
            Some(StatefulSetInfo { namespace, name, .. }) => format!(
                "run `kubectl -n {namespace} scale statefulset/{name} --replicas={wanted}`, and update `replicas` \
                 in the chart's values"
            ),
        }
    }

    /// Returns advice for a disk that is nearly full.
    pub(super) fn free_space(self, name: &str) -> String {
        match self.0 {
            None => format!("free disk space on {name} or add a node"),
            Some(_) => format!("expand the volume of {name} (see docs/kubernetes/volumes.md) or add a node"),
        }
    }
}

fn describe(set: &StatefulSetInfo, names: &[&str]) -> String {
    let (who, pods) = (join_names(names), names.join(" "));
    let (are_not, space) = (if names.len() == 1 { "is not" } else { "are not" }, &set.namespace);
    format!("check why {who} {are_not} running: `kubectl -n {space} describe pod {pods}`")
}

/// Returns the replica count needed to run these Pods, or `None` if the StatefulSet already includes them.
fn required_replicas(set: &StatefulSetInfo, names: &[&str]) -> Option<u32> {
    let last = names.iter().filter_map(|name| ordinal(&set.name, name)).max()?;
    let needed = u32::try_from(last).ok()?.checked_add(1)?;
    (needed > set.replicas?).then_some(needed)
}
