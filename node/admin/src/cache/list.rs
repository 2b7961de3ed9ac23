//! `GET cache`: the cached manifests, and the nodes that store their blobs.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_admin::endpoints::cache::{CacheOrder, ListCachedImages};
use trow_api_admin::types::cache::{CachedImage, CachedImageList, NodeCachedBytes};
use trow_api_spec::manifest::parse::parse;
use trow_raft_consensus::blocking;
use trow_raft_state::{Cached, ManifestRow, StateError, View};
use trow_raft_types::{Digest, Member, NodeId, Reference, RepoName, Tag};

use super::names::{cursor, image_name, parse_cursor, prefix, repository};
use super::{Cache, recent};
use crate::blob::rfc3339;
use crate::error::AdminError;
use crate::metadata::{READ_TIMEOUT, read_or_stale};
use crate::request::Request;

/// The default and maximum page size.
const PAGE: usize = 100;
const PAGE_MAX: usize = 500;

/// A cached manifest in the metadata store.
struct CachedManifest {
    cached: Cached,
    row: ManifestRow,
    tags: Vec<Tag>,
    /// The referenced blobs and their sizes.
    blobs: BTreeMap<Digest, u64>,
    pinned: bool,
}

/// One page, as read from the metadata store.
struct Page {
    manifests: Vec<CachedManifest>,
    pins: Vec<(RepoName, Reference)>,
    members: Vec<Member>,
    time: u64,
    next: Option<String>,
}

/// Returns a page of cached manifests.
pub(super) async fn list(r: Request<ListCachedImages, Cache>) -> Result<CachedImageList, AdminError> {
    let metadata = &r.metadata;
    let cluster = &*r.state.members;
    let ListCachedImages { host, n, after, order } = r.parameters()?;
    let (prefix, n) = (prefix(host.as_deref())?, n.unwrap_or(PAGE).clamp(1, PAGE_MAX));
    // Parsing manifests is slow, so it runs in a blocking thread.
    let (page, stale) = match order.unwrap_or_default() {
        CacheOrder::Name => {
            let after = parse_cursor(after.as_deref())?;
            let view = metadata.read(READ_TIMEOUT).await?;
            (blocking(move || read_page(&view, &prefix, after, n)).await?, false)
        }
        CacheOrder::Recent => {
            let after = after.as_deref().map(recent::Cursor::parse).transpose()?;
            let (view, stale) = read_or_stale(metadata).await;
            (blocking(move || read_recent(&view, &prefix, after, n)).await?, stale)
        }
    };
    let blobs: BTreeSet<Digest> = page.manifests.iter().flat_map(|one| one.blobs.keys()).copied().collect();
    let blobs: Vec<Digest> = blobs.into_iter().collect();
    let held = match blobs.is_empty() {
        true => Vec::new(),
        false => {
            let members: Vec<NodeId> = metadata.local().members()?.iter().map(|member| member.id).collect();
            cluster.locate_blobs(&members, &blobs).await
        }
    };
    let held: Vec<(NodeId, BTreeSet<Digest>)> = held
        .into_iter()
        .map(|(node, has)| {
            (node, blobs.iter().zip(has).filter(|(_, has)| *has).map(|(blob, _)| *blob).collect())
        })
        .collect();
    Ok(CachedImageList {
        images: page.manifests.iter().map(|one| document(one, &held, &page)).collect(),
        pins: page.pins.iter().map(|(repo, reference)| image_name(repo, reference)).collect(),
        next: page.next,
        stale,
    })
}

fn read_page(
    view: &View,
    prefix: &str,
    after: Option<(RepoName, Digest)>,
    n: usize,
) -> Result<Page, StateError> {
    let after_place = after.as_ref().map(|(repo, digest)| (repo, digest));
    let all = view.cached(prefix, after_place, n)?;
    let next = (all.len() == n).then(|| all.last().map(|last| cursor(&last.repo, &last.digest))).flatten();
    let manifests = read_manifests(view, all, false)?;
    finish_page(view, prefix, manifests, after.is_none(), next)
}

