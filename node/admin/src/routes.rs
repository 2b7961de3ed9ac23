//! The handler of each admin API endpoint.
//!
//! The type of a handler's request selects the endpoint, and with it the method, the path, the permission and the
//! response type.

use axum::Router;
use http::Method;
use trow_api_admin::endpoints::access::*;
use trow_api_admin::endpoints::audit::*;
use trow_api_admin::endpoints::backup::*;
use trow_api_admin::endpoints::browse::*;
use trow_api_admin::endpoints::cache::*;
use trow_api_admin::endpoints::cluster::*;
use trow_api_admin::endpoints::images::*;
use trow_api_admin::endpoints::policy::*;
use trow_api_admin::endpoints::replication::*;
use trow_api_admin::endpoints::storage::*;
use trow_blobs::gc::steps::StepRunner;
use trow_raft_state::PolicyKind;

use super::error::AdminError;
use super::images::{gc, purge, retention};
use super::request::{Request, parsed};
use super::router::Routes;
use super::{
    Admin, access, backup, blob, browse, cache, health, lost, members, partitions, policy, replication,
    revisions, robots, status, upgrade, usage, warm, webhook,
};

/// Returns the router for `/-/trow/v1/`.
pub fn router(admin: Admin) -> Router {
    all().into_router(admin)
}

/// Returns the OpenAPI document of the admin API.
pub fn openapi() -> serde_json::Value {
    all().openapi()
}

fn all() -> Routes {
    let mut routes = Routes::default();
    for add in [cluster, policies, accounts, images, pull_through_cache, storage, replication_rules, backups]
    {
        add(&mut routes);
    }
    routes
}

/// Fixes the error type of a handler that only uses `?`.
fn ok<T>(response: T) -> Result<T, AdminError> {
    Ok(response)
}

fn steps<E>(request: &Request<E>) -> StepRunner {
    StepRunner::for_request(&request.admin.metadata, request.actor())
}

fn cluster(routes: &mut Routes) {
    routes.tag("Cluster");
    routes.add(async |r: Request<GetStatus>| status::get(&r.admin, r.parameters()?).await);
    routes.add(async |r: Request<GetPartitions>| {
        partitions::get(&r.admin.metadata, r.admin.members.clone()).await
    });
    routes.add(async |r: Request<CheckHealth>| {
        health::get(&r.admin.metadata, &*r.admin.members, r.query()).await
    });
    routes.add(async |r: Request<DrainMember>| {
        members::drain(&r.admin.metadata, r.actor(), &r.parameters()?.node).await
    });
    routes.add(async |r: Request<RemoveMember>| {
        members::remove(&r.admin.metadata, r.actor(), &*r.admin.members, &r.parameters()?.node).await
    });
    routes.add(async |r: Request<LocateBlob>| {
        blob::locate(&r.admin.metadata, &r.admin.blobs, &r.parameters()?.digest).await
    });
    routes.add(async |r: Request<FinishUpgrade>| {
        r.audited(("upgrade", "finished"), upgrade::finish(&r.admin.metadata, r.actor())).await
    });
    routes.add(async |r: Request<GetWebhookCa>| webhook::ca(&r.admin.metadata, &*r.admin.webhook_ca).await);
    routes.add(async |r: Request<ReplaceWebhookCa>| {
        r.audited(
            ("webhook-ca", "replaced"),
            webhook::replace_ca(&r.admin.metadata, r.actor(), &*r.admin.webhook_ca),
        )
        .await
    });
    routes.add(async |_: Request<GetOpenApi>| ok(openapi()));
}

