//! The interface to the image policy. During an outage, a Pod also needs the signatures that admission verifies.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use trow_api_oci::cooldown::image_name;
use trow_api_spec::{ImageName, UpstreamName};
use trow_raft_types::{Digest, Reference};

/// The signatures and attestations that the image policy requires of upstream images.
pub trait RequiredSignatures: Send + Sync {
    /// Caches the ones that any namespace requires, or returns why that failed.
    fn fetch(&self, image: ImageName) -> BoxFuture<'_, Result<(), String>>;

    /// Returns whether `namespaces` can verify the image without its upstream registry.
    fn are_cached<'a>(&'a self, image: ImageName, namespaces: &'a BTreeSet<String>) -> BoxFuture<'a, bool>;
}

/// Returns the name of `reference`, resolved to `digest`.
pub(crate) fn resolved(name: &UpstreamName, reference: &Reference, digest: Digest) -> ImageName {
    ImageName { digest: Some(digest), ..image_name(name, reference) }
}
