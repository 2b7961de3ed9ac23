//! The admin API: the routes under `/-/trow/v1/` on the client listener.
//!
//! Except for those in [`browse`], routes require the admin token or a cluster permission. Without either,
//! every path returns 401, whether or not it exists. Data about other nodes is queried per request, or is
//! at most two seconds old.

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

/// Returns this node's StatefulSet and its desired replica count.
pub type StatefulSet = Arc<dyn Fn() -> Option<StatefulSetDocument> + Send + Sync>;

/// The node components that the admin API uses. Cheap to clone.
#[derive(Clone)]
pub struct Admin {
    /// The replicated metadata.
    pub metadata: Metadata,
    /// The cluster's blobs.
    pub blobs: ClusterBlobs,
    /// Queries the status of all members.
    pub survey: Survey,
    /// Reports whether a member is reachable.
    pub is_heard: IsHeard,
    /// The cached cluster status.
    pub last_status: status::LastStatus,
    /// Counts the blobs in a partition.
    pub blobs_in: BlobsIn,
    /// Prefetches images from upstream registries.
    pub warmer: Warmer,
    /// Evaluates the image policy as the admission webhook does.
    pub explainer: Explainer,
    /// Collects statistics from all members.
    pub observer: Observer,
    /// Reports disk usage.
    pub usage: usage::Usage,
    /// Reports whether a Kubernetes object manages the image policy.
    pub policy_origin: AskOrigin,
    /// Returns this node's StatefulSet, if any.
    pub stateful_set: StatefulSet,
    /// Queries which members store a set of blobs.
    pub holds: Holds,
    /// Starts a scrub on all members, or queries its progress.
    pub scrub: AskMembers,
    /// Authenticates and authorizes requests.
    pub auth: Auth,
    /// The repository prefixes that map to upstream registries.
    pub prefixes: trow_api_spec::Prefixes,
    /// Queries the audit log.
    pub audit: audit::AuditQueries,
    /// The CA bundle of the admission webhook.
    pub trust: Trust,
    /// Deletion, undelete, retention and garbage collection.
    pub images: images::Images,
    /// Lists repositories and images.
    pub browse: browse::Browse,
    /// Recovers from quorum loss.
    pub survivors: Survivors,
    /// Restores a backup.
    pub restore: Restore,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct RestoreQuery {
    /// The number of blobs in the backup that were not restored because they are corrupt.
    #[serde(default)]
    may_lack: usize,
}

/// Returns the router for `/-/trow/v1`.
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
    // An undecodable path is treated as not found, which only an authorized caller learns.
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

/// Returns the caller's permissions if they allow the route. Any authenticated caller may use `policy/explain`.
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
        // These routes expose the content of every repository, and secret hashes.
        (_, ["robots" | "backups" | "restore", ..] | ["blobs", _, _, ..]) => ClusterPermission::Admin,
        // The three POST routes are read-only.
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