/// Reads a page of images. An index includes its child manifests.
fn read_recent(
    view: &View,
    prefix: &str,
    after: Option<recent::Cursor>,
    n: usize,
) -> Result<Page, StateError> {
    let (all, next) = recent::page(view, prefix, after.as_ref(), n)?;
    finish_page(view, prefix, read_manifests(view, all, true)?, true, next)
}

fn read_manifests(
    view: &View,
    all: Vec<Cached>,
    with_children: bool,
) -> Result<Vec<CachedManifest>, StateError> {
    let pinned = view.pinned()?;
    let mut manifests = Vec::with_capacity(all.len());
    for cached in all {
        let Some(row) = view.manifest(&cached.repo, &cached.digest)? else { continue };
        let mut blobs = sized_blobs(view, cached.digest, &row)?;
        for child in row.children.iter().filter(|_| with_children) {
            if let Some(row) = view.manifest(&cached.repo, child)? {
                blobs.extend(sized_blobs(view, *child, &row)?);
            }
        }
        let pinned = pinned.contains(&(cached.repo.clone(), cached.digest));
        let tags = view.tags_of(&cached.repo, &cached.digest)?;
        manifests.push(CachedManifest { cached, row, tags, blobs, pinned });
    }
    Ok(manifests)
}

/// Returns a manifest's blobs with their sizes. Its row has only the digests, so the body is parsed.
fn sized_blobs(view: &View, digest: Digest, row: &ManifestRow) -> Result<BTreeMap<Digest, u64>, StateError> {
    let read = view.body(&digest)?.and_then(|body| parse(digest, Some(&row.media_type), body).ok());
    let size = |blob| read.as_ref().and_then(|read| read.sizes.get(blob).copied()).unwrap_or(0);
    Ok(row.blobs.iter().map(|blob| (*blob, size(blob))).collect())
}

fn finish_page(
    view: &View,
    prefix: &str,
    manifests: Vec<CachedManifest>,
    with_pins: bool,
    next: Option<String>,
) -> Result<Page, StateError> {
    let mut pins = if with_pins { view.pins()? } else { Vec::new() };
    pins.retain(|(repo, _)| repo.as_str().starts_with(prefix));
    Ok(Page { manifests, pins, members: view.members()?, time: view.time()?, next })
}

fn document(one: &CachedManifest, held: &[(NodeId, BTreeSet<Digest>)], page: &Page) -> CachedImage {
    let bytes = |has: &dyn Fn(&Digest) -> bool| -> u64 {
        one.blobs.iter().filter(|(blob, _)| has(blob)).map(|(_, size)| *size).fold(0, u64::saturating_add)
    };
    let name =
        |node: NodeId| page.members.iter().find(|member| member.id == node).map(|member| member.name.clone());
    let on = |(node, has): &(NodeId, BTreeSet<Digest>)| NodeCachedBytes {
        node: name(*node),
        bytes: bytes(&|blob| has.contains(blob)),
    };
    let mut nodes: Vec<NodeCachedBytes> = held.iter().map(on).filter(|node| node.bytes > 0).collect();
    nodes.sort_by(|a, b| a.node.cmp(&b.node));
    CachedImage {
        repository: repository(&one.cached.repo),
        tags: one.tags.iter().map(Tag::to_string).collect(),
        digest: one.cached.digest.to_string(),
        media_type: one.row.media_type.clone(),
        children: one.row.children.iter().map(Digest::to_string).collect(),
        blobs: one.blobs.len() as u64,
        size: bytes(&|_| true),
        cached_bytes: bytes(&|blob| held.iter().any(|(_, has)| has.contains(blob))),
        nodes,
        pinned: one.pinned,
        pushed_at: rfc3339(one.row.pushed_at),
        unused_ms: page.time.saturating_sub(one.cached.requested_at),
    }
}
