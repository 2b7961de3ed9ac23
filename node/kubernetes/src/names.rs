//! The names of this node's Kubernetes objects, all derived from the name of its StatefulSet.

use trow_api_admin::pod_name::ordinal;

/// This node's identity in Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Names {
    pub(crate) namespace: String,
    /// The name of the StatefulSet, which the PodDisruptionBudget and the `ImagePolicy` share.
    pub(crate) set: String,
    /// This node's Pod.
    pub(crate) pod: String,
    /// The number at the end of the Pod's name.
    pub(crate) ordinal: i32,
}

/// The error for a Pod that does not belong to the StatefulSet.
#[derive(Debug, thiserror::Error)]
#[error(
    "the Pod name {pod:?} does not match the StatefulSet {set} ({set}-0, {set}-1 and so on): correct \
     kubernetes.statefulset or kubernetes.pod"
)]
pub(crate) struct ForeignPod {
    set: String,
    pod: String,
}

impl Names {
    pub(crate) fn new(set: &str, pod: &str, namespace: &str) -> Result<Names, ForeignPod> {
        let foreign = || ForeignPod { set: set.to_owned(), pod: pod.to_owned() };
        Ok(Names {
            namespace: namespace.to_owned(),
            set: set.to_owned(),
            pod: pod.to_owned(),
            ordinal: ordinal(set, pod).ok_or_else(foreign)?,
        })
    }

    /// Returns the name of the cluster-scoped objects.
    pub(crate) fn cluster_scoped(&self) -> String {
        format!("{}.{}", self.set, self.namespace)
    }

    /// Returns the name of the Secret with the cluster's keys.
    pub(crate) fn secret(&self) -> String {
        format!("{}-cluster", self.set)
    }

    /// Returns the name of the Lease that shows a quorum.
    pub(crate) fn lease(&self) -> String {
        format!("{}-quorum", self.set)
    }

    /// Returns the name of the ConfigMap with the declaration.
    pub(crate) fn declaration(&self) -> String {
        format!("{}-policies", self.set)
    }

    /// Returns the Secret's name for use in messages.
    pub(crate) fn display_secret(&self) -> String {
        format!("Secret {}/{}", self.namespace, self.secret())
    }

    /// Returns the `ImagePolicy`'s name, for messages and as the actor that sets the policy. It cannot collide with
    /// a user name, which never contains whitespace.
    pub(crate) fn display_policy(&self) -> String {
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
