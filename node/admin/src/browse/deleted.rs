//! `GET images/deleted` and `POST images/deleted/restore`: undelete for the team that uses a repository.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::Response;
use trow_api_admin::endpoints::repository::{ListDeletedImages, RestoreDeletedImage, may_restore};
use trow_api_admin::types::images::{DeletedImage, DeletedImages, ImageChanges};
use trow_api_admin::types::target::Target;
use trow_api_policy::access::ClusterPermission;
use trow_api_spec::image::attachment::Subject;
use trow_blobs::gc::steps::StepRunner;
use trow_raft_state::{ChangeInfo, Page, StateError, View};
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::{BrowseError, Viewer, image, quotas, serve, top_n};
use crate::blob::rfc3339;
use crate::error::AdminError;
use crate::images::undelete::{Restoration, is_restorable};
use crate::request::Request;

const DELETED_MAX: usize = 100;

/// A deleted tag or manifest.
type Deletion = (Option<Tag>, Digest, ChangeInfo);

pub(crate) async fn list(request: Request<ListDeletedImages>) -> Result<DeletedImages, Response> {
    let (admin, viewer) = (&request.admin, Viewer::new(request.permissions.clone()));
    serve(&request, &viewer, async {
        let ListDeletedImages { name } = request.parameters()?;
        viewer.check_untagged(&name.repo, "deleted images")?;
        admin.browse.is_stale().await;
        let (all, now) = admin.browse.read(move |view| Ok((deletions(view, &name)?, view.time()?))).await?;
        let (total, grace) = (all.len() as u64, admin.images.grace().as_millis() as u64);
        let describe = |(tag, digest, change): Deletion| DeletedImage {
            tag,
            digest,
            at: rfc3339(change.at),
            by: change.by,
            restorable_ms: change.time.saturating_add(grace).saturating_sub(now),
        };
        let (newest, _) =
            top_n(all, DELETED_MAX, &|a, b| (b.2.index, &a.0, a.1).cmp(&(a.2.index, &b.0, b.1)));
        Ok(DeletedImages { deleted: newest.into_iter().map(describe).collect(), total })
    })
    .await
}

/// Returns the deletions of `name`. For a repository, parts that are restored with another entry are omitted.
fn deletions(view: &View, Target { repo, reference }: &Target) -> Result<Vec<Deletion>, StateError> {
    match reference {
        Some(Reference::Digest(digest)) => {
            Ok(view.deleted(repo, digest)?.map(|row| (None, *digest, row.change)).into_iter().collect())
        }
        Some(Reference::Tag(tag)) => {
            let last = view
                .former_tag(repo, tag)?
                .pop()
                .map(|former| (Some(tag.clone()), former.tag.digest, former.change));
            restorable_tags(view, repo, last)
        }
        None => {
            let mut last = BTreeMap::new();
            // The latest target of each tag is visited last.
            for found in Page::all(|from| view.former_tags(repo, from)) {
                let (tag, former) = found?;
                last.insert(tag.clone(), (Some(tag), former.tag.digest, former.change));
            }
            let mut all = restorable_tags(view, repo, last.into_values())?;
            let manifests = view.deleted_in(repo)?;
            let deleted: BTreeSet<Subject> =
                manifests.iter().map(|(digest, _)| Subject::of(digest)).collect();
            let mut parts: BTreeSet<Digest> = all.iter().map(|(_, digest, _)| *digest).collect();
            for (digest, subject) in manifests {
                let Some(row) = view.deleted(repo, &digest)? else { continue };
                parts.extend(row.manifest.children);
                parts.extend(subject.filter(|of| deleted.contains(&Subject::of(of))).map(|_| digest));
                all.push((None, digest, row.change));
            }
            all.retain(|(tag, digest, _)| match tag {
                Some(tag) => Subject::of_tag(tag, digest).is_none_or(|of| !deleted.contains(&of)),
                None => !parts.contains(digest),
            });
            Ok(all)
        }
    }
}

/// Returns the `former` targets whose tag has not been reused and whose manifest is still available.
fn restorable_tags(
    view: &View,
    repo: &RepoName,
    former: impl IntoIterator<Item = Deletion>,
) -> Result<Vec<Deletion>, StateError> {
    let mut restorable = Vec::new();
    for one in former {
        let is_reused = one.0.as_ref().map(|tag| view.tag(repo, tag)).transpose()?.flatten().is_some();
        if !is_reused && is_restorable(view, repo, &one.1)? {
            restorable.push(one);
        }
    }
    Ok(restorable)
}

pub(crate) async fn restore(request: Request<RestoreDeletedImage>) -> Result<ImageChanges, Response> {
    let Request { admin, permissions, .. } = &request;
    let viewer = Viewer::new(permissions.clone());
    serve(&request, &viewer, async {
        let RestoreDeletedImage { name } = request.parameters()?;
        let repo = &name.repo;
        viewer.check(repo)?;
        if !may_restore(permissions, repo) {
            return Err(BrowseError::Denied(format!("restoring images in {repo} requires both `create` and `delete` permission")));
        }
        image::reference(&name)?;
        let report = quotas::report(&admin.browse).await?;
        let (steps, target, caller) = (StepRunner::for_request(&admin.metadata, request.actor()), name.clone(), permissions.clone());
        let plan = move |view: &View| {
            let all = Restoration::for_team(view, &target, |other| may_restore(&caller, other))?;
            // Otherwise, a team could delete its images, push others and then restore the first ones.
            for usage in report.quotas.iter().filter(|_| caller.decide_cluster(ClusterPermission::Admin).is_none()) {
                let added = all.added_bytes(view, &target.repo, &usage.quota)?;
                if added > 0 && usage.used.saturating_add(added) > usage.quota.size {
                    return Ok(None);
                }
            }
            Ok(Some(all))
        };
        let all = steps.read(plan).await?.ok_or_else(|| {
            AdminError::Conflict(format!("restoring {name} would exceed a quota: delete other images first, or ask an administrator to run `trow undelete`"))
        })?;
        all.check_not_empty(&name)?;
        Ok(admin.images.change(all.execute(&steps, repo, || steps.is_time_up())).await?)
    })
    .await
}
