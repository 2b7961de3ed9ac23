//! `GET cache`: the cached manifests, and which nodes have their blobs.

use std::collections::{BTreeMap, BTreeSet};

use http::Uri;
use serde::Deserialize;
use trow_api::registry::manifest::parse::parse;
use trow_raft::Reference;
use trow_raft::{Cached, Digest, ManifestRow, Member, Metadata, NodeId, RepoName, StateError, Tag, View};

use super::names::{cursor, image_name, parse_cursor, prefix, repository};
use crate::server::admin::blob::rfc3339;
use crate::server::admin::document::cache::{CacheDocument, CachedDocument, HeldDocument};
use crate::server::admin::error::AdminError;
use crate::server::admin::metadata::CONFIRM;
use crate::server::admin::request::query;
use crate::server::admin::survey::Holds;

/// How many manifests are on a page by default, and at most.
const PAGE: usize = 100;
const PAGE_MAX: usize = 500;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PageQuery {
    host: Option<String>,
    n: Option<usize>,
    after: Option<String>,
}

/// A cached manifest in the state.
struct CachedManifest {
    cached: Cached,
    row: ManifestRow,
    tags: Vec<Tag>,
    /// The blobs that it lists, with their sizes.
    blobs: BTreeMap<Digest, u64>,
    pinned: bool,
}

/// One page, as the state has it.
struct Page {
    manifests: Vec<CachedManifest>,
    pins: Vec<(RepoName, Reference)>,
    members: Vec<Member>,
    time: u64,
    next: Option<String>,
}

/// A page of the cached manifests.
pub(in crate::server::admin) async fn list(
    metadata: &Metadata,
    holds: &Holds,
    uri: &Uri,
) -> Result<CacheDocument, AdminError> {
    let PageQuery { host, n, after } = query(uri)?;
    let (prefix, after) = (prefix(host.as_deref())?, parse_cursor(after.as_deref())?);
    let n = n.unwrap_or(PAGE).clamp(1, PAGE_MAX);
    let view = metadata.read(CONFIRM).await?;
    // It parses manifests, which takes a while.
    let page = tokio::task::spawn_blocking(move || read_page(&view, &prefix, after, n)).await;
    let page = page.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
    let blobs: BTreeSet<Digest> = page.manifests.iter().flat_map(|one| one.blobs.keys()).copied().collect();
    let blobs: Vec<Digest> = blobs.into_iter().collect();
    let held = match blobs.is_empty() {
        true => Vec::new(),
        false => holds(blobs.clone()).await,
    };
    let held: Vec<(NodeId, BTreeSet<Digest>)> = held
        .into_iter()
        .map(|(node, has)| {
            (node, blobs.iter().zip(has).filter(|(_, has)| *has).map(|(blob, _)| *blob).collect())
        })
        .collect();
    Ok(CacheDocument {
        images: page.manifests.iter().map(|one| document(one, &held, &page)).collect(),
        pins: page.pins.iter().map(|(repo, reference)| image_name(repo, reference)).collect(),
        next: page.next,
    })
}

fn read_page(
    view: &View,
    prefix: &str,
    after: Option<(RepoName, Digest)>,
    n: usize,
) -> Result<Page, StateError> {
    let pinned = view.pinned()?;
    let after_place = after.as_ref().map(|(repo, digest)| (repo, digest));
    let all = view.cached(prefix, after_place, n)?;
    let next = (all.len() == n).then(|| all.last().map(|last| cursor(&last.repo, &last.digest))).flatten();
    let mut manifests = Vec::with_capacity(all.len());
    for cached in all {
        let Some(row) = view.manifest(&cached.repo, &cached.digest)? else { continue };
        let mut blobs: BTreeMap<Digest, u64> = row.blobs.iter().map(|blob| (*blob, 0)).collect();
        let body = view.body(&cached.digest)?;
        // The state has only the digests of the blobs; their sizes are in the manifest.
        if let Some(read) = body.and_then(|body| parse(cached.digest, Some(&row.media_type), body).ok()) {
            for (blob, size) in &mut blobs {
                *size = read.sizes.get(blob).copied().unwrap_or(0);
            }
        }
        let pinned = pinned.contains(&(cached.repo.clone(), cached.digest));
        let tags = view.tags_of(&cached.repo, &cached.digest)?;
        manifests.push(CachedManifest { cached, row, tags, blobs, pinned });
    }
    let mut pins = if after.is_none() { view.pins()? } else { Vec::new() };
    pins.retain(|(repo, _)| repo.as_str().starts_with(prefix));
    Ok(Page { manifests, pins, members: view.members()?, time: view.time()?, next })
}

fn document(one: &CachedManifest, held: &[(NodeId, BTreeSet<Digest>)], page: &Page) -> CachedDocument {
    let bytes = |has: &dyn Fn(&Digest) -> bool| -> u64 {
        one.blobs.iter().filter(|(blob, _)| has(blob)).map(|(_, size)| size).sum()
    };
    let name =
        |node: NodeId| page.members.iter().find(|member| member.id == node).map(|member| member.name.clone());
    let on = |(node, has): &(NodeId, BTreeSet<Digest>)| HeldDocument {
        node: name(*node),
        bytes: bytes(&|blob| has.contains(blob)),
    };
    let mut nodes: Vec<HeldDocument> = held.iter().map(on).filter(|node| node.bytes > 0).collect();
    nodes.sort_by(|a, b| a.node.cmp(&b.node));
    CachedDocument {
        repository: repository(&one.cached.repo),
        tags: one.tags.iter().map(Tag::to_string).collect(),
        digest: one.cached.digest.to_string(),
        media_type: one.row.media_type.clone(),
        blobs: one.blobs.len() as u64,
        size: bytes(&|_| true),
        cached_bytes: bytes(&|blob| held.iter().any(|(_, has)| has.contains(blob))),
        nodes,
        pinned: one.pinned,
        pushed_at: rfc3339(one.row.pushed_at),
        unused_ms: page.time.saturating_sub(one.cached.asked_for),
    }
}
