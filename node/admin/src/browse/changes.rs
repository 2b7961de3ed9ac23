//! Authorizes deleting, purging, undeleting and rolling back images. Permissions are checked before anything is read.

use axum::response::Response;
use tokio::sync::MutexGuard;
use trow_api_admin::endpoints::images::{
    DeleteImages, GetTagHistory, ListPendingPurges, PurgeImages, RestoreTag, UndeleteImages,
};
use trow_api_admin::endpoints::repository::{RestoreDeletedImage, may_restore};
use trow_api_admin::types::images::{ImageChanges, ImagePurgeResponse, TagHistoryEntry};
use trow_api_admin::types::target::Target;
use trow_api_policy::access::Verb;
use trow_raft_state::{Position, View};
use trow_raft_types::{Reference, RepoKind, RepoName};

use super::{BrowseError, Repositories, Viewer, image, quotas, serve};
use crate::error::AdminError;
use crate::images::undelete::Limits;
use crate::images::{delete, history, purge, undelete};
use crate::replication;
use crate::request::Request;
use crate::secondary::check_primary;

pub(crate) async fn delete(request: Request<DeleteImages, Repositories>) -> Result<ImageChanges, Response> {
    let Request { state, permissions, .. } = &request;
    serve_logged_in(&request, async {
        let query = request.parameters()?;
        let repo = &query.image.repo;
        require(&request, permissions.may(Verb::Delete, repo), &format!("deleting from {repo}"), "`delete`")?;
        require_admin(&request, query.image.reference.is_none(), "deleting a whole repository")?;
        require_admin(&request, query.force, "forcing a deletion")?;
        check_writable(&request, repo)?;
        if !query.dry_run {
            replication::check_deletion(&state.replication, &query.image).await?;
        }
        Ok(state.images.deletion(delete::delete(&request.steps(), permissions, query)).await?)
    })
    .await
}

pub(crate) async fn undelete(
    request: Request<UndeleteImages, Repositories>,
) -> Result<ImageChanges, Response> {
    serve_logged_in(&request, async {
        let query = request.parameters()?;
        require_restore(&request, &query.image)?;
        require_admin(&request, query.image.reference.is_none(), "undeleting a whole repository")?;
        restore(&request, query).await
    })
    .await
}

pub(crate) async fn restore_deleted(
    request: Request<RestoreDeletedImage, Repositories>,
) -> Result<ImageChanges, Response> {
    serve(&request, &Viewer::new(request.permissions.clone()), async {
        let RestoreDeletedImage { name } = request.parameters()?;
        require_restore(&request, &name)?;
        image::reference(&name)?;
        restore(&request, UndeleteImages { image: name, dry_run: false }).await
    })
    .await
}

async fn restore<E>(
    request: &Request<E, Repositories>,
    query: UndeleteImages,
) -> Result<ImageChanges, BrowseError> {
    check_writable(request, &query.image.repo)?;
    let (limits, _turn) = limits(request).await?;
    Ok(request.state.images.change(undelete::undelete(&request.steps(), limits, query)).await?)
}

/// Rejects a change of pushed images at a secondary, even in a dry run.
fn check_writable<E>(request: &Request<E, Repositories>, repo: &RepoName) -> Result<(), AdminError> {
    if repo.kind() == RepoKind::Local { check_primary(&request.metadata.local()) } else { Ok(()) }
}

pub(crate) async fn purge(r: Request<PurgeImages, Repositories>) -> Result<ImagePurgeResponse, AdminError> {
    let query = r.parameters()?;
    let (reference, layer) = (query.image.reference.as_ref(), query.layer.as_ref());
    check_purge_by_content(&r.metadata.local(), &query)?;
    r.state.replication.check_purge(&query.image.repo, reference, layer).await?;
    // A purge of named content is recorded, so a rule cannot undo it.
    if !query.dry_run && reference.is_none() && layer.is_none() {
        replication::check_deletion(&r.state.replication, &query.image).await?;
    }
    r.state.images.deletion(purge::purge(&r.steps(), &r.permissions, query)).await
}

