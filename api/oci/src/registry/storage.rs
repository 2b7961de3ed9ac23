//! The trait through which the API reads and writes the bytes of blobs.
//!
//! A node implements it with its store and its peers; tests use [`fake`]. The caller has already checked that
//! the repository has the blob. An implementation never has a whole blob in memory.

pub mod fake;

use std::io;
use std::ops::Range;

use async_trait::async_trait;
use trow_raft_state::StateError;
use trow_raft_types::{Algorithm, Applied, Digest, NodeId, RepoName};

pub use crate::http::body::ByteStream;
pub use trow_api_spec::upload_token::UploadToken;

/// Who holds a blob. Members in neither list answered that they do not hold it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// Who holds it.
    pub by: Vec<NodeId>,
    /// Who does not answer.
    pub silent: Vec<NodeId>,
}

/// The blobs of the cluster, wherever their bytes are.
#[async_trait]
pub trait Blobs: Send + Sync + 'static {
    /// The bytes `range` of the blob, which is `size` bytes long. The range is empty only if `size` is 0.
    ///
    /// When the node that is read from dies, another one goes on. The stream ends in an error rather than with a wrong
    /// byte.
    async fn open(&self, digest: &Digest, size: u64, range: Range<u64>) -> Result<ByteStream, ReadBlobError>;

    /// Asks all members whether they hold the blob.
    async fn holders(&self, digest: &Digest) -> Result<Held, StateError>;

    /// Opens an upload session. `hint` is the algorithm of the digest that will close it, if the client named one.
    async fn start(&self, repo: &RepoName, hint: Option<Algorithm>) -> Result<UploadToken, UploadError>;

    /// Appends `body`, which begins at byte `at` if the client says where. Returns the token to use from now on and the
    /// length so far, in bytes.
    ///
    /// When `body` breaks off, what arrived is kept and the result is [`UploadError::ClientGone`]. The client may ask
    /// for the progress and go on from there.
    async fn append(
        &self,
        repo: &RepoName,
        token: &UploadToken,
        at: Option<u64>,
        body: ByteStream,
    ) -> Result<(UploadToken, u64), UploadError>;

    /// The token to use from now on and the length so far, in bytes.
    async fn progress(&self, repo: &RepoName, token: &UploadToken)
    -> Result<(UploadToken, u64), UploadError>;

    /// Appends `body` as [`Self::append`] does, checks the whole against `digest`, and commits it into `repo` once a
    /// write quorum holds it durably. The outcome may be a refusal by the cluster. May be called again after success,
    /// with or without the body.
    async fn finish(
        &self,
        repo: &RepoName,
        token: &UploadToken,
        digest: &Digest,
        at: Option<u64>,
        body: ByteStream,
        actor: &str,
    ) -> Result<Applied, UploadError>;

    /// Ends a session and frees its space.
    async fn cancel(&self, repo: &RepoName, token: &UploadToken) -> Result<(), UploadError>;
}

/// Why a blob that the metadata lists could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum ReadBlobError {
    /// No node that holds it can be reached now.
    #[error("no replica of the blob is reachable")]
    NotHere,
    /// This node's disk failed; the cause is for the log.
    #[error("read blob")]
    Failed(#[source] io::Error),
}

/// Why an upload did not go on.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// There is no such session: it belongs to another repository, expired, was cancelled or closed, or the token was
    /// changed.
    #[error("upload not found")]
    Unknown,
    /// The chunk does not begin where the session ends.
    #[error("the chunk does not start at the current upload offset, {have}")]
    OutOfOrder {
        /// Bytes the session has.
        have: u64,
        /// The token to go on with, if it is another one than that of the request.
        token: Option<UploadToken>,
    },
    /// The bytes have another digest.
    #[error("the uploaded content does not match the digest")]
    DigestMismatch,
    /// The disk is full up to what is reserved for the metadata.
    #[error("no space left for uploads")]
    NoSpace,
    /// Too many sessions, or too many unfinished bytes on the node.
    #[error("too many concurrent uploads")]
    TooMany,
    /// Not enough nodes can be reached. Nothing was changed.
    #[error("too few nodes are reachable to store the upload durably: {0}")]
    Unavailable(String),
    /// It may have taken effect, or not.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
    /// The client's body broke off.
    #[error("the request body was interrupted")]
    ClientGone(#[source] io::Error),
    /// This node failed; the cause is for the log.
    #[error("stage upload")]
    Failed(#[source] io::Error),
}
