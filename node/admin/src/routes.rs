//! The areas of the admin API. Each has its own state, and a `routes` function beside its handlers.

use std::sync::Arc;

use axum::Router;
use trow_api_admin::endpoints::cluster::GetOpenApi;
use trow_api_oci::Auth;
use trow_api_spec::Prefixes;
use trow_blobs::ClusterBlobs;
use trow_blobs::scrub::peers::ClusterScrub;
use trow_cache::cooldown::Cooldowns;

use super::error::AdminError;
use super::images::{Images, gc, retention};
use super::request::Request;
use super::router::Routes;
use super::survey::Members;
use super::{
    access, apply, audit, backup, blob, browse, cache, cooldown, health, lost, members, partitions, policy,
    recovery, replication, robots, scan, scrub, secondary, sso, status, tokens, trust_roots, upgrade, usage,
    warm, webhook,
};

/// The state of each area. A handler receives only its own area's state.
#[allow(missing_docs, reason = "each type is documented")]
pub struct Admin {
    pub status: Arc<status::Status>,
    pub members: Arc<dyn Members>,
    pub blobs: Arc<ClusterBlobs>,
    pub webhook_ca: Arc<dyn webhook::WebhookCa>,
    pub image_policy: Arc<policy::ImagePolicy>,
    pub retention: Arc<Images>,
    pub access: Arc<Prefixes>,
    pub applier: Arc<apply::Applier>,
    pub audit: Arc<audit::AuditQueries>,
    pub repositories: Arc<browse::Repositories>,
    pub cache: Arc<cache::Cache>,
    pub cooldowns: Arc<Cooldowns>,
    pub trust_roots: Arc<trust_roots::TrustRoots>,
    pub scanning: Arc<scan::Scanning>,
    pub warming: Arc<warm::Warming>,
    pub usage: Arc<usage::Usage>,
    pub gc: Arc<gc::Gc>,
    pub scrub: Arc<ClusterScrub>,
    pub site: Arc<secondary::Site>,
    pub backups: Arc<backup::Backups>,
    pub recovery: Arc<recovery::Recovery>,
}

/// Returns the router for `/-/trow/v1/`. `auth` authorizes every request.
pub fn router(auth: Auth, admin: &Admin) -> Router {
    all(Some(admin)).into_router(auth)
}

/// Returns the OpenAPI document of the admin API.
pub fn openapi() -> serde_json::Value {
    all(None).openapi()
}

fn all(admin: Option<&Admin>) -> Routes {
    let stateless = || Some(Arc::new(()));
    let mut routes = Routes::default();

    routes.tag("Cluster");
    routes.scope(admin.map(|admin| admin.status.clone()), status::routes);
    routes.scope(admin.map(|admin| admin.members.clone()), partitions::routes);
    routes.scope(admin.map(|admin| admin.members.clone()), health::routes);
    routes.scope(admin.map(|admin| admin.members.clone()), members::routes);
    routes.scope(admin.map(|admin| admin.blobs.clone()), blob::routes);
    routes.scope(stateless(), upgrade::routes);
    routes.scope(admin.map(|admin| admin.webhook_ca.clone()), webhook::routes);
    routes.scope(stateless(), |routes| routes.add(describe));

    routes.tag("Image and retention policies");
    routes.scope(admin.map(|admin| admin.image_policy.clone()), policy::routes);
    routes.scope(admin.map(|admin| admin.cooldowns.clone()), cooldown::routes);
    routes.scope(admin.map(|admin| admin.trust_roots.clone()), trust_roots::routes);
    routes.scope(admin.map(|admin| admin.retention.clone()), retention::routes);

    routes.tag("Access control and audit log");
    routes.scope(admin.map(|admin| admin.access.clone()), access::routes);
    routes.scope(stateless(), robots::routes);
    routes.scope(stateless(), sso::routes);
    routes.scope(stateless(), tokens::routes);
    routes.scope(admin.map(|admin| admin.audit.clone()), audit::routes);

    routes.tag("Declarations");
    routes.scope(admin.map(|admin| admin.applier.clone()), apply::routes);

    routes.tag("Repositories and images");
    routes.scope(admin.map(|admin| admin.repositories.clone()), browse::routes);

    routes.tag("Vulnerability scanning");
    routes.scope(admin.map(|admin| admin.scanning.clone()), scan::routes);

    routes.tag("Pull-through cache");
    routes.scope(admin.map(|admin| admin.cache.clone()), cache::routes);
    routes.scope(admin.map(|admin| admin.warming.clone()), warm::routes);

    routes.tag("Storage and garbage collection");
    routes.scope(admin.map(|admin| admin.usage.clone()), usage::routes);
    routes.scope(admin.map(|admin| admin.gc.clone()), gc::routes);
    routes.scope(admin.map(|admin| admin.scrub.clone()), scrub::routes);
    routes.scope(admin.map(|admin| Arc::new(admin.backups.lost.clone())), lost::routes);

    routes.tag("Replication and migration");
    routes.scope(admin.map(|admin| admin.site.clone()), replication::routes);
    routes.scope(admin.map(|admin| Arc::new(admin.site.replication().clone())), secondary::routes);

    routes.tag("Backup and recovery");
    routes.scope(admin.map(|admin| admin.backups.clone()), backup::routes);
    routes.scope(admin.map(|admin| admin.recovery.clone()), recovery::routes);
    routes
}

async fn describe(_: Request<GetOpenApi>) -> Result<serde_json::Value, AdminError> {
    Ok(openapi())
}
