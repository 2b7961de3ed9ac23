//! What nodes ask each other about blobs, over HTTP/1.1 with certificates on both sides.
//!
//! [`PeerBlobs`] asks: a file here for each kind of question. What a node answers is in [`crate::blobs`] and
//! in [`crate::proxy::cache`], which use this module and not the other way round. [`wire`] has the forms of
//! both. Whom to ask is the caller's choice, and so is the check of digests: nothing that arrives is trusted
//! here.

pub(crate) mod answer;
mod blobs;
mod cached;
mod client;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod manifests;
pub(crate) mod range;
pub mod wire;

use axum::body::Body;
use futures::Stream;
use trow_raft_types::NodeId;

pub use blobs::{Fetched, HeldBlob};
pub use cached::Wanted;
#[cfg(test)]
pub use client::Call;
pub use client::{LONG, PeerBlobs, QUICK};
use wire::Fault;

/// Why a peer did not do what it was asked.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PeerError {
    /// It did not answer, so that it may have done it or not.
    #[error("{node} did not respond: {why}")]
    Unreachable {
        /// Who.
        node: NodeId,
        /// For the log.
        why: String,
    },
    /// It said no, and why.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// A body of what `stream` yields. An error in it breaks the connection off, so that nobody takes the part
/// for the whole.
pub(crate) fn body_of(stream: impl Stream<Item = std::io::Result<bytes::Bytes>> + Send + 'static) -> Body {
    Body::from_stream(stream)
}