fn policies(routes: &mut Routes) {
    routes.tag("Image and retention policies");
    routes.add(async |r: Request<GetImagePolicy>| {
        let current = policy::get(&r.admin.metadata, &r.admin.explainer);
        revisions::get(&r.admin.metadata, PolicyKind::Policy, r.parameters()?.revision, current).await
    });
    routes.add(async |r: Request<GetImagePolicyHistory>| {
        revisions::history(&r.admin.metadata, PolicyKind::Policy).await
    });
    routes.add(async |r: Request<SetImagePolicy>| {
        let Admin { metadata, explainer, policy_origin, .. } = &*r.admin;
        policy::set(metadata, r.actor(), explainer, policy_origin, r.parameters()?.revision, r.body()).await
    });
    routes.add(async |r: Request<CheckImagePolicy>| policy::check(&r.admin, r.body()).await);
    routes.add(async |r: Request<ExplainImages>| policy::explain(&r.admin, &r.permissions, r.body()).await);
    routes.add(async |r: Request<GetRetentionPolicy>| {
        let current = retention::get(&r.admin.metadata);
        revisions::get(&r.admin.metadata, PolicyKind::Retention, r.parameters()?.revision, current).await
    });
    routes.add(async |r: Request<GetRetentionHistory>| {
        revisions::history(&r.admin.metadata, PolicyKind::Retention).await
    });
    routes.add(async |r: Request<SetRetentionPolicy>| {
        let Admin { metadata, images, .. } = &*r.admin;
        images.change(retention::set(metadata, r.actor(), images.settings, r.parameters()?, r.body())).await
    });
    routes.add(async |r: Request<CheckRetentionPolicy>| {
        retention::check(&r.admin.metadata, r.admin.images.settings, r.body()).await
    });
    routes.add(async |r: Request<GetRetentionPlan>| {
        retention::plan(&steps(&r), r.admin.images.settings, r.parameters()?.after, None).await
    });
    routes.add(async |r: Request<PreviewRetentionPlan>| {
        retention::plan(&steps(&r), r.admin.images.settings, r.parameters()?.after, Some(r.body())).await
    });
}

fn accounts(routes: &mut Routes) {
    routes.tag("Access control and audit log");
    routes.add(async |r: Request<GetAccessPolicy>| {
        let current = access::get(&r.admin.auth, &r.admin.prefixes);
        revisions::get(&r.admin.metadata, PolicyKind::Access, r.parameters()?.revision, current).await
    });
    routes.add(async |r: Request<GetAccessHistory>| {
        revisions::history(&r.admin.metadata, PolicyKind::Access).await
    });
    routes.add(async |r: Request<SetAccessPolicy>| {
        access::set(&r.admin.auth, &r.admin.prefixes, &r.permissions, r.parameters()?, r.body()).await
    });
    routes.add(async |r: Request<CheckAccessPolicy>| {
        access::check(&r.admin.auth, &r.admin.prefixes, &r.permissions, r.parameters()?, r.body()).await
    });
    routes.add(async |r: Request<ExplainAccess>| {
        access::explain(&r.admin.auth, &r.admin.prefixes, r.json().await?).await
    });
    routes.add(async |r: Request<GetIdentity>| access::identity(&r.admin.auth, r.permissions.caller()).await);
    routes
        .add(async |r: Request<RevokeSessions>| access::log_out(&r.admin.auth, r.permissions.caller()).await);
    routes.add(async |r: Request<ListRobots>| robots::list(&r.admin.auth).await);
    routes.add(async |r: Request<CreateRobot>| {
        robots::create(&r.admin.auth, r.actor(), parsed(&r.parameters()?.name)?, r.json().await?).await
    });
    routes.add(async |r: Request<RotateRobotSecret>| {
        robots::rotate(&r.admin.auth, r.actor(), parsed(&r.parameters()?.name)?, r.json().await?).await
    });
    routes.add(async |r: Request<DeleteRobot>| {
        robots::delete(&r.admin.auth, r.actor(), parsed(&r.parameters()?.name)?).await
    });
    routes.add(async |r: Request<QueryAudit>| r.admin.audit.get(&r.admin.auth, &r.head).await);
}

