//! Peer endpoints to request manifests and lists from this fetcher.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use trow_api_spec::UpstreamName;
use trow_blobs::peers::handler::{FaultResponse, JsonReply};
use trow_blobs::peers::wire::{
    CONFIRM_MAX, Fault, HasRequest, HasResponse, KnownCredentials, ListRequest, ListedSizeRequest,
    ListedSizeResponse, ManifestRequest, PullReport, ReachedRequest, ReachedResponse,
};
use trow_raft_types::RepoName;

use crate::cache::credential_sync::check_peer_access;
use crate::cache::lists;
use crate::cache::local_blobs::LocalBlobs;
use crate::cache::local_manifests::LocalManifests;
use crate::cache::manifests::Manifests;
use crate::upstream::Registries;

/// The state shared by the handlers.
#[derive(Clone)]
pub struct HandlerState {
    pub registries: Registries,
    pub local_manifests: Arc<LocalManifests>,
    pub local_blobs: LocalBlobs,
    pub manifests: Arc<Manifests>,
    pub lists: Arc<lists::Lists>,
}

impl HandlerState {
    /// Returns the repository's upstream name, if its content may be sent to the calling node.
    fn authorized_name(&self, repo: &RepoName, for_user: bool) -> Option<UpstreamName> {
        UpstreamName::from_stored(repo)
            .filter(|name| check_peer_access(&self.registries, name, for_user).is_ok())
    }
}

/// Returns the routes, without the peer listener's middleware.
pub fn routes(answers: HandlerState) -> Router {
    Router::new()
        .route("/cache/manifest", post(manifest))
        .route("/cache/list", post(list))
        .route("/cache/lists", post(listed_size))
        .route("/cache/has", post(has))
        .route("/cache/pulls", post(pulls))
        .route("/cache/logins", get(logins))
        .route("/cache/reached", post(reached))
        .with_state(answers)
}

async fn manifest(
    State(answers): State<HandlerState>,
    Json(question): Json<ManifestRequest>,
) -> Result<Response, FaultResponse> {
    let told = answers.manifests.serve_peer(question).await?;
    Ok(Response::new(Body::from(told)))
}

async fn list(
    State(answers): State<HandlerState>,
    Json(question): Json<ListRequest>,
) -> Result<Response, FaultResponse> {
    let told = answers.lists.serve_peer(question).await?;
    Ok(Response::new(Body::from(told)))
}

/// Returns a blob's size if an in-memory manifest lists it. The caller checks the metadata store itself.
async fn listed_size(
    State(answers): State<HandlerState>,
    Json(question): Json<ListedSizeRequest>,
) -> Json<ListedSizeResponse> {
    let ListedSizeRequest { repo, blob, for_user } = question;
    let size = answers
        .authorized_name(&repo, for_user)
        .and_then(|_| answers.local_manifests.recent_size_of_blob(&repo, &blob));
    Json(ListedSizeResponse { size })
}

async fn pulls(State(answers): State<HandlerState>, Json(report): Json<PullReport>) -> Json<()> {
    answers.manifests.pulls().record(report);
    Json(())
}

async fn logins(State(answers): State<HandlerState>) -> Json<KnownCredentials> {
    Json(answers.registries.credential_history().known())
}

async fn reached(
    State(answers): State<HandlerState>,
    Json(request): Json<ReachedRequest>,
) -> Json<ReachedResponse> {
    let (egress, hosts) = (answers.registries.egress(), request.hosts.iter().map(|host| host.parse().ok()));
    // Rounded up, so that a response just before the caller's failure does not appear to follow it.
    let ago_ms =
        |host: Option<_>| u64::try_from(egress.since_reached(&host?)?.as_micros().div_ceil(1000)).ok();
    let downloaded = hosts.clone().flatten().flat_map(|host| egress.downloaded(&host)).collect();
    Json(ReachedResponse { ago_ms: hosts.map(ago_ms).collect(), downloaded })
}

async fn has(
    State(answers): State<HandlerState>,
    Json(question): Json<HasRequest>,
) -> JsonReply<HasResponse> {
    let HasRequest { digests, repo, for_user } = question;
    if digests.len() > CONFIRM_MAX {
        return Err(Fault::TooMany.into());
    }
    let has = |digest| match &repo {
        None => answers.local_blobs.store.size_of(digest).is_some(),
        Some(repo) => answers
            .authorized_name(repo, for_user)
            .is_some_and(|name| answers.local_blobs.size(&name, digest).is_some()),
    };
    Ok(Json(HasResponse { has: digests.iter().map(has).collect() }))
}
