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
use axum::{Extension, Json, Router, middleware};
use futures::StreamExt as _;
use http::{HeaderMap, StatusCode, header};
use trow_api_oci::ByteStream;
use trow_cluster::call::require_peer;
use trow_raft_consensus::PeerId;
use trow_raft_types::{Digest, NodeId};

use super::durability::LocalReplicas;
use super::uploads::{self, Uploads};
use crate::peers::handler::{FaultResponse, JsonReply};
use crate::peers::wire::{
    self, Announcement, ConfirmRequest, ConfirmResponse, Fault, ReplicateRequest, StoredBlob,
};
use crate::peers::{range, streaming_body};
use crate::read_cache::{FillKey, ReadCache};
use crate::store::{ReadError, Store};

const OCTETS: &str = "application/octet-stream";

/// Returns the router for the peer listener's HTTP/1.1 side.
pub fn router(blobs: LocalReplicas, cache: ReadCache, uploads: Arc<Uploads>) -> Router {
    Router::new()
        .route("/blob/{digest}", get(blob).with_state((blobs.store.clone(), cache.clone())))
        .route("/blob/{digest}/announce", post(announce).with_state(cache))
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
    State((store, cache)): State<(Store, ReadCache)>,
    Path(digest): Path<Digest>,
    method: http::Method,
    headers: HeaderMap,
) -> Result<Response, FaultResponse> {
    let Some(size) = store.size_of(&digest) else {
        if let Some((size, body)) = from_read_cache(&cache, digest, &headers).await {
            let reply = Response::builder().status(StatusCode::PARTIAL_CONTENT).header(wire::SIZE, size);
            return reply.body(streaming_body(body)).map_err(|error| Fault::unavailable(error).into());
        }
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

/// Opens the requested range in the read cache, if the request allows it. Also returns the blob's size.
async fn from_read_cache(
    cache: &ReadCache,
    digest: Digest,
    headers: &HeaderMap,
) -> Option<(u64, ByteStream)> {
    headers.get(wire::READ_CACHE)?;
    let size = headers.get(wire::SIZE)?.to_str().ok()?.parse().ok()?;
    let range = range::parse(headers.get(header::RANGE)?.to_str().ok()?, size)?;
    let key = FillKey::pushed(digest, size);
    // A fill adds its copy before it ends, so this order misses neither.
    match cache.follow_now(&key, range.clone()) {
        Some(body) => Some((size, body)),
        None => Some((size, cache.open_copy(&key, range).await?.body)),
    }
}

async fn announce(
    State(cache): State<ReadCache>,
    Extension(PeerId(node)): Extension<PeerId>,
    Path(digest): Path<Digest>,
    Json(announcement): Json<Announcement>,
) -> Json<Option<NodeId>> {
    Json(cache.announce(node, digest, announcement))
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
