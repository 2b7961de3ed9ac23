//! The `[kubernetes]` section of the configuration.

use std::path::PathBuf;

/// The Kubernetes cluster that this node runs in.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The StatefulSet that this node's Pod belongs to. If it is empty, the Kubernetes API is not used.
    pub statefulset: String,
    /// The name of this node's Pod. If empty, the host name is used.
    pub pod: String,
    /// The Pod's namespace. If empty, the namespace of its service account is used.
    pub namespace: String,
    /// The file with the webhooks that the leader writes into the webhook configurations.
    pub webhooks: Option<PathBuf>,
    /// Whether Kubernetes Roles grant permissions on repositories.
    pub roles: bool,
}
