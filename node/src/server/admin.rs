//! Administration over HTTP: the paths below `/-/trow/v1/` on the client listener.
//!
//! But for those of [`browse`], all of them need the admin token or a right to the cluster. Without any, every path is 401,
//! whether it exists or not. What is said about other nodes was asked at that moment, or is at most two seconds old.

mod access;
pub mod audit;
pub mod backup;
mod blob;
pub mod browse;
mod cache;
pub mod distinct;
pub mod error;
mod health;
pub mod images;
pub mod lost;
pub mod members;
mod metadata;
mod partitions;
pub mod policy;
mod request;
mod robots;
pub mod status;
pub mod survey;
#[cfg(test)]
mod tests;
mod upgrade;
pub mod usage;
mod warm;
mod webhook;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use axum::{Json, Router};
use http::request::Parts;
use http::{Method, header};
use trow_api_admin::types::status::StatefulSetDocument;
use trow_api_admission::Explainer;
use trow_api_oci::Auth;
use trow_api_oci::auth::{Client, robot};
use trow_api_policy::access::{ClusterPermission, Permissions};
use trow_raft_consensus::Metadata;

use crate::blobs::ClusterBlobs;
use crate::observed::Observer;
use crate::proxy::warm::Warmer;
use crate::recovery::restore::Restore;
use crate::recovery::survivors::Survivors;
use crate::scrub::peers::AskMembers;
use crate::server::webhook_tls::Trust;
use error::AdminError;
use policy::AskOrigin;
use survey::{BlobsIn, Holds, IsHeard, Survey};

/// Says which StatefulSet this node belongs to, and how many Pods that asks for.
pub type StatefulSet = Arc<dyn Fn() -> Option<StatefulSetDocument> + Send + Sync>;