/// Rejects a purge at a secondary that could hit the replacement of what was purged at the primary.
fn check_purge_by_content(
    view: &View,
    PurgeImages { image, layer, .. }: &PurgeImages,
) -> Result<(), AdminError> {
    let Target { repo, reference } = image;
    if repo.kind() != RepoKind::Local || !view.is_secondary()? {
        return Ok(());
    }
    let is_safe = match reference {
        Some(Reference::Digest(_)) => true,
        Some(Reference::Tag(_)) => false,
        None => layer.is_some() || view.manifests_of(repo, &Position::default())?.items.is_empty(),
    };
    is_safe.then_some(()).ok_or_else(|| {
        AdminError::Conflict(format!(
            "this site is a secondary, where {image} may already have the replacement: purge {repo}@DIGEST, starting \
             with the first digest that the purge at the primary has printed"
        ))
    })
}

pub(crate) async fn pending_purges(
    r: Request<ListPendingPurges, Repositories>,
) -> Result<Vec<String>, AdminError> {
    Ok(r.steps().read(purge::pending_members).await?)
}

pub(crate) async fn history(
    request: Request<GetTagHistory, Repositories>,
) -> Result<Vec<TagHistoryEntry>, Response> {
    let viewer = Viewer::new(request.permissions.clone());
    serve(&request, &viewer, async {
        let query = request.parameters()?;
        viewer.check(&query.image.repo)?;
        Ok(history::history(&request.steps(), &request.permissions, query).await?)
    })
    .await
}

pub(crate) async fn restore_tag(
    request: Request<RestoreTag, Repositories>,
) -> Result<TagHistoryEntry, Response> {
    let Request { state, permissions, .. } = &request;
    serve_logged_in(&request, async {
        let query = request.parameters()?;
        let repo = &query.image.repo;
        // The tag's state decides which of the two is needed.
        let is_allowed = permissions.may(Verb::Push, repo) || may_restore(permissions, repo);
        require(&request, is_allowed, &format!("rolling back tags in {repo}"), "`push`")?;
        let (limits, _turn) = limits(&request).await?;
        match state.images.change(history::restore(&request.steps(), permissions, limits, query)).await {
            Err(AdminError::Denied(why)) => Err(BrowseError::Denied(why)),
            result => Ok(result?),
        }
    })
    .await
}

/// Like [`serve`], but denies anonymous callers whatever the access policy grants them, as the console does.
async fn serve_logged_in<E, T>(
    request: &Request<E, Repositories>,
    handler: impl Future<Output = Result<T, BrowseError>>,
) -> Result<T, Response> {
    let checked = async {
        match request.permissions.is_authenticated() {
            true => handler.await,
            false => Err(BrowseError::Denied(
                "authentication required: log in, or send the admin token".to_owned(),
            )),
        }
    };
    serve(request, &Viewer::new(request.permissions.clone()), checked).await
}

fn require<E>(
    request: &Request<E, Repositories>,
    is_allowed: bool,
    action: &str,
    needs: &str,
) -> Result<(), BrowseError> {
    let why = || format!("permission denied for {}: {action} requires {needs} permission", request.actor());
    is_allowed.then_some(()).ok_or_else(|| BrowseError::Denied(why()))
}

fn require_admin<E>(
    request: &Request<E, Repositories>,
    applies: bool,
    action: &str,
) -> Result<(), BrowseError> {
    require(request, !applies || request.permissions.is_admin(), action, "`admin`")
}

fn require_restore<E>(
    request: &Request<E, Repositories>,
    Target { repo, .. }: &Target,
) -> Result<(), BrowseError> {
    let is_allowed = may_restore(&request.permissions, repo);
    require(request, is_allowed, &format!("restoring images in {repo}"), "both `create` and `delete`")
}

/// Returns the caller's limits. If quotas count, also returns a lock to hold until the restore is committed.
async fn limits<E>(
    request: &Request<E, Repositories>,
) -> Result<(Limits, Option<MutexGuard<'_, ()>>), AdminError> {
    if request.permissions.is_admin() {
        return Ok((Limits::None, None));
    }
    let browse = &request.state.browse;
    let turn = browse.restores.lock().await;
    // The usage must include a push that another node has just acknowledged.
    browse.is_stale().await;
    let report = quotas::report(browse).await?;
    let turn = (!report.quotas.is_empty()).then_some(turn);
    Ok((Limits::Team(request.permissions.clone(), report), turn))
}
