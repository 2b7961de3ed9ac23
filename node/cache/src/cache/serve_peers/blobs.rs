//! Peer endpoints to read a cached blob, check for its presence, store a replica, or download it ahead of clients.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{HeaderMap, StatusCode, header};
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_blobs::peers::handler::{FaultResponse, JsonReply, repo_from_headers};
use trow_blobs::peers::wire::{
    self, Fault, ListedSizeRequest, PrefetchRequest, ReplicateCachedRequest, WarmBlobRequest,
};
use trow_blobs::peers::{range, streaming_body};
use trow_raft_types::Digest;

use crate::cache::blobs::{PrefetchError, UpstreamBlobs};
use crate::cache::credential_sync::check_peer_access;
use crate::cache::errors;
use crate::cache::failover::check_can_fetch;
use crate::cache::local_blobs::BlobRequest;

const OCTETS: &str = "application/octet-stream";

/// Returns the routes, without the peer listener's middleware.
pub fn routes(blobs: Arc<UpstreamBlobs>) -> Router {
    Router::new()
        .route("/cache/blob/{digest}", get(blob))
        .route("/cache/blob/{digest}/keep", post(keep))
        .route("/cache/blob/{digest}/warm", post(warm))
        .route("/cache/blob/{digest}/prefetch", post(prefetch))
        .route("/cache/size", post(upstream_size))
        .with_state(blobs)
}

/// `GET` streams the blob from the store or a fill, and may start one. `HEAD` only reports local presence.
async fn blob(
    State(blobs): State<Arc<UpstreamBlobs>>,
    Path(digest): Path<Digest>,
    method: http::Method,
    headers: HeaderMap,
) -> Result<Response, FaultResponse> {
    let fetcher = &blobs.fetcher;
    // Before the index is loaded, cached blobs would look like pushed ones.
    fetcher.local.store.indexed().await;
    let mut reply = Response::builder().header(header::CONTENT_TYPE, OCTETS);
    let failed = |error: http::Error| FaultResponse(Fault::unavailable(error));
    let name = UpstreamName::from_stored(&repo_from_headers(&headers)?).ok_or(Fault::Unknown)?;
    let public = &fetcher.local.origins.public;
    let for_user = headers.contains_key(wire::FOR_USER);
    if public.check_peer(&name, for_user)? {
        public.check_blob(&name, &digest).await.map_err(|error| match error {
            PullError::LoginNeeded => errors::to_peer(error),
            // The caller tries another node.
            error => Fault::unavailable(error),
        })?;
    }
    if method == http::Method::HEAD {
        let size = match fetcher.local.size(&name, &digest) {
            Some(size) => size,
            None => {
                reply = reply.header(wire::DOWNLOADING, "1");
                fetcher.fills.in_flight_size(&name, &digest).ok_or(Fault::Unknown)?
            }
        };
        return reply.header(wire::SIZE, size).body(Body::empty()).map_err(failed);
    }
    let size = headers.get(wire::SIZE).and_then(|size| size.to_str().ok()?.parse().ok());
    let size: u64 = size.ok_or(Fault::Unknown)?;
    let range = match headers.get(header::RANGE) {
        None => 0..size,
        Some(range) => {
            let range = range.to_str().ok().and_then(|text| range::parse(text, size));
            reply = reply.status(StatusCode::PARTIAL_CONTENT);
            range.ok_or(Fault::OutOfOrder { have: size })?
        }
    };
    let length = range.end - range.start;
    let request = BlobRequest { name, digest, size, range, for_user };
    let opened = match headers.contains_key(wire::ONLY_IF_CACHED) {
        true => match fetcher.open_present(&request).await.map_err(errors::to_peer)? {
            Some(opened) => opened,
            None if headers.contains_key(wire::READ_CACHE) => {
                fetcher.open_in_read_cache(&request).await.ok_or(Fault::Unknown)?
            }
            None => return Err(Fault::Unknown.into()),
        },
        false => match check_can_fetch(&fetcher.upstream.registries, &request.name) {
            Ok(()) => fetcher.open(&request).await.map_err(errors::to_peer)?,
            Err(declined) => fetcher.open_local(&request).await.map_err(errors::to_peer)?.ok_or(declined)?,
        },
    };
    if let Some(origin) = opened.origin {
        reply = reply.header(wire::ORIGIN, origin.as_str());
    }
    let reply = reply.header(wire::SIZE, size).header(header::CONTENT_LENGTH, length);
    reply.body(streaming_body(opened.source.body)).map_err(failed)
}

/// Queries the upstream for a blob's size, for a node that could not.
async fn upstream_size(
    State(blobs): State<Arc<UpstreamBlobs>>,
    Json(ListedSizeRequest { repo, blob, for_user }): Json<ListedSizeRequest>,
) -> JsonReply<u64> {
    let registries = &blobs.fetcher.upstream.registries;
    let name = UpstreamName::from_stored(&repo).ok_or(Fault::Unknown)?;
    check_peer_access(registries, &name, for_user)?;
    check_can_fetch(registries, &name)?;
    Ok(Json(blobs.upstream_size(&name, &blob).await.map_err(errors::to_peer)?))
}

/// Fetches the blob from another node and caches it, unless this node already has it.
async fn keep(
    State(blobs): State<Arc<UpstreamBlobs>>,
    Path(digest): Path<Digest>,
    Json(from): Json<ReplicateCachedRequest>,
) -> JsonReply<()> {
    blobs.fetcher.local.store.indexed().await;
    Ok(Json(blobs.replicas.store(&digest, from).await?))
}

/// Fetches the blob, so that this node can serve it without its peers.
async fn warm(
    State(blobs): State<Arc<UpstreamBlobs>>,
    Path(digest): Path<Digest>,
    Json(blob): Json<WarmBlobRequest>,
) -> JsonReply<()> {
    blobs.fetcher.local.store.indexed().await;
    Ok(Json(blobs.warm(&digest, &blob).await?))
}

/// Downloads the blob in the background.
async fn prefetch(
    State(blobs): State<Arc<UpstreamBlobs>>,
    Path(digest): Path<Digest>,
    Json(PrefetchRequest { repo, size, for_user }): Json<PrefetchRequest>,
) -> JsonReply<()> {
    blobs.fetcher.local.store.indexed().await;
    let registries = &blobs.fetcher.upstream.registries;
    let name = UpstreamName::from_stored(&repo).ok_or(Fault::Unknown)?;
    check_peer_access(registries, &name, for_user)?;
    check_can_fetch(registries, &name)?;
    Ok(Json(blobs.prefetch_here(&name, digest, size).await.map_err(|error| match error {
        PrefetchError::NoSpace => Fault::NoSpace,
        PrefetchError::Pull(error) => errors::to_peer(error),
    })?))
}