fn images(routes: &mut Routes) {
    routes.tag("Repositories and images");
    routes.add(browse::list_repositories);
    routes.add(browse::list_images);
    routes.add(browse::get_image);
    routes.add(async |r: Request<GetImagePulls>| {
        browse::pullers::get(&r.admin, &r.permissions, r.parameters()?).await
    });
    routes.add(browse::contents::get);
    routes.add(browse::names::resolve);
    routes.add(browse::search);
    routes.add(browse::quotas::list);
    routes.add(browse::quotas::free);
    routes.add(browse::expiring::list);
    routes.add(browse::deleted::list);
    routes.add(browse::changes::restore_deleted);
    routes.add(async |r: Request<ListImageUsers>| {
        retention::users(&steps(&r), r.admin.images.settings, r.parameters()?).await
    });
    routes.add(browse::changes::delete);
    routes.add(browse::changes::undelete);
    routes.add(async |r: Request<PurgeImages>| {
        let query = r.parameters()?;
        // A purge of named content is recorded, so a rule cannot undo it.
        if !query.dry_run && query.image.reference.is_none() && query.layer.is_none() {
            replication::check_deletion(&r.admin, &query.image).await?;
        }
        r.admin.images.deletion(purge::purge(&steps(&r), &r.permissions, query)).await
    });
    routes.add(async |r: Request<ListPendingPurges>| ok(steps(&r).read(purge::pending_members).await?));
    routes.add(browse::changes::history);
    routes.add(browse::changes::restore_tag);
}

fn pull_through_cache(routes: &mut Routes) {
    routes.tag("Pull-through cache");
    routes.add(async |r: Request<ListCachedImages>| {
        cache::list(&r.admin.metadata, &*r.admin.members, r.parameters()?).await
    });
    routes.add(async |r: Request<ListUpstreams>| cache::registries(&r.admin.observer).await);
    routes.add(async |r: Request<PurgeCache>| {
        cache::purge(&r.admin.metadata, r.actor(), r.parameters()?).await
    });
    routes.add(async |r: Request<PinImage>| {
        cache::pin(&r.admin.metadata, r.actor(), &r.parameters()?.image).await
    });
    routes.add(async |r: Request<UnpinImage>| {
        cache::unpin(&r.admin.metadata, r.actor(), &r.parameters()?.image).await
    });
    routes.add(async |r: Request<WarmCache>| {
        r.audited(("cache", "warm-started"), warm::warm(&r.admin, &r.head, r.body())).await
    });
}

fn storage(routes: &mut Routes) {
    routes.tag("Storage and garbage collection");
    routes.add(async |r: Request<GetUsage>| usage::get(&r.admin, false).await);
    routes.add(async |r: Request<RecountUsage>| usage::get(&r.admin, true).await);
    routes.add(async |r: Request<GetGcStatus>| {
        let images = &r.admin.images;
        gc::status(&steps(&r), images.settings, &images.untagged, &images.files).await
    });
    routes.add(async |r: Request<CountUntagged>| ok(r.admin.images.untagged().await));
    routes.add(async |r: Request<RunGc>| {
        let (images, query, steps) = (&r.admin.images, r.parameters()?, steps(&r));
        let action = if query.give_up.is_some() { "run-now" } else { "run" };
        r.audited(("gc", action), images.change(gc::run(&steps, images.settings, &images.metrics, query)))
            .await
    });
    routes.add(async |r: Request<ListGcFiles>| gc::files(&steps(&r), &r.admin.images.files).await);
    routes.add(async |r: Request<DeleteUnknownFiles>| {
        let (images, steps) = (&r.admin.images, steps(&r));
        r.audited(("gc", "unknown-files-deleted"), images.change(gc::delete_unknown(&steps, &images.files)))
            .await
    });
    routes.add(async |r: Request<GetScrub>| ok((r.admin.scrub)(Method::GET).await?));
    routes.add(async |r: Request<StartScrub>| {
        r.audited(("scrub", "started"), (r.admin.scrub)(Method::POST)).await
    });
    routes.add(async |r: Request<ListLostBlobs>| lost::get(&r.admin.metadata).await);
}

