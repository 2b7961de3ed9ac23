//! Serves peers' requests about the uploads for which this node is the coordinator or a replica.
//!
//! Every ticket is verified with the cluster's key before it is trusted.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Query, State};
use axum::routing::post;
use axum::{Json, Router};
use http::HeaderMap;
use trow_api_oci::drain_on_drop;
use trow_raft_types::RepoName;

use super::Uploads;
use super::ticket::Ticket;
use crate::peers::answer::{JsonReply, repo_of};
use crate::peers::wire::{self, Claimed, Fault, Finished, Length, UploadQuery};

/// Returns the routes, which must be served only to peers.
pub fn router(uploads: Arc<Uploads>) -> Router {
    Router::new()
        .route("/upload", post(begin).get(progress).patch(append).delete(cancel))
        .route("/upload/claim", post(claim))
        .route("/upload/hold", post(finish))
        .route("/mirror", post(mirror_open).patch(mirror_append).delete(mirror_discard))
        .route("/mirror/hold", post(mirror_hold))
        .route("/mirror/cut-off", post(mirror_cut_off))
        .with_state(uploads)
}

async fn begin(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
) -> JsonReply<Claimed> {
    let repo = repo_of(&headers)?;
    Ok(Json(uploads.home.begin(&repo, query.hint.map(Into::into)).await?))
}

async fn claim(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
) -> JsonReply<Claimed> {
    let (repo, ticket) = upload_of(&uploads, &headers)?;
    Ok(Json(uploads.hand_over.claim(&repo, &ticket, query.takeover, query.closing).await?))
}

async fn progress(State(uploads): State<Arc<Uploads>>, headers: HeaderMap) -> JsonReply<Claimed> {
    let (repo, ticket) = upload_of(&uploads, &headers)?;
    Ok(Json(uploads.home.progress(&repo, &ticket).await?))
}

async fn append(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
    body: Body,
) -> JsonReply<Claimed> {
    let (repo, ticket) = upload_of(&uploads, &headers)?;
    Ok(Json(uploads.home.append(&repo, &ticket, query.at, drain_on_drop(body)).await?))
}

async fn finish(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
    body: Body,
) -> JsonReply<Finished> {
    let (repo, ticket) = upload_of(&uploads, &headers)?;
    let digest = query.digest.ok_or(Fault::Unknown)?;
    Ok(Json(uploads.home.finish(&repo, &ticket, &digest, query.at, drain_on_drop(body)).await?))
}

async fn cancel(State(uploads): State<Arc<Uploads>>, headers: HeaderMap) -> JsonReply<()> {
    let (repo, ticket) = upload_of(&uploads, &headers)?;
    Ok(Json(uploads.home.cancel(&repo, &ticket).await?))
}

async fn mirror_open(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
) -> JsonReply<Length> {
    let (repo, ticket) = upload_of(&uploads, &headers)?;
    Ok(Json(uploads.mirror.open(&repo, &ticket, query.reset).await?))
}

async fn mirror_append(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
    body: Body,
) -> JsonReply<Length> {
    let (repo, ticket) = upload_of(&uploads, &headers)?;
    let at = query.at.ok_or(Fault::Unknown)?;
    Ok(Json(uploads.mirror.append(&repo, &ticket, at, drain_on_drop(body)).await?))
}

async fn mirror_hold(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
    body: Body,
) -> JsonReply<Finished> {
    let (repo, ticket) = upload_of(&uploads, &headers)?;
    let (digest, length) = query.digest.zip(query.length).ok_or(Fault::Unknown)?;
    if let Some(at) = query.at {
        uploads.mirror.append(&repo, &ticket, at, drain_on_drop(body)).await?;
    }
    Ok(Json(uploads.mirror.hold(&repo, &ticket, &digest, length).await?))
}

async fn mirror_cut_off(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
) -> JsonReply<()> {
    let (repo, ticket) = upload_of(&uploads, &headers)?;
    Ok(Json(uploads.mirror.cut_off(&repo, &ticket, query.length.ok_or(Fault::Unknown)?).await?))
}

async fn mirror_discard(State(uploads): State<Arc<Uploads>>, headers: HeaderMap) -> JsonReply<()> {
    let (repo, ticket) = upload_of(&uploads, &headers)?;
    Ok(Json(uploads.mirror.discard(&repo, &ticket).await?))
}

/// Parses the repository and verifies the ticket in a request's headers.
fn upload_of(uploads: &Uploads, headers: &HeaderMap) -> Result<(RepoName, Ticket), Fault> {
    let repo = repo_of(headers)?;
    let text = headers.get(wire::TICKET).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let ticket = uploads.issuer.open(&repo, text).map_err(|_| Fault::Unknown)?;
    Ok((repo, ticket))
}
