//! The protocol between nodes about blobs and uploads, over HTTP/1.1: paths, headers, queries, JSON and
//! errors.
//!
//! Bytes travel as bodies, everything else as small JSON. Nodes of other versions speak it too, so that what
//! travels keeps its names.
//!
//! ```text
//! GET  /blob/<digest>            Range: bytes=a-b   the bytes, each chunk checked as it is read
//! HEAD /blob/<digest>                               its size, and when it was last verified
//! POST /blob/<digest>/hold       {sources}          hold it, fetch it if need be     → Finished
//! POST /confirm                  {digests}          evidence for each that is held   → Confirmed
//! GET  /cache/blob/<digest>      Range: bytes=a-b   a cached blob, as it arrives from its upstream
//! HEAD /cache/blob/<digest>                         its size, and whether it still arrives
//! POST /cache/blob/<digest>/keep {sources,origin}   keep a cached copy, fetch it if need be
//! POST /cache/manifest           {repo,reference}   ask upstream for a manifest → ManifestAnswer, bytes
//! POST /cache/list               {repo,list}        ask upstream for a list     → ListAnswer, bytes
//! POST /cache/lists              {repo,blob}        is it listed by a manifest that was served lately?
//! POST /cache/has                {digests,repo}     which of them are on the disk, cached or durable
//! GET  /cache/logins                                for which upstreams there ever were credentials
//! POST /upload                   ?hint              begin an upload with this home   → Claimed
//! POST /upload/claim             ?takeover,closing  are you its home? or become it   → Claimed
//! GET  /upload                                      bring its mirrors level          → Claimed
//! PATCH /upload                  ?at                append at the home               → Claimed
//! POST /upload/hold              ?digest,at         append the rest and hold it all  → Finished
//! DELETE /upload                                    end it, here and on its mirrors
//! POST /mirror                   ?reset             become a mirror of an upload     → Length
//! PATCH /mirror                  ?at                append at the mirror             → Length
//! POST /mirror/hold              ?digest,length,at  append the rest, if any; hold it → Finished
//! DELETE /mirror                                    drop it
//! ```

mod fault;
mod pulled;

use serde::{Deserialize, Serialize};
use trow_raft_types::{Algorithm, Digest, Evidence, Generation, NodeId, RepoName};

pub use fault::{Fault, UpstreamSaid};
pub use pulled::{
    AskHas, AskList, AskListedSize, AskManifest, Has, KnownLogins, List, ListAnswer, ListedSizeAnswer,
    ManifestAnswer, PULLED_MAX,
};

/// The sealed ticket of the upload that a request is about.
pub const TICKET: &str = "trow-upload";
/// The repository that the ticket was sealed for.
pub const REPO: &str = "trow-repo";
/// The size of the whole blob in bytes, on every reply that is about one.
pub const SIZE: &str = "trow-size";
/// On a request for a cached blob: give what is there, and fetch nothing.
pub const ONLY_THERE: &str = "trow-only-there";
/// On a request about a cached blob: the asker knows that its repository is for known users only.
pub const FOR_USER: &str = "trow-for-user";
/// On a reply to `HEAD` about a cached blob: it is still being fetched from the upstream.
pub const ARRIVING: &str = "trow-arriving";
/// On a reply with bytes of a cached blob: the repository that its upstream gave it under, if that is known.
pub const ORIGIN: &str = "trow-origin";
/// When a blob was last verified, in ms since 1970, on a reply to `HEAD`.
pub const VERIFIED_AT: &str = "trow-verified-at";
/// Most digests in one `POST /confirm`.
pub const CONFIRM_MAX: usize = 1000;
/// Largest JSON body of a request, in bytes: [`CONFIRM_MAX`] long digests fit.
pub const REQUEST_MAX: usize = 256 << 10;
/// Largest JSON body of a reply, in bytes.
pub const REPLY_MAX: usize = 1 << 20;

/// `POST /confirm`: which of these are held?
#[derive(Debug, Serialize, Deserialize)]
pub struct Confirm {
    /// At most [`CONFIRM_MAX`].
    pub digests: Vec<Digest>,
}

/// The answer, in the same order.
#[derive(Debug, Serialize, Deserialize)]
pub struct Confirmed {
    /// The store generation in which each was acknowledged; `None` when it is not held.
    pub held: Vec<Option<Generation>>,
}

/// `POST /blob/<digest>/hold`: hold it durably.
#[derive(Debug, Serialize, Deserialize)]
pub struct HoldFrom {
    /// Nodes that hold it, best first.
    pub sources: Vec<NodeId>,
}

/// `POST /cache/blob/<digest>/keep`: keep a cached copy.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeepFrom {
    /// Nodes that have it.
    pub sources: Vec<NodeId>,
    /// The repository that its upstream gave it under, if that is known.
    #[serde(default)]
    pub origin: Option<RepoName>,
    /// That repository is for known users only. A node that takes it for everybody's keeps no copy then.
    #[serde(default)]
    pub for_user: bool,
}

/// What a home says of an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claimed {
    /// The sealed ticket to go on with.
    pub ticket: String,
    /// Bytes that the home has.
    pub length: u64,
    /// The bytes are held already; nothing can be appended.
    pub closed: bool,
}

/// What a mirror says of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Length {
    /// Bytes that it has.
    pub length: u64,
}

/// A blob is held.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finished {
    /// Its size in bytes.
    pub size: u64,
    /// By which nodes.
    pub evidence: Vec<Evidence>,
}

/// The query of all upload requests; each uses what it needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct UploadQuery {
    /// The offset that the body begins at.
    pub at: Option<u64>,
    /// How many bytes there must be.
    pub length: Option<u64>,
    /// The digest that the content must have.
    pub digest: Option<Digest>,
    /// The algorithm of the digest that will close the upload.
    pub hint: Option<Hint>,
    /// Become the home, since the ticket's home does not answer.
    #[serde(default)]
    pub takeover: bool,
    /// This is for the last request of the upload, which may come with a ticket from before the last
    /// takeover.
    #[serde(default)]
    pub closing: bool,
    /// Begin from nothing, whatever the mirror has.
    #[serde(default)]
    pub reset: bool,
}

impl UploadQuery {
    /// The query string; every value is plain text.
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
