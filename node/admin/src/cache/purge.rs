//! `DELETE cache`: purges one image, one upstream registry or the whole cache. Pinned manifests are kept.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_admin::endpoints::cache::PurgeCache;
use trow_api_admin::types::cache::CachePurgeResponse;
use trow_api_spec::UpstreamImage;
use trow_api_spec::image::imported;
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Command, Digest, Reference, RepoName};

use super::Cache;
use super::names::{cursor, image, parse_cursor, prefix};
use crate::error::AdminError;
use crate::metadata::{PROPAGATION_TIMEOUT, READ_BEFORE_WRITE_TIMEOUT, commit};
use crate::request::Request;

/// The maximum number of manifests purged per request. The response has a cursor for the rest.
const BATCH_SIZE: usize = 1000;

/// Purges the manifests that the query selects.
pub(super) async fn purge(r: Request<PurgeCache, Cache>) -> Result<CachePurgeResponse, AdminError> {
    let metadata = &r.metadata;
    let actor = r.actor();
    let PurgeCache { image: of, host, all, after } = r.parameters()?;
    let after = parse_cursor(after.as_deref())?;
    if let Some(in_use) = r.state.in_use.as_ref().filter(|_| after.is_none()) {
        in_use.before_purge().await;
    }
    match (of, host, all) {
        (Some(of), None, false) if after.is_none() => purge_image(metadata, actor, &image(&of)?).await,
        (None, Some(host), false) => purge_prefix(metadata, actor, &prefix(Some(&host))?, after).await,
        (None, None, true) => purge_prefix(metadata, actor, &prefix(None)?, after).await,
        _ => Err(AdminError::BadRequest("expected exactly one of image=, host= and all=true".to_owned())),
    }
}

async fn purge_image(
    metadata: &Metadata,
    actor: &str,
    image: &UpstreamImage,
) -> Result<CachePurgeResponse, AdminError> {
    let view = metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?;
    if let Some((repo, _)) = imported::find(&view, &image.name, &image.reference)? {
        let mark = if matches!(image.reference, Reference::Tag(_)) { ':' } else { '@' };
        return Err(AdminError::Conflict(format!(
            "{image} was imported and is not part of the cache: remove it with `trow delete {repo}{mark}{}`",
            image.reference
        )));
    }
    let repo = image.name.as_stored();
    let digest = match &image.reference {
        Reference::Digest(digest) => Some(*digest),
        Reference::Tag(tag) => view.tag(repo, tag)?.map(|row| row.digest),
    };
    let cached = match digest {
        Some(digest) => view.manifest(repo, &digest)?.map(|_| digest),
        None => None,
    };
    let digest = cached.ok_or_else(|| AdminError::NotFound(format!("{image} is not cached")))?;
    let pinned = view.pinned()?;
    if pinned.contains(&(repo.clone(), digest)) {
        return Err(AdminError::Conflict(format!(
            "{image} is pinned: find the pin with `trow cache list` and remove it with `trow cache unpin`"
        )));
    }
    let all = with_children(&view, repo, digest)?;
    let (kept, dropped): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|digest| pinned.contains(&(repo.clone(), *digest)));
    drop(view);
    let dropped = BTreeMap::from([(repo.clone(), dropped)]);
    drop_manifests(metadata, actor, dropped, kept.len(), None).await
}

/// Purges up to [`BATCH_SIZE`] manifests from repositories with this prefix.
async fn purge_prefix(
    metadata: &Metadata,
    actor: &str,
    prefix: &str,
    after: Option<(RepoName, Digest)>,
) -> Result<CachePurgeResponse, AdminError> {
    let view = metadata.read(READ_BEFORE_WRITE_TIMEOUT).await?;
    let pinned = view.pinned()?;
    let found = view.cached(prefix, after.as_ref().map(|(repo, digest)| (repo, digest)), BATCH_SIZE)?;
    drop(view);
    let next = (found.len() == BATCH_SIZE).then(|| found.last().map(|last| cursor(&last.repo, &last.digest)));
    let (mut dropped, mut kept) = (BTreeMap::<RepoName, Vec<Digest>>::new(), 0);
    for one in found {
        match pinned.contains(&(one.repo.clone(), one.digest)) {
            true => kept += 1,
            false => dropped.entry(one.repo).or_default().push(one.digest),
        }
    }
    drop_manifests(metadata, actor, dropped, kept, next.flatten()).await
}

async fn drop_manifests(
    metadata: &Metadata,
    actor: &str,
    manifests: BTreeMap<RepoName, Vec<Digest>>,
    pinned: usize,
    next: Option<String>,
) -> Result<CachePurgeResponse, AdminError> {
    let mut done = CachePurgeResponse { pinned: pinned as u64, next, ..CachePurgeResponse::default() };
    for (repo, digests) in manifests {
        let count = digests.len() as u64;
        let command = Command::DropCached { repo: repo.clone(), digests };
        let applied = commit(metadata, actor, command).await?;
        tracing::info!(%repo, count, index = applied.index, "purged cached manifests");
        (done.dropped, done.log_id) = (done.dropped + count, Some(applied.index));
    }
    if let Some(index) = done.log_id {
        metadata.wait_applied_everywhere(index, PROPAGATION_TIMEOUT).await;
    }
    Ok(done)
}

/// Returns the manifest and its children that no other manifest or tag references.
fn with_children(view: &View, repo: &RepoName, digest: Digest) -> Result<BTreeSet<Digest>, StateError> {
    let (mut all, mut rest) = (BTreeSet::new(), vec![digest]);
    while let Some(digest) = rest.pop() {
        let Some(row) = view.manifest(repo, &digest)? else { continue };
        if !all.insert(digest) {
            continue;
        }
        for child in row.children {
            // A tagged child is a separate image.
            if view.tags_of(repo, &child)?.is_empty()
                && view.parents(repo, &child)?.iter().all(|parent| all.contains(parent))
            {
                rest.push(child);
            }
        }
    }
    Ok(all)
}
