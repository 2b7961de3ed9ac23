//! The complete list of a repository's images and tags, from which sorted pages are built.

use std::collections::HashSet;
use std::ops::Range;

use trow_api_admin::types::browse::NewestTag;
use trow_api_spec::image::attachment::Subject;
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::{Digest, RepoName, Tag};

use super::natural;
use crate::blob::rfc3339;

/// The maximum number of tags or manifests in a listing. A million use about 150 MiB.
pub(super) const ROWS_MAX: usize = 1_000_000;

/// The images that a listing includes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ListingKind {
    /// Tagged images, excluding attachments that cosign stores under a tag.
    Tagged,
    /// Manifests that have no tag, no parent index and no subject in the repository.
    Untagged,
}

/// The images of a repository, unordered.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) images: Vec<ListedImage>,
    pub(super) tags: Vec<Tag>,
}

/// An image in a listing.
pub(super) struct ListedImage {
    pub(super) digest: Digest,
    /// The log index at which its newest tag was set, or at which it was pushed.
    pub(super) revision: u64,
    tags: Range<u32>,
    newest: u32,
}

impl Listing {
    /// Reads a listing. Returns `None` if it has more than `limit` rows.
    pub(super) fn read(
        view: &View,
        repo: &RepoName,
        which: ListingKind,
        limit: usize,
    ) -> Result<Option<Listing>, StateError> {
        match which {
            ListingKind::Tagged => tagged(view, repo, limit),
            ListingKind::Untagged => untagged(view, repo, limit),
        }
    }

    /// Returns the tags of `image` in natural order.
    pub(super) fn tags_of(&self, image: &ListedImage) -> &[Tag] {
        &self.tags[image.tags.start as usize..image.tags.end as usize]
    }

    pub(super) fn newest_tag_of(&self, image: &ListedImage) -> Option<&Tag> {
        self.tags.get(image.newest as usize)
    }

    /// Returns the most recently set tag and its time in Unix milliseconds.
    pub(super) fn newest(
        &self,
        view: &View,
        repo: &RepoName,
    ) -> Result<Option<(NewestTag, u64)>, StateError> {
        let image = self.images.iter().max_by_key(|image| image.revision);
        let Some(tag) = image.and_then(|image| self.newest_tag_of(image)) else { return Ok(None) };
        let row = view.tag(repo, tag)?;
        Ok(row.map(|row| (NewestTag { tag: tag.clone(), at: rfc3339(row.at), by: row.by }, row.at)))
    }

    pub(super) fn rows(&self) -> usize {
        self.tags.len().max(self.images.len())
    }
}

fn tagged(view: &View, repo: &RepoName, limit: usize) -> Result<Option<Listing>, StateError> {
    let mut rows = Vec::new();
    for (read, found) in Page::all(|from| view.tag_rows(repo, from)).enumerate() {
        let (tag, row) = found?;
        if read == limit {
            return Ok(None);
        }
        if !is_attachment(view, repo, &tag)? {
            rows.push((row.digest, tag, row.revision));
        }
    }
    // Small keys are faster to sort than the rows.
    let mut order: Vec<(u64, u32)> = rows.iter().zip(0..).map(|(row, at)| (row.0.prefix_u64(), at)).collect();
    order.sort_unstable_by(|a, b| {
        let (one, other) = (&rows[a.1 as usize], &rows[b.1 as usize]);
        a.0.cmp(&b.0).then_with(|| {
            one.0.cmp(&other.0).then_with(|| natural::compare(one.1.as_str(), other.1.as_str()))
        })
    });
    let mut listing = Listing { images: Vec::new(), tags: Vec::with_capacity(rows.len()) };
    for ((digest, tag, revision), at) in order.iter().map(|(_, row)| &rows[*row as usize]).zip(0..) {
        listing.tags.push(tag.clone());
        match listing.images.last_mut().filter(|image| image.digest == *digest) {
            Some(image) => {
                image.tags.end = at + 1;
                if *revision > image.revision {
                    (image.revision, image.newest) = (*revision, at);
                }
            }
            None => listing.images.push(ListedImage {
                digest: *digest,
                revision: *revision,
                tags: at..at + 1,
                newest: at,
            }),
        }
    }
    Ok(Some(listing))
}

fn untagged(view: &View, repo: &RepoName, limit: usize) -> Result<Option<Listing>, StateError> {
    let (mut images, mut listed) = (Vec::new(), HashSet::new());
    for (read, found) in Page::all(|from| view.manifests_of(repo, from)).enumerate() {
        let (digest, row) = found?;
        listed.extend(row.children.iter().map(Digest::prefix_u64));
        if read == limit || listed.len() > limit {
            return Ok(None);
        }
        let subject = row.subject.map(|subject| view.manifest(repo, &subject)).transpose()?.flatten();
        if subject.is_none() && view.tag_count(repo, &digest)? == 0 {
            images.push(ListedImage { digest, revision: row.index, tags: 0..0, newest: 0 });
        }
    }
    images.retain(|image| !listed.contains(&image.digest.prefix_u64()));
    Ok(Some(Listing { images, tags: Vec::new() }))
}

/// Returns whether the tag only names an attachment of an image in this repository.
pub(super) fn is_attachment(view: &View, repo: &RepoName, tag: &Tag) -> Result<bool, StateError> {
    let Some(subject) = Subject::from_tag_name(tag) else { return Ok(false) };
    Ok(view.tag(repo, tag)?.is_some_and(|row| !subject.matches(&row.digest)) && subject.is_in(view, repo)?)
}
