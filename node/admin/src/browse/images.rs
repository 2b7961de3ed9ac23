//! `GET images`: a page of one repository's images, sorted across all pages.

use std::cmp::Ordering;

use trow_api_admin::endpoints::browse::{ImageOrder, ListImages};
use trow_api_admin::types::browse::{ImageList, ImageSummary};
use trow_api_policy::access::Verb;
use trow_raft_state::{StateError, View};
use trow_raft_types::request::wildcard_match;
use trow_raft_types::{Digest, RepoName, Tag};

use super::attached::KindCache;
use super::blob_source::BlobSource;
use super::listing::{ListedImage, Listing, ListingKind};
use super::manifests::ManifestReader;
use super::platforms::{self, ListEntry, PlatformManifest};
use super::{
    BrowseError, Repositories, Viewer, check_length, listing_cache, natural, page_size, top_n, unknown_cursor,
};
use crate::error::AdminError;
use crate::images::not_found;

/// The maximum number of tags returned per image.
pub(super) const TAGS_MAX: usize = 100;

/// The end of a page. It remains valid if that image is deleted.
enum Cursor {
    Newest(u64, Digest),
    Name(Tag),
}

/// An image and its first matching tag.
type Row<'l> = (&'l ListedImage, &'l str);

pub(super) async fn list(
    state: &Repositories,
    viewer: &Viewer,
    query: ListImages,
) -> Result<ImageList, BrowseError> {
    let (browse, target) = (&state.browse, query.repo.clone());
    viewer.check(&target.repo)?;
    let after = check(&query)?;
    if query.untagged {
        viewer.check_untagged(&target.repo, "untagged images")?;
    }
    let stale = browse.is_stale().await;
    if !browse.metadata.local().repo_exists(&target.repo)? {
        return Err(not_found(&target).into());
    }
    let which = if query.untagged { ListingKind::Untagged } else { ListingKind::Tagged };
    let listing = listing_cache::listing(browse, &target.repo, which).await?;
    let kinds = browse.attachment_kinds.clone();
    let (mut page, entries) =
        browse.read(move |view| page(&query, view, &listing, &kinds, after.as_ref())).await?;
    // A description is content, which `cluster: view` does not grant.
    let may_pull = viewer.permissions.may(Verb::Pull, &target.repo);
    let for_platforms =
        entries.iter().flat_map(|entry| &entry.parts).filter_map(PlatformManifest::config_for_platform);
    let for_descriptions = entries.iter().filter(|_| may_pull).filter_map(|entry| entry.description.config());
    let wanted = for_platforms.chain(for_descriptions).collect();
    let configs = browse.configs.read(&BlobSource::of(state, &target.repo), wanted).await;
    for ListEntry { image, parts, description } in entries {
        let platforms = parts.iter().map(|part| part.document(&configs)).collect();
        page.images.push(ImageSummary {
            platforms,
            description: description.text(&configs).filter(|_| may_pull),
            ..image
        });
    }
    state.scans.annotate(&viewer.permissions, &target.repo, &mut page.images).await?;
    Ok(ImageList { stale, ..page })
}

/// Validates the query and returns its cursor.
fn check(query: &ListImages) -> Result<Option<Cursor>, AdminError> {
    check_length("tag", query.tag.as_deref().unwrap_or_default())?;
    if query.repo.reference.is_some() {
        return Err(AdminError::BadRequest(
            "repo: specify a repository without a tag or a digest".to_owned(),
        ));
    }
    if query.untagged && (query.tag.is_some() || query.order.unwrap_or_default() == ImageOrder::Name) {
        return Err(AdminError::BadRequest(
            "untagged images cannot be filtered or sorted by name".to_owned(),
        ));
    }
    let cursor = |text: &str| match query.order.unwrap_or_default() {
        ImageOrder::Name => text.parse().ok().map(Cursor::Name),
        ImageOrder::Newest => {
            let (revision, digest) = text.split_once(':')?;
            Some(Cursor::Newest(revision.parse().ok()?, digest.parse().ok()?))
        }
    };
    query.after.as_deref().map(|text| cursor(text).ok_or_else(unknown_cursor)).transpose()
}

fn matches(query: &ListImages, tag: &Tag) -> bool {
    query.tag.as_ref().is_none_or(|pattern| wildcard_match(pattern, tag.as_str()))
}

/// Returns the totals of the page, and its images.
fn page(
    query: &ListImages,
    view: &View,
    listing: &Listing,
    kinds: &KindCache,
    after: Option<&Cursor>,
) -> Result<(ImageList, Vec<ListEntry>), StateError> {
    let (repo, mut rows): (&RepoName, Vec<Row<'_>>) = (&query.repo.repo, Vec::new());
    let (mut total, mut tags) = (0, 0);
    for image in &listing.images {
        let mut matching = listing.tags_of(image).iter().filter(|tag| matches(query, tag));
        let Some(first) = matching.next().map(Tag::as_str).or(query.untagged.then_some("")) else {
            continue;
        };
        (total, tags) = (total + 1, tags + u64::from(!query.untagged) + matching.count() as u64);
        rows.extend(Some((image, first)).filter(|row| after.is_none_or(|after| after.is_before(row))));
    }
    let (rows, mut has_more) = top_n(rows, page_size(query.n), &|a, b| compare(query, a, b));
    let (mut manifests, mut entries) = (ManifestReader::new(view, repo), Vec::new());
    let mut last = None;
    for (listed, first_tag) in rows {
        let read = platforms::read_entry(&mut manifests, kinds, listed.digest)?;
        // Large manifests exhaust the read budget and shorten the page.
        if manifests.is_spent() && last.is_some() {
            has_more = true;
            break;
        }
        last = Some((listed, first_tag));
        // It may have been deleted since the listing was read.
        let Some(mut entry) = read else { continue };
        let tags = listing.tags_of(listed);
        let (first, rest) =
            (tags.iter().filter(|tag| matches(query, tag)), tags.iter().filter(|tag| !matches(query, tag)));
        (entry.image.tags, entry.image.tag_count) =
            (first.chain(rest).take(TAGS_MAX).cloned().collect(), tags.len() as u64);
        if let Some(row) = listing.newest_tag_of(listed).map(|tag| view.tag(repo, tag)).transpose()?.flatten()
        {
            entry.set_tag(row);
        }
        entries.push(entry);
    }
    let next = last.filter(|_| has_more).map(|(image, tag)| match query.order.unwrap_or_default() {
        ImageOrder::Newest => format!("{}:{}", image.revision, image.digest),
        ImageOrder::Name => tag.to_owned(),
    });
    let newest = listing.newest(view, repo)?.map(|(newest, _)| newest);
    Ok((ImageList { images: Vec::new(), total, tags, newest, next, stale: false }, entries))
}

fn compare(query: &ListImages, a: &Row<'_>, b: &Row<'_>) -> Ordering {
    match query.order.unwrap_or_default() {
        ImageOrder::Newest => (b.0.revision, &b.0.digest).cmp(&(a.0.revision, &a.0.digest)),
        ImageOrder::Name => natural::compare(a.1, b.1),
    }
}

impl Cursor {
    fn is_before(&self, (image, tag): &Row<'_>) -> bool {
        match self {
            Cursor::Newest(revision, digest) => (image.revision, &image.digest) < (*revision, digest),
            Cursor::Name(last) => natural::compare(last.as_str(), tag).is_lt(),
        }
    }
}