fn replication_rules(routes: &mut Routes) {
    routes.tag("Replication and migration");
    routes.add(async |r: Request<GetReplicationPolicy>| {
        let current = replication::get(&r.admin.metadata);
        revisions::get(&r.admin.metadata, PolicyKind::Replication, r.parameters()?.revision, current).await
    });
    routes.add(async |r: Request<GetReplicationHistory>| {
        revisions::history(&r.admin.metadata, PolicyKind::Replication).await
    });
    routes.add(replication::set);
    routes.add(replication::check);
    routes.add(replication::status);
    routes.add(async |r: Request<RunRule>| {
        let (rule, names) = (r.parameters()?.rule, r.json().await?.names);
        r.audited(("replication", "run"), r.admin.replication.run_rule(r.actor(), &rule, &names)).await
    });
    routes.add(replication::verify);
    routes.add(async |r: Request<ApproveRule>| {
        let ApproveRule { rule, image } = r.parameters()?;
        ok(r.admin.replication.approve(r.actor(), &rule, image.as_deref()).await?)
    });
    routes.add(async |r: Request<FinishRule>| {
        let FinishRule { rule, revision } = r.parameters()?;
        ok(r.admin.replication.finish(r.actor(), &rule, revision).await?)
    });
}

fn backups(routes: &mut Routes) {
    routes.tag("Backup and recovery");
    routes.add(async |r: Request<BeginBackup>| {
        let (grace, destination) = (r.admin.images.grace(), r.parameters()?.destination);
        r.audited(("backup", "started"), backup::begin(&r.admin.metadata, r.actor(), grace, destination))
            .await
    });
    routes.add(async |r: Request<ListBackupHolds>| backup::list_holds(&r.admin.metadata).await);
    routes.add(async |r: Request<RenewBackupHold>| {
        backup::renew(&r.admin.metadata, r.actor(), parsed(&r.parameters()?.id)?).await
    });
    routes.add(async |r: Request<ReleaseBackupHold>| {
        let id = parsed(&r.parameters()?.id)?;
        r.audited(("backup", "hold-released"), backup::end(&r.admin.metadata, r.actor(), id)).await
    });
    routes.add(async |r: Request<DownloadMetadata>| {
        backup::stream_metadata(&r.admin.metadata, parsed(&r.parameters()?.id)?).await
    });
    routes.add(async |r: Request<DownloadBlob>| {
        let DownloadBlob { digest, from } = r.parameters()?;
        backup::stream_blob(&r.admin.metadata, &r.admin.blobs, parsed(&digest)?, from).await
    });
    routes.add(async |r: Request<RecordBackup>| {
        let id = parsed(&r.parameters()?.id)?;
        r.audited(("backup", "completed"), backup::record_success(&r.admin.metadata, r.actor(), id)).await
    });
    routes
        .add(async |r: Request<GetRestore>| ok(r.admin.restore.status(parsed(&r.parameters()?.id)?).await?));
    routes.add(async |r: Request<BeginRestore>| {
        r.audited_locally(("restore", "started"), r.admin.restore.begin(parsed(&r.parameters()?.id)?)).await
    });
    routes.add(async |r: Request<FinishRestore>| {
        let FinishRestore { id, may_lack } = r.parameters()?;
        r.audited_locally(("restore", "finished"), r.admin.restore.finish(parsed(&id)?, may_lack, r.body()))
            .await
    });
    routes.add(async |r: Request<CancelRestore>| {
        r.audited_locally(("restore", "cancelled"), r.admin.restore.cancel()).await
    });
    routes.add(async |r: Request<AllowBootstrap>| {
        r.audited_locally(("restore", "bootstrap-allowed"), r.admin.restore.allow_bootstrap()).await
    });
    routes.add(async |r: Request<Recover>| {
        let request = r.json().await?;
        let (is_dry_run, recovery) = (request.dry_run, r.admin.survivors.recover(request));
        if is_dry_run {
            ok(recovery.await?)
        } else {
            r.audited_locally(("cluster", "recovered"), recovery).await
        }
    });
}
