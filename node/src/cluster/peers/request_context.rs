//! Passes a client's request id on to the peers that work for the request, so that their log lines have it too.
//!
//! It travels as a header of blob requests, and as metadata of the same name of gRPC calls. Calls that serve no request
//! (heartbeats, polls) have none, and open no span.

use http::HeaderMap;
use tonic::metadata::{MetadataMap, MetadataValue};
use tracing::Span;
use trow_api_oci::http::request_id::{self, RequestId};
use trow_raft_types::NodeId;

use super::traffic::Kind;
use crate::traces;

/// [`request_id::HEADER`] as a key of gRPC metadata.
const KEY: &str = "x-request-id";

/// Adds the id and the trace of the request that this task works for, if there is one.
pub fn annotate(metadata: &mut MetadataMap) {
    let Some(id) = request_id::current() else { return };
    traces::name_in_call(metadata);
    if let Ok(value) = MetadataValue::try_from(id.to_string()) {
        metadata.insert(KEY, value);
    }
}

/// The span for a peer's call, if it works for a client's request.
pub(super) fn span(headers: &HeaderMap, peer: NodeId, kind: Kind, path: &str) -> Option<Span> {
    headers.contains_key(request_id::HEADER).then(|| {
        let id = RequestId::accept(headers);
        let span = tracing::info_span!("peer request", request_id = %id, %peer, kind = kind.as_str(), path);
        traces::adopt(&span, headers);
        span
    })
}
