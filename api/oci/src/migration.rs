//! The interface to the old registry of a repository that is being migrated.
//!
//! The API authorizes the caller for the local repository and confirms a miss with a quorum before it uses a
//! [`Source`]. A source reports nothing that was already copied, so a deletion here is final. Because a copy can finish
//! at any time, a caller that finds nothing in the source looks locally again.

pub(crate) mod pull;
pub(crate) mod push;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use trow_api_spec::manifest::parse::ParsedManifest;
use trow_api_spec::{Error, Problem};
use trow_raft_state::StateError;
use trow_raft_types::{Digest, Reference, Rejection, RepoName, Tag};

use crate::ByteStream;

/// The result of a request to a source.
pub type SourceResult<T> = Result<T, SourceError>;

/// The replication rules, as far as the registry API depends on them.
pub trait Rules: Send + Sync {
    /// Returns the source of a repository, if it is being migrated.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read, here and in [`Rules::progress`].
    fn source(&self, repo: &RepoName) -> Result<Option<Arc<dyn Source>>, StateError>;

    /// Returns the progress of the unfinished migrations, if there are any.
    fn progress(&self) -> Result<Option<Progress>, StateError>;

    /// Returns the rejection of pushes and deletions, if this cluster is a secondary.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    fn secondary_rejection(&self) -> Result<Option<Rejection>, StateError>;

    /// Fails if a deletion would have no effect, or a later copy could undo it. The error is a message for the client.
    fn prepare_deletion<'a>(
        &'a self,
        repo: &'a RepoName,
        reference: Option<&'a Reference>,
    ) -> BoxFuture<'a, Result<(), String>>;
}

/// The progress of a migration, which a cluster reports in its lists to the rules that copy from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// Everything that the last pass found has arrived.
    CaughtUp,
    /// Clients can pull images that the cluster does not list for a rule.
    Incomplete,
}

impl Progress {
    /// Returns the value of the header `Trow-Migration`.
    pub fn as_str(self) -> &'static str {
        match self {
            Progress::CaughtUp => "caught-up",
            Progress::Incomplete => "incomplete",
        }
    }
}

/// The cluster's [`Rules`]. By default, there are none. Cheap to clone.
#[derive(Clone, Default)]
pub struct Migrations(Option<Arc<dyn Rules>>);

/// The old registry's side of one repository.
pub trait Source: Send + Sync {
    /// Returns the progress of the repository's migration.
    fn progress(&self) -> Progress;

    /// Returns a manifest that has not been copied, and queues its copy. With `is_head`, the bytes may be omitted.
    fn manifest<'a>(
        &'a self,
        reference: &'a Reference,
        is_head: bool,
    ) -> BoxFuture<'a, SourceResult<Option<SourceManifest>>>;

    /// Returns the digest of a tag that has not been copied.
    fn tag<'a>(&'a self, tag: &'a Tag) -> BoxFuture<'a, SourceResult<Option<Digest>>>;

    /// Returns the size of a blob, as long as images of the repository remain to be copied.
    fn blob_size<'a>(&'a self, digest: &'a Digest) -> BoxFuture<'a, SourceResult<Option<u64>>>;

    /// Streams a range of such a blob, or all of it, and returns the blob's size. The stream of a whole blob fails
    /// before its end if the digest does not match.
    fn blob<'a>(
        &'a self,
        digest: &'a Digest,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, SourceResult<Option<(u64, ByteStream)>>>;

    /// Returns the tags that have not been copied, or `None` if the local list is complete.
    fn tags(&self) -> BoxFuture<'_, SourceResult<Option<Vec<Tag>>>>;

    /// Returns the referrers that have not been copied, with their JSON descriptors.
    fn referrers<'a>(&'a self, subject: &'a Digest) -> BoxFuture<'a, SourceResult<Vec<(Digest, Bytes)>>>;

    /// Waits for a tag to be copied.
    fn copy_tag<'a>(&'a self, tag: &'a Tag) -> BoxFuture<'a, SourceResult<()>>;

    /// Waits for the `missing` blobs and children of a pushed manifest to be copied, if the source has them.
    fn copy_parts<'a>(
        &'a self,
        manifest: &'a ParsedManifest,
        missing: &'a [Digest],
    ) -> BoxFuture<'a, SourceResult<()>>;
}

/// A manifest in the source.
#[derive(Clone, Debug)]
pub struct SourceManifest {
    /// The verified digest.
    pub digest: Digest,
    /// The media type that the source sent.
    pub media_type: String,
    /// The size in bytes.
    pub size: u64,
    /// The body, unless it was omitted.
    pub bytes: Option<Bytes>,
}

/// A failure to find out whether the source has something.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{why}")]
pub struct SourceError {
    /// The message for the client.
    pub why: String,
    /// Whether the request may go on without the source, because the migration has caught up before.
    pub is_tolerable: bool,
}

impl Migrations {
    /// Wraps the rules.
    pub fn new(rules: impl Rules + 'static) -> Migrations {
        Migrations(Some(Arc::new(rules)))
    }

    /// Returns the source of a repository, if it is being migrated.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn source(&self, repo: &RepoName) -> Result<Option<Arc<dyn Source>>, StateError> {
        self.0.as_ref().map_or(Ok(None), |rules| rules.source(repo))
    }

    pub(crate) fn progress(&self) -> Result<Option<Progress>, StateError> {
        self.0.as_ref().map_or(Ok(None), |rules| rules.progress())
    }

    /// See [`Rules::secondary_rejection`].
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn secondary_rejection(&self) -> Result<Option<Rejection>, StateError> {
        self.0.as_ref().map_or(Ok(None), |rules| rules.secondary_rejection())
    }

    /// See [`Rules::prepare_deletion`].
    ///
    /// # Errors
    /// Returns the reason to reject the deletion.
    pub async fn prepare_deletion(
        &self,
        repo: &RepoName,
        reference: Option<&Reference>,
    ) -> Result<(), String> {
        let Some(rules) = &self.0 else { return Ok(()) };
        rules.prepare_deletion(repo, reference).await
    }
}

impl From<SourceError> for Error {
    fn from(error: SourceError) -> Error {
        Error::new(Problem::Unavailable, format!("this repository is being migrated: {error}"))
    }
}

/// Replaces a tolerable failure with an empty result, and returns its message too.
///
/// # Errors
/// Returns any other failure.
pub fn tolerate<T: Default>(result: SourceResult<T>) -> SourceResult<(T, Option<String>)> {
    match result {
        Err(SourceError { why, is_tolerable: true }) => Ok((T::default(), Some(why))),
        other => other.map(|value| (value, None)),
    }
}