/// The parts of the node that administration uses. Cheap to clone.
#[derive(Clone)]
pub struct Admin {
    /// What the cluster agrees on.
    pub metadata: Metadata,
    /// The cluster's blobs.
    pub blobs: ClusterBlobs,
    /// Asks the members how they are.
    pub survey: Survey,
    /// Tells which members answer.
    pub is_heard: IsHeard,
    /// The status that was made last.
    pub last_status: status::LastStatus,
    /// Counts the blobs of partitions.
    pub blobs_in: BlobsIn,
    /// Pulls images from upstreams.
    pub warmer: Warmer,
    /// Decides about images as the webhook does.
    pub explainer: Explainer,
    /// Asks the members what they have observed.
    pub observer: Observer,
    /// Says what fills the disks.
    pub usage: usage::Usage,
    /// Says whether the policy comes from an object in Kubernetes.
    pub policy_origin: AskOrigin,
    /// The StatefulSet that this node belongs to, if it does.
    pub stateful_set: StatefulSet,
    /// Asks the members which blobs they have.
    pub holds: Holds,
    /// Asks the members to scrub, or how far they are.
    pub scrub: AskMembers,
    /// Tells who a caller is, and what it may do.
    pub auth: Auth,
    /// The names below which other registries are read.
    pub prefixes: trow_api_spec::Prefixes,
    /// Reads the audit trail.
    pub audit: audit::AuditQueries,
    /// The certificates that callers of the webhook must trust.
    pub trust: Trust,
    /// Deleting, undo, retention and reclaiming.
    pub images: images::Images,
    /// Lists repositories and images.
    pub browse: browse::Browse,
    /// Recovers from the loss of a majority.
    pub survivors: Survivors,
    /// Restores a backup.
    pub restore: Restore,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct RestoreQuery {
    /// How many blobs of the backup the cluster was not given, because they are damaged.
    #[serde(default)]
    may_lack: usize,
}

/// The routes under `/-/trow/v1`.
pub fn router(admin: Admin) -> Router {
    Router::new()
        .route("/-/trow/v1", any(serve_root))
        .route("/-/trow/v1/", any(serve_root))
        .route("/-/trow/v1/{*path}", any(serve))
        .with_state(admin)
}

async fn serve_root(state: State<Admin>, request: Request) -> Response {
    serve(state, Ok(Path(String::new())), request).await
}

async fn serve(
    State(admin): State<Admin>,
    path: Result<Path<String>, PathRejection>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    // A path that cannot be decoded does not exist. Only a caller who is let in is told so.
    let path = path.map_or_else(|_| "?".to_owned(), |Path(path)| path);
    if head.method == Method::GET && browse::PATHS.contains(&path.as_str()) {
        return Box::pin(browse::serve(&admin, &path, &head)).await;
    }
    let (auth, client) = (admin.auth.clone(), admin.auth.client(&head));
    let rights = match let_in(&auth, &path, &head, &client).await {
        Ok(rights) => rights,
        Err(refused) => return refused.into_response(),
    };
    let answer = auth.origin(&client).scope(answer(admin, &rights, &path, &head, body)).await;
    let mut response = answer.unwrap_or_else(IntoResponse::into_response);
    response.headers_mut().extend(robot::warning(rights.caller()).map(|warning| (header::WARNING, warning)));
    response
}

/// The caller's rights, if they are enough for the route. Everybody with a name may ask whether an image would run.
async fn let_in(
    auth: &Auth,
    path: &str,
    head: &Parts,
    client: &Client,
) -> Result<Permissions, trow_api_spec::Error> {
    if head.method == Method::POST && path == "policy/explain" {
        let rights = auth.identify(head, client).await?;
        if rights.is_authenticated() {
            return Ok(rights);
        }
    }
    auth.require(required_right(&head.method, path), head, client).await
}

fn required_right(method: &Method, path: &str) -> ClusterPermission {
    match (method, path.split('/').collect::<Vec<_>>().as_slice()) {
        (_, ["audit", ..] | ["image", "pulls"]) => ClusterPermission::Audit,
        // The content of every repository, and what is kept of secrets.
        (_, ["robots" | "backups" | "restore", ..] | ["blobs", _, _, ..]) => ClusterPermission::Admin,
        // The last three change nothing.
        (&Method::GET, _) | (&Method::POST, ["access" | "policy", "explain"] | ["retention", "plan"]) => {
            ClusterPermission::View
        }
        _ => ClusterPermission::Admin,
    }
}

async fn answer(
    admin: Admin,
    rights: &Permissions,
    path: &str,
    head: &Parts,
    body: Body,
) -> Result<Response, AdminError> {
    let Admin { metadata, blobs, survey, warmer, explainer, holds, trust, .. } = &admin;
    let segments: Vec<&str> = path.split('/').collect();
    let (actor, uri) = (rights.caller().name(), &head.uri);
    match (&head.method, segments.as_slice()) {
        (&Method::GET, ["status"]) => status::get(&admin, request::query(uri)?).await.map(json),
        (&Method::GET, ["partitions"]) => partitions::get(metadata, &admin.is_heard).await.map(json),
        (_, ["partitions"]) => Err(AdminError::Method),
        (&Method::GET, ["health"]) => {
            health::get(metadata, survey, uri.query().unwrap_or_default()).await.map(json)
        }
        (method, ["gc" | "images" | "retention", ..]) => {
            admin.images.answer(rights, method, path, uri, body).await
        }
        (method, ["access", rest @ ..]) => {
            access::answer(&admin.auth, &admin.prefixes, rights, (method, rest), uri, body).await
        }
        (method, ["robots", rest @ ..]) => robots::answer(&admin.auth, actor, (method, rest), body).await,
        (&Method::GET, ["image", "pulls"]) => {
            Box::pin(browse::pullers::get(&admin, rights, uri)).await.map(json)
        }
        (&Method::GET, ["audit"]) => admin.audit.get(&admin.auth, head).await,
        (&Method::GET, ["blobs", digest]) => blob::locate(metadata, blobs, digest).await.map(json),
        (&Method::GET, ["blobs", digest, "bytes"]) => {
            backup::bytes(metadata, blobs, request::parsed(digest)?, request::query(uri)?).await
        }
        (&Method::GET, ["lost"]) => lost::get(metadata).await.map(json),
        (&Method::GET, ["backups"]) => backup::list_holds(metadata).await.map(json),
        (&Method::POST, ["backups"]) => backup::begin(metadata, actor, admin.images.grace()).await.map(json),
        (&Method::POST, ["backups", id, "success"]) => {
            backup::record_success(metadata, actor, request::parsed(id)?).await.map(json)
        }
        (&Method::PUT, ["backups", id]) => {
            backup::renew(metadata, actor, request::parsed(id)?).await.map(json)
        }
        (&Method::DELETE, ["backups", id]) => {
            backup::end(metadata, actor, request::parsed(id)?).await.map(json)
        }
        (&Method::GET, ["backups", id, "metadata"]) => backup::rows(metadata, request::parsed(id)?).await,
        (&Method::GET, ["restore", id]) => Ok(json(admin.restore.look(request::parsed(id)?).await?)),
        (&Method::POST, ["restore", id]) => Ok(json(admin.restore.begin(request::parsed(id)?).await?)),
        (&Method::PUT, ["restore", id]) => {
            let RestoreQuery { may_lack } = request::query(uri)?;
            Ok(json(admin.restore.finish(request::parsed(id)?, may_lack, body).await?))
        }
        (&Method::POST, ["restore"]) => Ok(json(admin.restore.allow_founding().await?)),
        (&Method::DELETE, ["restore"]) => Ok(json(admin.restore.cancel().await?)),
        (&Method::POST, ["recovery"]) => Ok(json(admin.survivors.recover(request::json(body).await?).await?)),
        (&Method::GET, ["cache"]) => cache::list(metadata, holds, uri).await.map(json),
        (&Method::GET, ["cache", "registries"]) => cache::registries(&admin.observer).await.map(json),
        (&Method::DELETE, ["cache"]) => cache::purge(metadata, actor, uri).await.map(json),
        (&Method::PUT, ["cache", "pins"]) => cache::pin(metadata, actor, uri).await,
        (&Method::DELETE, ["cache", "pins"]) => cache::unpin(metadata, actor, uri).await,
        (&Method::POST, ["cache", "warm"]) => warm::warm(warmer, body).await,
        (&Method::POST, ["members", node, "drain"]) => members::drain(metadata, actor, node).await,
        (&Method::DELETE, ["members", node]) => members::remove(metadata, actor, survey, node).await,
        (&Method::GET, ["policy"]) => policy::get(metadata, explainer).await.map(json),
        (&Method::PUT, ["policy"]) => {
            policy::set(metadata, actor, explainer, &admin.policy_origin, uri, body).await
        }
        (&Method::POST, ["policy", "explain"]) => {
            Box::pin(policy::explain(&admin, rights, body)).await.map(json)
        }
        (&Method::GET | &Method::POST, ["usage"]) => {
            Box::pin(usage::get(&admin, head.method == Method::POST)).await.map(json)
        }
        (&Method::GET | &Method::POST, ["scrub"]) => Ok(json((admin.scrub)(head.method.clone()).await?)),
        (&Method::POST, ["upgrade", "finish"]) => upgrade::finish(metadata, actor).await.map(json),
        (&Method::GET, ["webhook", "ca"]) => webhook::ca(metadata, trust).await.map(json),
        (&Method::POST, ["webhook", "ca"]) => webhook::replace_ca(metadata, actor, trust).await.map(json),
        (
            _,
            ["status" | "health" | "cache" | "policy" | "audit"]
            | ["repos" | "image" | "search"]
            | ["image", "pulls"]
            | ["cache", "pins" | "warm" | "registries"]
            | ["usage" | "lost"]
            | ["policy", "explain"]
            | ["scrub" | "backups" | "restore" | "recovery"]
            | ["backups" | "restore", _]
            | ["backups", _, "metadata" | "success"]
            | ["blobs", _, "bytes"]
            | ["upgrade", "finish"]
            | ["webhook", "ca"]
            | ["blobs", _]
            | ["members", _, "drain"]
            | ["members", _],
        ) => Err(AdminError::Method),
        _ => Err(AdminError::NoSuchPath),
    }
}

fn json(document: impl serde::Serialize) -> Response {
    Json(document).into_response()
}
