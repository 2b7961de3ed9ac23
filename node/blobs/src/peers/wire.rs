//! The HTTP/1.1 protocol for blobs and uploads between nodes: paths, headers, queries, JSON and errors.
//!
//! Blob data is sent as raw bodies, and everything else as small JSON messages. Nodes of other versions use the
//! same protocol, so names on the wire must not change.
//!
//! ```text
//! GET  /blob/<digest>            Range: bytes=a-b   the data, each chunk verified as it is read
//! HEAD /blob/<digest>                               its size and the time of its last verification
//! POST /blob/<digest>/hold       {sources}          store it, fetching it if needed  → StoredBlob
//! POST /blob/<digest>/verify/<age>                  verify it, unless that was done within <age>
//! POST /blob/<digest>/announce   {scope,event}      report a fill to its tracker     → its source
//! POST /confirm                  {digests}          evidence for each stored blob    → ConfirmResponse
//! GET  /cache/blob/<digest>      Range: bytes=a-b   a cached blob, as it arrives from its upstream
//! HEAD /cache/blob/<digest>                         its size, and whether it is still downloading
//! POST /cache/blob/<digest>/keep {sources,origin}   cache it, fetching it if needed
//! POST /cache/blob/<digest>/warm {size,repo}        keep a pushed or upstream blob ready to serve
//! POST /cache/blob/<digest>/prefetch {repo,size}    download it in the background, without eviction
//! POST /cache/pulls              {repo,served}      report what clients have pulled
//! POST /cache/manifest           {repo,reference}   fetch an upstream manifest → ManifestResponse, bytes
//! POST /cache/list               {repo,list}        fetch an upstream list     → ListResponse, bytes
//! POST /cache/lists              {repo,blob}        does a recently served manifest list it?
//! POST /cache/size               {repo,blob}        query the upstream for its size
//! POST /cache/reached            {hosts}            when each upstream last responded to the node
//! POST /cache/has                {digests,repo}     which of them are on disk, cached or durable
//! GET  /cache/logins                                the upstreams that have ever had credentials
//! POST /upload                   ?hint              start an upload as coordinator   → UploadStatus
//! POST /upload/claim             ?takeover,closing  confirm or become coordinator    → UploadStatus
//! GET  /upload                                      sync its upload replicas         → UploadStatus
//! PATCH /upload                  ?at                append at the coordinator        → UploadStatus
//! POST /upload/hold              ?digest,at         append the rest and store it     → StoredBlob
//! DELETE /upload                                    cancel it, also on its replicas
//! POST /mirror                   ?reset             become an upload replica         → ReplicaLength
//! PATCH /mirror                  ?at                append at the replica            → ReplicaLength
//! POST /mirror/hold              ?digest,length,at  append any rest and store it     → StoredBlob
//! POST /mirror/cut-off                              note that the client's request was interrupted
//! DELETE /mirror                                    discard it
//! ```

mod fault;
mod upstream;

use serde::{Deserialize, Serialize};
use trow_raft_types::{Algorithm, Digest, Evidence, Generation, NodeId, RepoName};

pub use fault::{Fault, UpstreamFailure};
pub use upstream::{
    HasRequest, HasResponse, KnownCredentials, List, ListRequest, ListResponse, ListedSizeRequest,
    ListedSizeResponse, ManifestRequest, ManifestResponse, PrefetchRequest, PullFailure, PullReport,
    ReachedRequest, ReachedResponse, TagOrDigest, UPSTREAM_REPLY_MAX,
};

/// The header with the sealed ticket of the upload.
pub const TICKET: &str = "trow-upload";
/// The repository that the ticket was sealed for.
pub const REPO: &str = "trow-repo";
/// The header with the size of the whole blob in bytes, in every response about a blob.
pub const SIZE: &str = "trow-size";
/// Request header for a cached blob: serve it only if it is present, and fetch nothing.
pub const ONLY_IF_CACHED: &str = "trow-only-there";
/// Request header: the blob may also be served from the read cache.
pub const READ_CACHE: &str = "trow-read-cache";
/// Request header for a cached blob: the sender knows that the repository requires authentication.
pub const FOR_USER: &str = "trow-for-user";
/// `HEAD` response header for a cached blob: it is still being fetched from the upstream.
pub const DOWNLOADING: &str = "trow-arriving";
/// `GET` response header for a cached blob: the repository that it was fetched from upstream, if known.
pub const ORIGIN: &str = "trow-origin";
/// `HEAD` response header: the time of the last verification, in milliseconds since the Unix epoch.
pub const VERIFIED_AT: &str = "trow-verified-at";
/// The maximum number of digests in one `POST /confirm`.
pub const CONFIRM_MAX: usize = 1000;
/// The maximum size of a JSON request body, in bytes. It fits [`CONFIRM_MAX`] of the longest digests.
pub const REQUEST_MAX: usize = 256 << 10;
/// The maximum size of a JSON response body, in bytes.
pub const REPLY_MAX: usize = 1 << 20;

