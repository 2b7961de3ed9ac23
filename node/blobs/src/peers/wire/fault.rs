//! The error that nodes return to each other, and its HTTP status codes.

use serde::{Deserialize, Serialize};
use trow_raft_types::Digest;

/// The reason why a node failed a request. It is the body of every non-2xx response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(tag = "fault", rename_all = "snake_case")]
pub enum Fault {
    /// The session or blob does not exist.
    #[error("not found on the node")]
    Unknown,
    /// The session has a new coordinator, or the ticket predates the last takeover.
    #[error("another node has taken over the upload (term {term})")]
    Stale {
        /// The session's term.
        term: u64,
    },
    /// The body does not start at the current end of the upload.
    #[error("the upload continues at offset {have}")]
    OutOfOrder {
        /// The number of bytes received so far.
        have: u64,
    },
    /// The content does not match the digest.
    #[error("the content does not match the digest")]
    DigestMismatch,
    /// The disk is full.
    #[error("no space left for blobs")]
    NoSpace,
    /// Too many sessions or staged bytes.
    #[error("too many uploads on this node")]
    TooMany,
    /// This upload alone exceeds the node's limit on staged bytes.
    #[error("the upload exceeds {limit} bytes")]
    TooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// The sender interrupted the body. The data received so far is kept.
    #[error("the body was interrupted: {why}")]
    BrokeOff {
        /// The cause, for logging.
        why: String,
    },
    /// The upstream did not provide the content, or was not contacted.
    #[error("{why}")]
    Upstream {
        /// The kind of failure.
        said: UpstreamFailure,
        /// The message for the client.
        why: String,
        /// The delay before a retry, in milliseconds.
        retry: u64,
        /// Whether the failure may be specific to the responding node. Earlier versions omit this.
        #[serde(default)]
        is_egress: bool,
    },
    /// A temporary failure. A retry may succeed.
    #[error("{why}")]
    Unavailable {
        /// The cause, for logging.
        why: String,
    },
}

/// The reason why an upstream provided no content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpstreamFailure {
    /// The upstream does not have the content.
    NotFound,
    /// `upstream.offline` is set, so no upstream is contacted.
    Offline,
    /// The configuration does not allow this upstream.
    Denied,
    /// The tag points to this digest, which is in cooldown.
    InCooldown(Digest),
    /// The upstream is unavailable.
    Unavailable,
    /// The upstream returned something other than the requested content.
    Bad,
    /// The repository is fetched with credentials, and the request did not set `for_user`.
    LoginNeeded,
}

impl Fault {
    /// Creates a [`Fault::Unavailable`] with this reason.
    pub fn unavailable(why: impl std::fmt::Display) -> Fault {
        Fault::Unavailable { why: why.to_string() }
    }

    /// Returns the HTTP status of the response.
    pub fn status(&self) -> http::StatusCode {
        use http::StatusCode;
        match self {
            Fault::Unknown => StatusCode::NOT_FOUND,
            Fault::Stale { .. } => StatusCode::CONFLICT,
            Fault::OutOfOrder { .. } => StatusCode::RANGE_NOT_SATISFIABLE,
            Fault::DigestMismatch | Fault::BrokeOff { .. } => StatusCode::BAD_REQUEST,
            Fault::NoSpace => StatusCode::INSUFFICIENT_STORAGE,
            Fault::TooMany => StatusCode::TOO_MANY_REQUESTS,
            Fault::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            // Never 404, which means that the path or the resource does not exist on the peer.
            Fault::Upstream { .. } => StatusCode::BAD_GATEWAY,
            Fault::Unavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}
