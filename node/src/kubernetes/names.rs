//! The names of this node's objects, which all follow from that of its StatefulSet.

use trow_api_admin::pod_name::ordinal;

/// Where this node is in Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Names {
    pub(super) namespace: String,
    /// The StatefulSet, the disruption budget, and the policy as an object.
    pub(super) set: String,
    /// This node's Pod.
    pub(super) pod: String,
    /// The number at the end of the Pod's name.
    pub(super) ordinal: i32,
}

/// The Pod is none of the StatefulSet.
#[derive(Debug, thiserror::Error)]
#[error(
    "the Pod name {pod:?} does not match the StatefulSet {set} ({set}-0, {set}-1 and so on): correct \
     kubernetes.statefulset or kubernetes.pod"
)]
pub(super) struct ForeignPod {
    set: String,
    pod: String,
}

impl Names {
    pub(super) fn new(set: &str, pod: &str, namespace: &str) -> Result<Names, ForeignPod> {
        let foreign = || ForeignPod { set: set.to_owned(), pod: pod.to_owned() };
        Ok(Names {
            namespace: namespace.to_owned(),
            set: set.to_owned(),
            pod: pod.to_owned(),
            ordinal: ordinal(set, pod).ok_or_else(foreign)?,
        })
    }

    /// The objects that belong to no namespace.
    pub(super) fn wide(&self) -> String {
        format!("{}.{}", self.set, self.namespace)
    }

    /// The Secret with the cluster's keys.
    pub(super) fn secret(&self) -> String {
        format!("{}-cluster", self.set)
    }

    /// That Secret, for messages.
    pub(super) fn shown_secret(&self) -> String {
        format!("Secret {}/{}", self.namespace, self.secret())
    }

    /// The object that the policy may come from, for messages, and as whoever sets that policy. No user has white space in
    /// the name.
    pub(super) fn shown_policy(&self) -> String {
        format!("ImagePolicy {}/{}", self.namespace, self.set)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pods_of_the_set_have_a_number_in_it() {
        assert_eq!(ordinal("trow", "trow-0"), Some(0));
        assert_eq!(ordinal("my-trow", "my-trow-12"), Some(12));
        for pod in
            ["trow", "trow-", "trow-a", "trow-+1", "trow-01", "trow-mirror-0", "trowel-0", "trow-99999999999"]
        {
            assert_eq!(ordinal("trow", pod), None, "{pod}");
        }
        let error = Names::new("trow", "laptop", "trow").unwrap_err().to_string();
        assert!(
            error.contains("laptop") && error.contains("trow-0") && error.contains("kubernetes.pod"),
            "{error}"
        );
    }
}
