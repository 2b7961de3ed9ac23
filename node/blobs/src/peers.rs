//! The client side of the blob protocol between nodes, over HTTP/1.1 with mutual TLS.
//!
//! [`PeerBlobs`] is the client, with one file for each kind of request. The handlers are in [`crate`]
//! and `trow_cache::cache`, which depend on this module. [`wire`] defines the messages. The caller chooses
//! the peer and verifies digests: this module trusts nothing that it receives.

mod blobs;
mod cached;
mod client;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
pub mod handler;
mod manifests;
pub mod range;
pub mod wire;

use axum::body::Body;
use futures::Stream;
use trow_raft_types::NodeId;

pub use blobs::{BlobStat, FetchedBlob};
pub use cached::CachedBlobRequest;
pub use client::{LONG_TIMEOUT, PeerBlobs};
pub use trow_cluster::client::{SHORT_TIMEOUT, Transport};
use wire::Fault;

/// The reason why a request to a peer failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PeerError {
    /// The peer did not respond, so the outcome is unknown.
    #[error("{node} did not respond: {why}")]
    Unreachable {
        /// The peer.
        node: NodeId,
        /// The cause, for logging.
        why: String,
    },
    /// The peer responded with an error.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// Wraps `stream` in a body. An error aborts the connection, so that partial data is never taken as complete.
pub fn streaming_body(stream: impl Stream<Item = std::io::Result<bytes::Bytes>> + Send + 'static) -> Body {
    Body::from_stream(stream)
}
