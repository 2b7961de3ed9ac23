//! The trait through which the API gets the content of upstream registries.
//!
//! A node implements it with its cache, its peers and the upstreams. The API decides whether a caller may have the
//! content, and asks [`Upstreams::needs_user`] before. An implementation:
//!
//! - never has a whole blob in memory;
//! - breaks a stream off before its end if the bytes do not have the digest;
//! - gives a blob under a repository's name only if a manifest of that repository lists it, or the upstream itself has
//!   it there.

use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Evidence, Reference};

use crate::registry::storage::ByteStream;

/// The content of upstream registries, from the cluster's cache if it is there.
#[async_trait]
pub trait Upstreams: Send + Sync + 'static {
    /// Whether the repository is fetched with credentials. Then only callers who have logged in may have it.
    fn needs_user(&self, name: &UpstreamName) -> bool;

    /// A manifest. With `head` its bytes are left out, and the rest is what a GET would give at that moment; the
    /// first time this costs no more than a HEAD at the upstream.
    async fn manifest(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        head: bool,
    ) -> Result<Pulled, PullError>;

    /// The size of a blob in bytes. Does not fetch the blob.
    async fn blob_size(&self, name: &UpstreamName, digest: &Digest) -> Result<u64, PullError>;

    /// The bytes of a blob as they arrive. `range` is called with the blob's size and says which bytes are wanted.
    async fn blob(
        &self,
        name: &UpstreamName,
        digest: &Digest,
        range: &(dyn for<'s> Fn(u64) -> Option<Range<u64>> + Send + Sync),
    ) -> Result<Content, PullError>;

    /// The tags, as the upstream lists them. If it does not answer, the cached ones.
    async fn tags(
        &self,
        name: &UpstreamName,
        n: Option<usize>,
        last: Option<&str>,
    ) -> Result<Relayed, PullError>;

    /// The referrers of `subject`, as the upstream lists them. If it does not answer, the cached ones.
    async fn referrers(
        &self,
        name: &UpstreamName,
        subject: &Digest,
        artifact_type: Option<&str>,
    ) -> Result<Relayed, PullError>;

    /// The next page of referrers: `last` is the [`Relayed::next`] of the page before. There is none if all referrers
    /// fit into one answer.
    async fn referrers_from(
        &self,
        _name: &UpstreamName,
        _subject: &Digest,
        _artifact_type: Option<&str>,
        _last: &str,
    ) -> Result<Relayed, PullError> {
        Err(PullError::NotFound)
    }

    /// Stores a cached blob durably on a write quorum, if a manifest of `name` lists it. Returns its size and
    /// the members' evidence, for a `CommitBlob`. None if it is not cached or too few members can store it;
    /// the client must then upload it.
    async fn hold(&self, name: &UpstreamName, digest: &Digest) -> Option<(u64, Vec<Evidence>)>;

    /// Notes that a reply to a client begins, with so many bytes of the repository. `stale` is [`Pulled::stale`].
    fn given(&self, _name: &UpstreamName, _bytes: u64, _stale: Option<&str>) {}
}

/// A manifest of an upstream.
#[derive(Clone, Debug)]
pub struct Pulled {
    /// The digest of its bytes.
    pub digest: Digest,
    /// As the upstream sent it.
    pub media_type: String,
    /// In bytes.
    pub size: u64,
    /// The manifest, unless it was left out.
    pub bytes: Option<Bytes>,
    /// The index of the log entry that recorded it, or of the last one applied when it was looked up.
    pub index: u64,
    /// Why the answer may be old: `upstream <host>: <why>`.
    pub stale: Option<String>,
}

/// Bytes of an upstream's blob, as they arrive.
pub struct Content {
    /// The size of the whole blob, in bytes.
    pub size: u64,
    /// Which bytes come.
    pub range: Range<u64>,
    /// Ends in an error rather than with a wrong byte.
    pub body: ByteStream,
}

/// A list as JSON, made by the upstream or, from what is cached, by this node.
#[derive(Clone, Debug)]
pub struct Relayed {
    /// A few MiB at most. It was checked that it is JSON of the right form.
    pub json: Bytes,
    /// The `last` of the next page, if there is one.
    pub next: Option<String>,
    /// Whether the upstream has applied the filter.
    pub filtered: bool,
    /// Why the list may be old or incomplete: `upstream <host>: <why>`.
    pub stale: Option<String>,
}

/// Why the content of an upstream cannot be had.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PullError {
    /// The upstream does not have it.
    #[error("not found in the upstream registry")]
    NotFound,
    /// It is not cached, and upstreams are not asked: `upstream.offline = true`.
    #[error("not cached, and upstream requests are disabled: upstream.offline = true")]
    Offline,
    /// The settings do not allow this repository.
    #[error("{0}")]
    Denied(String),
    /// It needs a login: another node fetches it with credentials that this node does not know of yet.
    #[error(
        "authentication required for this private upstream registry: log in with a username and password"
    )]
    LoginNeeded,
    /// The range lies outside the blob.
    #[error("the range is outside the blob of {size} bytes")]
    Range {
        /// The size of the blob, in bytes.
        size: u64,
    },
    /// The upstream cannot be asked now, and it is not cached.
    #[error("{why}")]
    Unavailable {
        /// Which upstream and why, for the client.
        why: String,
        /// When to try again.
        retry: Duration,
    },
    /// The upstream sent something other than what was requested, or redirected to a forbidden address.
    #[error("{0}")]
    Bad(String),
    /// This node failed; its log has the cause.
    #[error("internal error")]
    Failed,
}
