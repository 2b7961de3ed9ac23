//! The complete list of a repository's images and tags, from which sorted pages are built.

use std::collections::HashSet;
use std::ops::Range;

use trow_api_admin::types::browse::NewestTag;
use trow_api_spec::image::attachment::Subject;
use trow_raft_state::{Page, StateError, TagRow, View};
use trow_raft_types::{Digest, RepoName, SourceOrder, Tag};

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
    /// The log index at which its newest tag was set, or at which it was pushed. See [`order_copies`].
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
        let Some(tag) = self.newest_image().and_then(|image| self.newest_tag_of(image)) else {
            return Ok(None);
        };
        let Some(row) = view.tag(repo, tag)? else { return Ok(None) };
        let first_push = is_undeleted(&row).then(|| view.manifest(repo, &row.digest)).transpose()?.flatten();
        let rolled_back = first_push.is_none() && is_rolled_back(&row);
        let (at, by) = first_push.map_or((row.at, row.by), |manifest| (manifest.pushed_at, manifest.by));
        Ok(Some((NewestTag { tag: tag.clone(), at: rfc3339(at), by, rolled_back }, row.at)))
    }

    /// Returns the image with the most recently set tag.
    pub(super) fn newest_image(&self) -> Option<&ListedImage> {
        self.images.iter().max_by_key(|image| image.revision)
    }

    pub(super) fn rows(&self) -> usize {
        self.tags.len().max(self.images.len())
    }
}

fn tagged(view: &View, repo: &RepoName, limit: usize) -> Result<Option<Listing>, StateError> {
    let (mut rows, mut copies) = (Vec::new(), Vec::new());
    for (read, found) in Page::all(|from| view.tag_rows(repo, from)).enumerate() {
        let (tag, row) = found?;
        if read == limit {
            return Ok(None);
        }
        if !is_attachment(view, repo, &tag)? {
            let order = row.push_order();
            copies.extend(order.source.map(|source| (source, rows.len())));
            rows.push((row.digest, tag, order.index));
        }
    }
    order_copies(&mut rows, copies);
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

/// Copies arrive in any order. Those from one source exchange their log indexes, so that they follow its order or their
/// build times, and otherwise their names. `copies` has the source order and the row number of each.
fn order_copies(rows: &mut [(Digest, Tag, u64)], mut copies: Vec<(SourceOrder, usize)>) {
    copies.sort_unstable_by(|a, b| {
        a.0.cmp(&b.0).then_with(|| natural::compare(rows[a.1].1.as_str(), rows[b.1].1.as_str()))
    });
    for group in copies.chunk_by(|a, b| a.0.id == b.0.id) {
        let mut indexes: Vec<u64> = group.iter().map(|(_, row)| rows[*row].2).collect();
        indexes.sort_unstable();
        group.iter().zip(indexes).for_each(|((_, row), index)| rows[*row].2 = index);
    }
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

/// Returns whether the tag was last set by an undelete. Its row then has the original time but the restoring user.
pub(super) fn is_undeleted(tag: &TagRow) -> bool {
    tag.push_order().index != tag.revision
}

/// Returns whether the tag was last moved back to one of its earlier images.
pub(super) fn is_rolled_back(tag: &TagRow) -> bool {
    tag.history.iter().any(|earlier| earlier.digest == tag.digest)
}

/// Returns whether the tag only names an attachment of an image in this repository.
pub(super) fn is_attachment(view: &View, repo: &RepoName, tag: &Tag) -> Result<bool, StateError> {
    let Some(subject) = Subject::from_tag_name(tag) else { return Ok(false) };
    Ok(view.tag(repo, tag)?.is_some_and(|row| !subject.matches(&row.digest)) && subject.is_in(view, repo)?)
}

#[cfg(test)]
mod tests {
    use trow_raft_types::ClusterId;

    use super::*;

    #[test]
    fn copies_follow_their_source_and_then_their_names_but_do_not_pass_a_later_push() {
        let mut rows = [("new", 1), ("1.10", 2), ("1.9", 3), ("pushed", 4)]
            .map(|(tag, index)| (Digest::sha256(b""), tag.parse().unwrap(), index));
        let copies =
            [20, 10, 10].into_iter().map(|position| SourceOrder { id: ClusterId(1), position }).zip(0..);
        order_copies(&mut rows, copies.collect());
        assert_eq!(rows.map(|row| row.2), [3, 2, 1, 4]);
    }
}
