//! The trait through which admission looks up Kubernetes namespaces.

use async_trait::async_trait;
use trow_api_policy::image_policy::Labels;

/// Looks up the labels of a namespace, since a review has only its name.
#[async_trait]
pub trait Namespaces: Send + Sync + 'static {
    /// The labels that a namespace has now.
    ///
    /// # Errors
    /// They cannot be found out: why, for users and administrators.
    async fn labels(&self, namespace: &str) -> Result<Labels, String>;

    /// Why this node can find out no labels at all, if its settings are the reason.
    fn unavailable(&self) -> Option<&str>;
}

/// For a node that does not use the Kubernetes API.
pub struct NoNamespaces;

const NO_API: &str = "this node does not use the Kubernetes API (kubernetes.statefulset)";

#[async_trait]
impl Namespaces for NoNamespaces {
    async fn labels(&self, _: &str) -> Result<Labels, String> {
        Err(NO_API.to_owned())
    }

    fn unavailable(&self) -> Option<&str> {
        Some(NO_API)
    }
}
