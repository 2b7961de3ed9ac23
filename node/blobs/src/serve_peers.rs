//! Serves peers' requests for this node's blobs. This is the server side of [`crate::peers`].
//!
//! Only peers are served. A request involves a third node only if this node must store a blob that it lacks, or
//! become the coordinator of an upload.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router, middleware};
use futures::StreamExt as _;
use http::{HeaderMap, StatusCode, header};
use trow_raft_types::Digest;

use super::durability::LocalReplicas;
use super::uploads::{self, Uploads};
use crate::peers::handler::{FaultResponse, JsonReply, require_peer};
use crate::peers::wire::{self, ConfirmRequest, ConfirmResponse, Fault, ReplicateRequest, StoredBlob};
use crate::peers::{range, streaming_body};
use crate::store::ReadError;

const OCTETS: &str = "application/octet-stream";

/// Returns the router for the peer listener's HTTP/1.1 side.
pub fn router(blobs: LocalReplicas, uploads: Arc<Uploads>) -> Router {
    Router::new()
        .route("/blob/{digest}", get(blob))
        .route("/blob/{digest}/hold", post(replicate))
        .route("/blob/{digest}/verify/{max_age_s}", post(verify))
        .route("/confirm", post(confirm))
        .layer(DefaultBodyLimit::max(wire::REQUEST_MAX))
        .with_state(blobs)
        .merge(uploads::router(uploads))
        .layer(middleware::from_fn(require_peer))
}

/// Handles `GET` and `HEAD`. Only `HEAD` returns the time of the last verification.
async fn blob(
    State(LocalReplicas { store, .. }): State<LocalReplicas>,
    Path(digest): Path<Digest>,
    method: http::Method,
    headers: HeaderMap,
) -> Result<Response, FaultResponse> {
    let Some(size) = store.size_of(&digest) else {
        // A client's pull expects the blob here.
        if headers.contains_key(header::RANGE) {
            store.report_missing(&digest);
        }
        return Err(Fault::Unknown.into());
    };
    let mut reply = Response::builder().header(wire::SIZE, size).header(header::CONTENT_TYPE, OCTETS);
    let range = match headers.get(header::RANGE) {
        None => 0..size,
        Some(range) => {
            let range = range.to_str().ok().and_then(|text| range::parse(text, size));
            reply = reply.status(StatusCode::PARTIAL_CONTENT);
            // The protocol has no fault for a range outside the blob. This one at least reports the blob's size.
            range.ok_or(Fault::OutOfOrder { have: size })?
        }
    };
    if method == http::Method::HEAD {
        if let Some(at) = store.verified_at(&digest) {
            reply = reply.header(wire::VERIFIED_AT, at);
        }
        return reply.body(Body::empty()).map_err(|error| Fault::unavailable(error).into());
    }
    let length = range.end - range.start;
    // A node that relays a pull always sends a range.
    let body = match headers.contains_key(header::RANGE) {
        true => store.open_blob(&digest, Some(range)).await,
        false => store.open_for_replication(&digest).await,
    };
    let body = body.map_err(|error| match error {
        ReadError::NotFound | ReadError::Corrupt { .. } => Fault::Unknown,
        ReadError::Store(error) => Fault::unavailable(error),
    })?;
    let body = streaming_body(body.map(|item| item.map_err(std::io::Error::other)));
    reply.header(header::CONTENT_LENGTH, length).body(body).map_err(|error| Fault::unavailable(error).into())
}

async fn confirm(
    State(blobs): State<LocalReplicas>,
    Json(question): Json<ConfirmRequest>,
) -> JsonReply<ConfirmResponse> {
    if question.digests.len() > wire::CONFIRM_MAX {
        return Err(Fault::TooMany.into());
    }
    let mut held = Vec::with_capacity(question.digests.len());
    for digest in &question.digests {
        let confirmed = blobs.store.confirm(digest).await.map_err(Fault::unavailable)?;
        held.push(confirmed.map(|held| held.generation));
    }
    Ok(Json(ConfirmResponse { held }))
}

async fn verify(
    State(blobs): State<LocalReplicas>,
    Path((digest, max_age_s)): Path<(Digest, u64)>,
) -> Json<bool> {
    Json(blobs.store.is_intact(&digest, Duration::from_secs(max_age_s)).await)
}

async fn replicate(
    State(blobs): State<LocalReplicas>,
    Path(digest): Path<Digest>,
    Json(from): Json<ReplicateRequest>,
) -> JsonReply<StoredBlob> {
    Ok(Json(blobs.ensure_replica(&digest, &from.sources).await?))
}
