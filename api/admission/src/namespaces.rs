//! The trait through which admission looks up Kubernetes namespaces.

use async_trait::async_trait;
use trow_api_policy::image_policy::Labels;

/// Looks up namespace labels, because a review contains only the namespace's name.
#[async_trait]
pub trait Namespaces: Send + Sync + 'static {
    /// Returns the namespace's current labels.
    ///
    /// # Errors
    /// Returns a message for users and administrators if the lookup fails.
    async fn labels(&self, namespace: &str) -> Result<Labels, String>;

    /// Returns the reason if this node's configuration prevents all label lookups.
    fn unavailable_reason(&self) -> Option<&str>;
}

/// The implementation for nodes that do not use the Kubernetes API. Every lookup fails.
pub struct NoNamespaces;

const NO_API: &str = "this node does not use the Kubernetes API (kubernetes.statefulset)";

#[async_trait]
impl Namespaces for NoNamespaces {
    async fn labels(&self, _: &str) -> Result<Labels, String> {
        Err(NO_API.to_owned())
    }

    fn unavailable_reason(&self) -> Option<&str> {
        Some(NO_API)
    }
}
