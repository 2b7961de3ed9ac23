//! `GET images/history` and `POST images/restore`: lists a tag's previous targets and rolls the tag back.

use std::collections::BTreeMap;

use trow_api_admin::endpoints::browse::sees_untagged;
use trow_api_admin::endpoints::images::{GetTagHistory, RestoreTag};
use trow_api_admin::endpoints::repository::may_restore;
use trow_api_admin::types::images::TagHistoryEntry;
use trow_api_admin::types::target::Target;
use trow_api_policy::access::{Permissions, Verb};
use trow_blobs::gc::steps::StepRunner;
use trow_raft_state::{StateError, TagMove, View};
use trow_raft_types::{Reference, RepoName, Tag};

use super::undelete::{Deleted, Limits, is_restorable};
use crate::blob::rfc3339;
use crate::error::AdminError;
use crate::images::not_found;

fn tag_of(image: &Target) -> Result<(RepoName, Tag), AdminError> {
    match &image.reference {
        Some(Reference::Tag(tag)) => Ok((image.repo.clone(), tag.clone())),
        _ => Err(AdminError::BadRequest(format!("specify a tag, as in {}:latest", image.repo))),
    }
}

/// Returns the tag's history, newest first.
pub(crate) async fn history(
    steps: &StepRunner,
    caller: &Permissions,
    query: GetTagHistory,
) -> Result<Vec<TagHistoryEntry>, AdminError> {
    let (repo, tag) = tag_of(&query.image)?;
    let with_untagged = sees_untagged(caller, &repo);
    let places = steps.read(move |view| read_history(view, &repo, &tag, with_untagged)).await?;
    if places.is_empty() { Err(not_found(&query.image)) } else { Ok(places) }
}

/// Rolls the tag back and returns the restored history entry.
pub(crate) async fn restore(
    steps: &StepRunner,
    caller: &Permissions,
    limits: Limits,
    query: RestoreTag,
) -> Result<TagHistoryEntry, AdminError> {
    let ((repo, tag), image, to) = (tag_of(&query.image)?, query.image.clone(), query.to);
    let places = history(steps, caller, GetTagHistory { image: query.image }).await?;
    let current = places.iter().find(|place| place.state == "current");
    let (seen, current) = (current.map_or(0, |place| place.log_id), current.map(|place| place.digest));
    if current.is_some() && !caller.may(Verb::Push, &repo) {
        return Err(AdminError::Denied(format!("moving the tag {image} requires `push` permission")));
    }
    let place = places.into_iter().find(|place| to.map_or(place.log_id != seen, |to| to == place.digest));
    let Some(place) = place.filter(|place| place.restorable) else {
        return Err(AdminError::NotFound(format!(
            "{image} has no such history entry, or its manifest no longer exists: see `trow tag history {image}`"
        )));
    };
    let digest = place.digest;
    // The command is rejected if the tag has changed since the read, so a push cannot race with this check.
    if let Some(current) =
        current.filter(|current| *current != digest && caller.rules().immutable_tags(&repo).contains(&tag))
    {
        return Err(AdminError::Conflict(format!(
            "{image} is immutable under the access policy and points to {current}: use another tag"
        )));
    }
    let (target, may_undelete) = (image.clone(), may_restore(caller, &repo));
    let plan = move |view: &View| {
        let all = Deleted::read(view, &repo)?.parts_of(view, &repo, digest)?;
        if !may_undelete && (current.is_none() || all.has_manifests()) {
            return Ok(Err(AdminError::Denied(format!(
                "restoring {target} would undo a deletion, which requires both `create` and `delete` permission"
            ))));
        }
        limits.apply(view, &target, all)
    };
    let mut all = steps.read(plan).await??;
    if let Some(part) = all.missing.first() {
        let anyway = format!("use `trow undelete {}@{digest}` to restore it anyway", image.repo);
        return Err(AdminError::Conflict(format!(
            "that index lists {part}, which was permanently deleted; {anyway}"
        )));
    }
    all.tags.push((tag, digest, seen));
    all.execute(steps, &image.repo, || false).await?;
    tracing::info!(%image, %digest, "restored tag");
    Ok(place)
}

/// Unless `with_untagged` is set, omits the history before the tag was last deleted, and images without a tag.
fn read_history(
    view: &View,
    repo: &RepoName,
    tag: &Tag,
    with_untagged: bool,
) -> Result<Vec<TagHistoryEntry>, StateError> {
    let former = view.former_tag(repo, tag)?.into_iter().filter(|_| with_untagged);
    let former =
        former.map(|one| (one.tag, if one.was_deleted { "deleted" } else { "moved" }, Some(one.change)));
    let mut places = BTreeMap::new();
    for (row, state, ending) in former.chain(view.tag(repo, tag)?.map(|row| (row, "current", None))) {
        let last = TagMove { digest: row.digest, revision: row.revision, at: row.at, by: row.by };
        places.insert(row.revision, (last, state, ending));
        for earlier in row.history {
            places.entry(earlier.revision).or_insert((earlier, "moved", None));
        }
    }
    let mut documents = Vec::new();
    for (TagMove { digest, revision, at, by }, state, ending) in places.into_values().rev() {
        if !with_untagged && view.tag_count(repo, &digest)? == 0 {
            continue;
        }
        documents.push(TagHistoryEntry {
            digest,
            at: rfc3339(at),
            by,
            log_id: revision,
            state: state.to_owned(),
            ended_at: ending.as_ref().and_then(|ending| rfc3339(ending.at)),
            ended_by: ending.map(|ending| ending.by),
            restorable: is_restorable(view, repo, &digest)?,
        });
    }
    Ok(documents)
}
