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

use super::durability::LocalHolder;
use super::uploads::{self, Uploads};
use crate::peers::answer::{JsonReply, Refused, only_peers};
use crate::peers::wire::{self, Confirm, Confirmed, Fault, Finished, HoldFrom};
use crate::peers::{body_of, range};
use crate::store::ReadError;

const OCTETS: &str = "application/octet-stream";

/// Returns the router for the peer listener's HTTP/1.1 side.
pub fn router(blobs: LocalHolder, uploads: Arc<Uploads>) -> Router {
    Router::new()
        .route("/blob/{digest}", get(blob))
        .route("/blob/{digest}/hold", post(hold))
        .route("/blob/{digest}/verify/{max_age_s}", post(verify))
        .route("/confirm", post(confirm))
        .layer(DefaultBodyLimit::max(wire::REQUEST_MAX))
        .with_state(blobs)
        .merge(uploads::router(uploads))
        .layer(middleware::from_fn(only_peers))
}

/// Handles `GET` and `HEAD`. Only `HEAD` returns the time of the last verification.
async fn blob(
    State(LocalHolder { store, .. }): State<LocalHolder>,
    Path(digest): Path<Digest>,
    method: http::Method,
    headers: HeaderMap,
) -> Result<Response, Refused> {
    let Some(size) = store.has(&digest) else {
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
        false => store.open_to_copy(&digest).await,
    };
    let body = body.map_err(|error| match error {
        ReadError::NotHere | ReadError::Damaged { .. } => Fault::Unknown,
        ReadError::Store(error) => Fault::unavailable(error),
    })?;
    let body = body_of(body.map(|item| item.map_err(std::io::Error::other)));
    reply.header(header::CONTENT_LENGTH, length).body(body).map_err(|error| Fault::unavailable(error).into())
}

async fn confirm(State(blobs): State<LocalHolder>, Json(question): Json<Confirm>) -> JsonReply<Confirmed> {
    if question.digests.len() > wire::CONFIRM_MAX {
        return Err(Fault::TooMany.into());
    }
    let mut held = Vec::with_capacity(question.digests.len());
    for digest in &question.digests {
        let confirmed = blobs.store.confirm(digest).await.map_err(Fault::unavailable)?;
        held.push(confirmed.map(|held| held.generation));
    }
    Ok(Json(Confirmed { held }))
}

async fn verify(
    State(blobs): State<LocalHolder>,
    Path((digest, max_age_s)): Path<(Digest, u64)>,
) -> Json<bool> {
    Json(blobs.store.is_intact(&digest, Duration::from_secs(max_age_s)).await)
}

async fn hold(
    State(blobs): State<LocalHolder>,
    Path(digest): Path<Digest>,
    Json(from): Json<HoldFrom>,
) -> JsonReply<Finished> {
    Ok(Json(blobs.hold(&digest, &from.sources).await?))
}