/// `POST /confirm`: requests evidence for these blobs.
#[derive(Debug, Serialize, Deserialize)]
pub struct ConfirmRequest {
    /// At most [`CONFIRM_MAX`].
    pub digests: Vec<Digest>,
}

/// The response to a [`ConfirmRequest`], in the order of its digests.
#[derive(Debug, Serialize, Deserialize)]
pub struct ConfirmResponse {
    /// The store generation in which each blob was confirmed, or `None` if it is not stored.
    pub held: Vec<Option<Generation>>,
}

/// `POST /blob/<digest>/hold`: requests a durable replica.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReplicateRequest {
    /// The nodes that store the blob, in order of preference.
    pub sources: Vec<NodeId>,
}

/// `POST /blob/<digest>/announce`: reports a fill of the sender's read cache to the blob's tracker.
#[derive(Debug, Serialize, Deserialize)]
pub struct Announcement {
    /// See [`FillKey::scope`](crate::read_cache::FillKey::scope).
    pub scope: String,
    /// What happened.
    pub event: FillEvent,
}

/// A change in the state of a fill.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FillEvent {
    /// The fill has started, or its source has failed. The response names a source, or is `null`.
    NeedsSource {
        /// The nodes that store the blob, in order of preference.
        seeds: Vec<NodeId>,
        /// The sources that have failed.
        failed: Vec<NodeId>,
    },
    /// The sender has a complete copy.
    Completed,
    /// The sender has no copy.
    Failed,
}

/// `POST /cache/blob/<digest>/keep`: requests a cached replica.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReplicateCachedRequest {
    /// The nodes that have the blob.
    pub sources: Vec<NodeId>,
    /// The repository that the blob was fetched from upstream, if known.
    #[serde(default)]
    pub origin: Option<RepoName>,
    /// Whether that repository requires authentication. If so, a node that treats it as public caches nothing.
    #[serde(default)]
    pub for_user: bool,
    /// Whether the replica is stored only if it fits without evicting other blobs.
    #[serde(default)]
    pub without_eviction: bool,
}

/// `POST /cache/blob/<digest>/warm`: requests that the node can serve the blob without its peers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WarmBlobRequest {
    /// The blob's size in bytes.
    pub size: u64,
    /// The upstream repository, or `None` for a pushed blob.
    pub repo: Option<RepoName>,
    /// Whether to only check that the node has the blob.
    pub check_only: bool,
}

/// The status of an upload, as reported by its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadStatus {
    /// The sealed ticket for the next request.
    pub ticket: String,
    /// The number of bytes that the coordinator has.
    pub length: u64,
    /// Whether the blob is already stored, so that nothing can be appended.
    pub closed: bool,
}

/// The status of an upload, as reported by an upload replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaLength {
    /// The number of bytes that the replica has.
    pub length: u64,
}

/// A durably stored blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBlob {
    /// Its size in bytes.
    pub size: u64,
    /// The evidence of the nodes that store it.
    pub evidence: Vec<Evidence>,
}

/// The query parameters of all upload requests. Each request uses a subset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct UploadQuery {
    /// The offset at which the body starts.
    pub at: Option<u64>,
    /// The expected total length.
    pub length: Option<u64>,
    /// The digest that the content must have.
    pub digest: Option<Digest>,
    /// The algorithm of the digest that will close the upload.
    pub hint: Option<Hint>,
    /// Take over as coordinator, because the ticket's coordinator is unresponsive.
    #[serde(default)]
    pub takeover: bool,
    /// This is for the final request of the upload, whose ticket may predate the last takeover.
    #[serde(default)]
    pub closing: bool,
    /// Discard the upload replica's data and start from offset zero.
    #[serde(default)]
    pub reset: bool,
}

impl UploadQuery {
    /// Encodes the query string. No value needs escaping.
    pub fn encode(&self) -> String {
        let mut parts = Vec::new();
        let mut number = |name: &str, value: Option<u64>| {
            parts.extend(value.map(|value| format!("{name}={value}")));
        };
        number("at", self.at);
        number("length", self.length);
        parts.extend(self.digest.map(|digest| format!("digest={digest}")));
        parts.extend(self.hint.map(|hint| format!("hint={}", Algorithm::from(hint).as_str())));
        for (name, flag) in [("takeover", self.takeover), ("closing", self.closing), ("reset", self.reset)] {
            parts.extend(flag.then(|| format!("{name}=true")));
        }
        parts.join("&")
    }
}

/// An [`Algorithm`] on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Hint {
    /// SHA-256.
    Sha256,
    /// SHA-512.
    Sha512,
}

impl From<Algorithm> for Hint {
    fn from(algorithm: Algorithm) -> Hint {
        match algorithm {
            Algorithm::Sha256 => Hint::Sha256,
            Algorithm::Sha512 => Hint::Sha512,
        }
    }
}

impl From<Hint> for Algorithm {
    fn from(hint: Hint) -> Algorithm {
        match hint {
            Hint::Sha256 => Algorithm::Sha256,
            Hint::Sha512 => Algorithm::Sha512,
        }
    }
}
