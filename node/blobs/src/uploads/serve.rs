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
use crate::peers::handler::{JsonReply, repo_from_headers};
use crate::peers::wire::{self, Fault, ReplicaLength, StoredBlob, UploadQuery, UploadStatus};

/// Returns the routes, which must be served only to peers.
pub fn router(uploads: Arc<Uploads>) -> Router {
    Router::new()
        .route("/upload", post(begin).get(progress).patch(append).delete(cancel))
        .route("/upload/claim", post(claim))
        .route("/upload/hold", post(finish))
        .route("/mirror", post(replica_open).patch(replica_append).delete(replica_discard))
        .route("/mirror/hold", post(replica_persist))
        .route("/mirror/cut-off", post(replica_interrupted))
        .with_state(uploads)
}

async fn begin(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
) -> JsonReply<UploadStatus> {
    let repo = repo_from_headers(&headers)?;
    Ok(Json(uploads.coordinator.begin(&repo, query.hint.map(Into::into)).await?))
}

async fn claim(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
) -> JsonReply<UploadStatus> {
    let (repo, ticket) = upload_from_headers(&uploads, &headers)?;
    Ok(Json(uploads.failover.claim(&repo, &ticket, query.takeover, query.closing).await?))
}

async fn progress(State(uploads): State<Arc<Uploads>>, headers: HeaderMap) -> JsonReply<UploadStatus> {
    let (repo, ticket) = upload_from_headers(&uploads, &headers)?;
    Ok(Json(uploads.coordinator.progress(&repo, &ticket).await?))
}

async fn append(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
    body: Body,
) -> JsonReply<UploadStatus> {
    let (repo, ticket) = upload_from_headers(&uploads, &headers)?;
    Ok(Json(uploads.coordinator.append(&repo, &ticket, query.at, drain_on_drop(body)).await?))
}

async fn finish(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
    body: Body,
) -> JsonReply<StoredBlob> {
    let (repo, ticket) = upload_from_headers(&uploads, &headers)?;
    let digest = query.digest.ok_or(Fault::Unknown)?;
    Ok(Json(uploads.coordinator.finish(&repo, &ticket, &digest, query.at, drain_on_drop(body)).await?))
}

async fn cancel(State(uploads): State<Arc<Uploads>>, headers: HeaderMap) -> JsonReply<()> {
    let (repo, ticket) = upload_from_headers(&uploads, &headers)?;
    Ok(Json(uploads.coordinator.cancel(&repo, &ticket).await?))
}

async fn replica_open(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
) -> JsonReply<ReplicaLength> {
    let (repo, ticket) = upload_from_headers(&uploads, &headers)?;
    Ok(Json(uploads.replica.open(&repo, &ticket, query.reset).await?))
}

async fn replica_append(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
    body: Body,
) -> JsonReply<ReplicaLength> {
    let (repo, ticket) = upload_from_headers(&uploads, &headers)?;
    let at = query.at.ok_or(Fault::Unknown)?;
    Ok(Json(uploads.replica.append(&repo, &ticket, at, drain_on_drop(body)).await?))
}

async fn replica_persist(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
    body: Body,
) -> JsonReply<StoredBlob> {
    let (repo, ticket) = upload_from_headers(&uploads, &headers)?;
    let (digest, length) = query.digest.zip(query.length).ok_or(Fault::Unknown)?;
    if let Some(at) = query.at {
        uploads.replica.append(&repo, &ticket, at, drain_on_drop(body)).await?;
    }
    Ok(Json(uploads.replica.persist(&repo, &ticket, &digest, length).await?))
}

async fn replica_interrupted(
    State(uploads): State<Arc<Uploads>>,
    Query(query): Query<UploadQuery>,
    headers: HeaderMap,
) -> JsonReply<()> {
    let (repo, ticket) = upload_from_headers(&uploads, &headers)?;
    Ok(Json(uploads.replica.mark_interrupted(&repo, &ticket, query.length.ok_or(Fault::Unknown)?).await?))
}

async fn replica_discard(State(uploads): State<Arc<Uploads>>, headers: HeaderMap) -> JsonReply<()> {
    let (repo, ticket) = upload_from_headers(&uploads, &headers)?;
    Ok(Json(uploads.replica.discard(&repo, &ticket).await?))
}

/// Parses the repository and verifies the ticket in a request's headers.
fn upload_from_headers(uploads: &Uploads, headers: &HeaderMap) -> Result<(RepoName, Ticket), Fault> {
    let repo = repo_from_headers(headers)?;
    let text = headers.get(wire::TICKET).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let ticket = uploads.issuer.open(&repo, text).map_err(|_| Fault::Unknown)?;
    Ok((repo, ticket))
}
