//! The trait through which the API reads content from upstream registries.
//!
//! A node implements it using its cache, its peers and the upstreams. The API authorizes the caller, and first checks
//! [`Upstreams::public_only`] and [`Upstreams::requires_auth`] for one without permission for private images. An implementation:
//!
//! - never buffers a whole blob in memory;
//! - aborts a stream before its end if the data does not match the digest;
//! - serves a blob from a repository only if a manifest in that repository lists it, or the upstream has it in
//!   that repository.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Evidence, Reference};

use crate::http::body::ByteStream;

/// Provides the content of upstream registries, from the cluster's cache where possible.
pub trait Upstreams: Send + Sync + 'static {
    /// Returns whether the repository may have private images, which only authenticated callers may read.
    fn requires_auth(&self, name: &UpstreamName) -> bool;

    /// Returns a handle that serves only the repository's public images, if each of its images has its own visibility.
    fn public_only(&self, _name: &UpstreamName) -> Option<Arc<dyn Upstreams>> {
        None
    }

    /// Returns whether requests to the repository's upstream are disabled.
    fn is_offline(&self, _name: &UpstreamName) -> bool {
        false
    }

    /// Returns whether a `deny` list of the `upstream` settings names the repository.
    fn is_denylisted(&self, _name: &UpstreamName) -> bool {
        false
    }

    /// Returns a separate handle for clients that use this registry as a mirror, if they are treated differently.
    fn as_mirror(&self) -> Option<Arc<dyn Upstreams>> {
        None
    }

    /// Returns a separate handle whose requests do not count as use of an image, if that makes a difference.
    fn without_counting(&self) -> Option<Arc<dyn Upstreams>> {
        None
    }

    /// Returns a manifest. With `head`, the body is omitted and the other fields match what a GET would return at
    /// that moment. For an uncached manifest, it costs at most one HEAD request to the upstream.
    fn manifest<'a>(
        &'a self,
        name: &'a UpstreamName,
        reference: &'a Reference,
        head: bool,
    ) -> BoxFuture<'a, Result<PulledManifest, PullError>>;

    /// Like [`Upstreams::manifest`] for a tag, but queries the upstream unless it responded a moment ago.
    fn revalidated<'a>(
        &'a self,
        name: &'a UpstreamName,
        tag: &'a Reference,
        head: bool,
    ) -> BoxFuture<'a, Result<PulledManifest, PullError>> {
        self.manifest(name, tag, head)
    }

    /// Asks the upstream which digest it has for `reference`, and records that for the minimum release age. A recent
    /// response is reused if it was requested after `not_before`, in milliseconds since the Unix epoch.
    fn look_up<'a>(
        &'a self,
        _name: &'a UpstreamName,
        _reference: &'a Reference,
        _not_before: u64,
    ) -> BoxFuture<'a, Result<Option<Digest>, PullError>> {
        Box::pin(async move { Err(PullError::Offline) })
    }

    /// Returns whether the image can be pulled without the upstream, for at least one platform.
    fn is_cached<'a>(&'a self, _name: &'a UpstreamName, _digest: Digest) -> BoxFuture<'a, bool> {
        Box::pin(async move { false })
    }

    /// Returns whether the config and every layer of a manifest are certainly cached for this repository.
    fn has_blobs<'a>(&'a self, _name: &'a UpstreamName, _manifest: Digest) -> BoxFuture<'a, bool> {
        Box::pin(async move { false })
    }

    /// Returns the size of a blob in bytes, without fetching the blob.
    fn blob_size<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Result<u64, PullError>>;

    /// Streams a blob as it arrives. `range` receives the blob's size and returns the byte range to read.
    fn blob<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
        range: &'a (dyn Fn(u64) -> Option<Range<u64>> + Send + Sync),
    ) -> BoxFuture<'a, Result<PulledBlob, PullError>>;

    /// Returns the upstream's tag list, or the cached tags if the upstream is unavailable.
    fn tags<'a>(
        &'a self,
        name: &'a UpstreamName,
        n: Option<usize>,
        last: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>>;

    /// Returns the upstream's referrers of `subject`, or the cached referrers if the upstream is unavailable.
    fn referrers<'a>(
        &'a self,
        name: &'a UpstreamName,
        subject: &'a Digest,
        artifact_type: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>>;

    /// Returns the next page of referrers. `last` is the [`UpstreamList::next`] of the previous page. There is no
    /// next page if all referrers fit in one response.
    fn referrers_from<'a>(
        &'a self,
        _name: &'a UpstreamName,
        _subject: &'a Digest,
        _artifact_type: Option<&'a str>,
        _last: &'a str,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move { Err(PullError::NotFound) })
    }

    /// Stores a cached blob durably on a write quorum, if a manifest in `name` lists it. Returns its size and the
    /// members' evidence for a `CommitBlob`. Returns `None` if the blob is not cached or too few members can store
    /// it, in which case the client must upload it.
    fn make_durable<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Option<(u64, Vec<Evidence>)>>;

    /// Records the start of a response that serves `bytes` bytes from the repository. `stale` is
    /// [`PulledManifest::stale`].
    fn record_served(&self, _name: &UpstreamName, _bytes: u64, _stale: Option<&str>) {}
}

