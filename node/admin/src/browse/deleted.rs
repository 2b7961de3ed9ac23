//! `GET images/deleted`: the deleted images of a repository that can still be restored.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::Response;
use trow_api_admin::endpoints::repository::ListDeletedImages;
use trow_api_admin::types::images::{DeletedImage, DeletedImages};
use trow_api_admin::types::target::Target;
use trow_api_spec::image::attachment::Subject;
use trow_raft_state::{ChangeInfo, Page, StateError, View};
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::{Repositories, Viewer, serve, top_n};
use crate::blob::rfc3339;
use crate::images::undelete::is_restorable;
use crate::request::Request;

const DELETED_MAX: usize = 100;

/// A deleted tag or manifest.
type Deletion = (Option<Tag>, Digest, ChangeInfo);

pub(crate) async fn list(
    request: Request<ListDeletedImages, Repositories>,
) -> Result<DeletedImages, Response> {
    let (state, viewer) = (&request.state, Viewer::new(request.permissions.clone()));
    serve(&request, &viewer, async {
        let ListDeletedImages { name } = request.parameters()?;
        viewer.check_untagged(&name.repo, "deleted images")?;
        state.browse.is_stale().await;
        let (all, now) = state.browse.read(move |view| Ok((deletions(view, &name)?, view.time()?))).await?;
        let (total, grace) = (all.len() as u64, state.images.grace().as_millis() as u64);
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
