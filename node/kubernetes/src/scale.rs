//! The StatefulSet's desired scale, and its consequences for each Pod.

use k8s_openapi::api::apps::v1::StatefulSet;

/// The maximum number of bootstrap nodes. The rest join later, so an unschedulable one blocks nothing.
const BOOTSTRAP_NODES_MAX: i32 = 3;

/// The desired Pods of a StatefulSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scale {
    /// The ordinal of the first Pod.
    pub(crate) start: i32,
    /// The desired number of Pods.
    pub(crate) replicas: i32,
    /// Whether the set itself is being deleted.
    pub(crate) is_deleted: bool,
    /// Whether the deletion leaves the Pods running, as `kubectl delete --cascade=orphan` does.
    pub(crate) keeps_pods: bool,
}

impl Scale {
    pub(crate) fn of(set: &StatefulSet) -> Scale {
        let spec = set.spec.as_ref();
        let start = spec.and_then(|spec| spec.ordinals.as_ref()).and_then(|ordinals| ordinals.start);
        Scale {
            start: start.unwrap_or(0),
            // Kubernetes defaults to one replica.
            replicas: spec.and_then(|spec| spec.replicas).unwrap_or(1),
            is_deleted: set.metadata.deletion_timestamp.is_some(),
            keeps_pods: set.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == "orphan"),
        }
    }

    /// Returns a Pod's position among the desired Pods.
    fn position(&self, ordinal: i32) -> Option<i32> {
        let position = ordinal.checked_sub(self.start)?;
        (0..self.replicas).contains(&position).then_some(position)
    }

    /// Returns the number of nodes that this Pod bootstraps with, including itself, or `None` if it only joins.
    pub(crate) fn bootstrap_expect(&self, ordinal: i32) -> Option<usize> {
        let founders = self.replicas.min(BOOTSTRAP_NODES_MAX);
        let founds = !self.is_deleted && self.position(ordinal)? < founders;
        founds.then(|| usize::try_from(founders).ok())?
    }

    /// Returns whether a scale-down has permanently removed the Pod. Deleting the set or scaling it to zero does not
    /// count, because both are ways to stop a cluster temporarily.
    pub(crate) fn is_scaled_down(&self, ordinal: i32) -> bool {
        !self.is_deleted && self.replicas > 0 && self.position(ordinal).is_none()
    }

    /// Returns whether all Pods are being stopped.
    pub(crate) fn is_stopping(&self) -> bool {
        (self.is_deleted && !self.keeps_pods) || self.replicas <= 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scale(start: i32, replicas: i32) -> Scale {
        Scale { start, replicas, is_deleted: false, keeps_pods: false }
    }

    #[test]
    fn a_pod_leaves_only_if_others_stay_and_it_is_not_among_them() {
        assert!(scale(0, 3).is_scaled_down(3));
        assert!(scale(0, 1).is_scaled_down(1));
        assert!(!scale(0, 3).is_scaled_down(2));
        assert!(!scale(0, 0).is_scaled_down(0), "a stop of all");
        assert!(!Scale { is_deleted: true, ..scale(0, 1) }.is_scaled_down(2), "an uninstall");
        assert!(!scale(5, 3).is_scaled_down(7));
        assert!(scale(5, 3).is_scaled_down(8) && scale(5, 3).is_scaled_down(0));
        assert!(!scale(i32::MAX, 1).is_scaled_down(i32::MAX));
    }

    #[test]
    fn the_first_three_found_and_the_others_join() {
        let founders =
            |replicas| (0..5).map(|ordinal| scale(0, replicas).bootstrap_expect(ordinal)).collect::<Vec<_>>();
        assert_eq!(founders(1), [Some(1), None, None, None, None]);
        assert_eq!(founders(2), [Some(2), Some(2), None, None, None]);
        assert_eq!(founders(5), [Some(3), Some(3), Some(3), None, None]);
        assert_eq!(founders(0), [None; 5]);
        assert_eq!(
            (
                scale(2, 4).bootstrap_expect(1),
                scale(2, 4).bootstrap_expect(4),
                scale(2, 4).bootstrap_expect(5)
            ),
            (None, Some(3), None)
        );
        assert_eq!(Scale { is_deleted: true, ..scale(0, 3) }.bootstrap_expect(0), None);
    }

    #[test]
    fn a_deletion_that_orphans_the_pods_does_not_stop_them() {
        let is_stopping = |finalizers: &[&str]| {
            let set = serde_json::json!({
                "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": finalizers },
                "spec": { "replicas": 3, "selector": {}, "template": {} }
            });
            Scale::of(&serde_json::from_value(set).unwrap()).is_stopping()
        };
        assert!(!is_stopping(&["orphan"]));
        assert!(is_stopping(&["foregroundDeletion"]));
        assert!(is_stopping(&[]));
    }

    #[test]
    fn a_set_is_read_with_the_defaults_of_kubernetes() {
        let read = |json| Scale::of(&serde_json::from_value(json).unwrap());
        let set = serde_json::json!({ "metadata": {}, "spec": { "selector": {}, "template": {} } });
        assert_eq!(read(set), scale(0, 1));
        let set = serde_json::json!({
            "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" },
            "spec": { "replicas": 4, "ordinals": { "start": 2 }, "selector": {}, "template": {} }
        });
        assert_eq!(read(set), Scale { is_deleted: true, ..scale(2, 4) });
    }
}