/// A manifest pulled from an upstream registry.
#[derive(Clone, Debug)]
pub struct PulledManifest {
    /// The digest of the manifest body.
    pub digest: Digest,
    /// The media type that the upstream sent.
    pub media_type: String,
    /// The size in bytes.
    pub size: u64,
    /// The manifest body, unless it was omitted.
    pub bytes: Option<Bytes>,
    /// The index of the log entry that recorded the manifest, or the applied index at the time of the lookup.
    pub index: u64,
    /// The reason why the response may be stale, as `upstream <host>: <why>`.
    pub stale: Option<String>,
    /// If the tag is held back, a message that names the newer digest and the rest of its cooldown.
    pub cooldown: Option<String>,
}

/// A streamed range of an upstream blob.
pub struct PulledBlob {
    /// The size of the whole blob, in bytes.
    pub size: u64,
    /// The byte range that `body` contains.
    pub range: Range<u64>,
    /// The data. The stream ends with an error instead of completing with corrupt data.
    pub body: ByteStream,
}

/// A JSON list, either from the upstream or built by this node from cached content.
#[derive(Clone, Debug)]
pub struct UpstreamList {
    /// The list, validated as JSON of the expected shape. It is at most a few MiB.
    pub json: Bytes,
    /// The `last` parameter for the next page, if there is one.
    pub next: Option<String>,
    /// Whether the upstream applied the filter.
    pub filtered: bool,
    /// The reason why the list may be stale or incomplete, as `upstream <host>: <why>`.
    pub stale: Option<String>,
}

/// An error from pulling upstream content.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PullError {
    /// The upstream does not have the content.
    #[error("not found in the upstream registry")]
    NotFound,
    /// The content is not cached, and upstream requests are disabled by `upstream.offline = true`.
    #[error("not cached, and upstream requests are disabled: upstream.offline = true")]
    Offline,
    /// The configuration does not allow this repository.
    #[error("{0}")]
    Denied(String),
    /// The tag has no digest that has reached the image policy's `minimumReleaseAge`.
    #[error("{why}")]
    InCooldown {
        /// The digest that the tag points to.
        digest: Digest,
        /// A message for the client that says how long to wait.
        why: String,
    },
    /// Authentication is required. The image was imported or fetched with credentials, and is not known to be public.
    #[error("authentication required for this private image: log in with a username and password")]
    LoginNeeded,
    /// The range lies outside the blob.
    #[error("the range is outside the blob of {size} bytes")]
    Range {
        /// The size of the blob, in bytes.
        size: u64,
    },
    /// The upstream is currently unavailable, and the content is not cached.
    #[error("{why}")]
    Unavailable {
        /// A message for the client that names the upstream and the cause.
        why: String,
        /// The delay before retrying.
        retry: Duration,
    },
    /// One node could not connect to the upstream, or is rate limited by it. Another node may succeed.
    #[error("{why}")]
    Egress {
        /// A message for the client that names the upstream and the cause.
        why: String,
        /// The delay before retrying on the same node.
        retry: Duration,
    },
    /// The upstream sent something other than what was requested, or redirected to a forbidden address.
    #[error("{0}")]
    Bad(String),
    /// An internal error occurred. The node's log has the cause.
    #[error("internal error")]
    Failed,
}
