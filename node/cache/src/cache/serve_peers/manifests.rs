//! Peer endpoints to request manifests and lists from this fetcher.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use trow_api_spec::UpstreamName;
use trow_blobs::peers::answer::{JsonReply, Refused};
use trow_blobs::peers::wire::{
    AskHas, AskList, AskListedSize, AskManifest, CONFIRM_MAX, Fault, Has, KnownLogins, ListedSizeAnswer,
};
use trow_raft_types::RepoName;

use crate::cache::lists;
use crate::cache::local_blobs::LocalBlobs;
use crate::cache::local_manifests::LocalManifests;
use crate::cache::logins::may_tell;
use crate::cache::manifests::Manifests;
use crate::upstream::Registries;

/// The state shared by the handlers.
#[derive(Clone)]
pub struct Answers {
    pub registries: Registries,
    pub local_manifests: Arc<LocalManifests>,
    pub local_blobs: LocalBlobs,
    pub manifests: Arc<Manifests>,
    pub lists: Arc<lists::Lists>,
}

impl Answers {
    /// Returns the repository's upstream name, if its content may be sent to the calling node.
    fn may_tell(&self, repo: &RepoName, for_user: bool) -> Option<UpstreamName> {
        UpstreamName::from_stored(repo).filter(|name| may_tell(&self.registries, name, for_user).is_ok())
    }
}

/// Returns the routes, without the peer listener's middleware.
pub fn routes(answers: Answers) -> Router {
    Router::new()
        .route("/cache/manifest", post(manifest))
        .route("/cache/list", post(list))
        .route("/cache/lists", post(lists))
        .route("/cache/has", post(has))
        .route("/cache/logins", get(logins))
        .with_state(answers)
}

async fn manifest(
    State(answers): State<Answers>,
    Json(question): Json<AskManifest>,
) -> Result<Response, Refused> {
    let told = answers.manifests.for_peer(question).await?;
    Ok(Response::new(Body::from(told)))
}

async fn list(State(answers): State<Answers>, Json(question): Json<AskList>) -> Result<Response, Refused> {
    let told = answers.lists.for_peer(question).await?;
    Ok(Response::new(Body::from(told)))
}

/// Returns a blob's size if an in-memory manifest lists it. The caller checks the metadata store itself.
async fn lists(
    State(answers): State<Answers>,
    Json(question): Json<AskListedSize>,
) -> Json<ListedSizeAnswer> {
    let AskListedSize { repo, blob, for_user } = question;
    let size = answers
        .may_tell(&repo, for_user)
        .and_then(|_| answers.local_manifests.recent_size_of_blob(&repo, &blob));
    Json(ListedSizeAnswer { size })
}

async fn logins(State(answers): State<Answers>) -> Json<KnownLogins> {
    Json(answers.registries.login_history().known())
}

async fn has(State(answers): State<Answers>, Json(question): Json<AskHas>) -> JsonReply<Has> {
    let AskHas { digests, repo, for_user } = question;
    if digests.len() > CONFIRM_MAX {
        return Err(Fault::TooMany.into());
    }
    let has = |digest| match &repo {
        None => answers.local_blobs.store.has(digest).is_some(),
        Some(repo) => answers
            .may_tell(repo, for_user)
            .is_some_and(|name| answers.local_blobs.size(&name, digest).is_some()),
    };
    Ok(Json(Has { has: digests.iter().map(has).collect() }))
}
