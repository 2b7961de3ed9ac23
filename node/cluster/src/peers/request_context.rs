//! Propagates a client's request ID to the peers that serve the request, so that their logs include it.
//!
//! The ID is a header in blob requests, and metadata of the same name in gRPC calls. Calls that serve no client
//! request, such as heartbeats and polls, have no ID and open no span.

use http::HeaderMap;
use tonic::metadata::{MetadataMap, MetadataValue};
use tracing::Span;
use trow_api_oci::http::request_id::{self, RequestId};
use trow_raft_types::NodeId;

use super::traffic::Kind;
use crate::trace_context;

/// [`request_id::HEADER`] as a key of gRPC metadata.
const KEY: &str = "x-request-id";

/// Adds the ID and trace context of the current request, if there is one.
pub fn annotate(metadata: &mut MetadataMap) {
    let Some(id) = request_id::current() else { return };
    trace_context::add_to_metadata(metadata);
    if let Ok(value) = MetadataValue::try_from(id.to_string()) {
        metadata.insert(KEY, value);
    }
}

/// Returns the span for a peer's call, if the call serves a client request.
pub(super) fn span(headers: &HeaderMap, peer: NodeId, kind: Kind, path: &str) -> Option<Span> {
    headers.contains_key(request_id::HEADER).then(|| {
        let id = RequestId::accept(headers);
        let span = tracing::info_span!("peer request", request_id = %id, %peer, kind = kind.as_str(), path);
        trace_context::adopt(&span, headers);
        span
    })
}
