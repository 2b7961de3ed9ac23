//! Decides which indexes need a manifest.
//!
//! An index needs every manifest that it lists, unless it only stands in for the referrers API. Clients delete a
//! referrer first and update such a list afterwards, and most leave the previous list behind without its tag.

use trow_raft_types::{Digest, RepoName};

use crate::StateError;
use crate::key::{self, Table};
use crate::rows::Rows;

/// Returns an index in `repo` that could not be pulled completely without the manifest `digest`.
pub(crate) fn first_needing(
    rows: &impl Rows,
    repo: &RepoName,
    digest: &Digest,
) -> Result<Option<Digest>, StateError> {
    let at = key::repo_digest(repo, digest);
    for index in rows.collect(Table::Child, &at, |parent, _| key::only_digest(parent))? {
        let is_needed = match tagging(rows, repo, &index)? {
            IndexTags::Image => true,
            IndexTags::Referrers => false,
            IndexTags::None => lists_an_image(rows, repo, &index)?,
        };
        if is_needed {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// What the tags of an index say about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexTags {
    /// It has an ordinary tag.
    Image,
    /// It has only referrers tags.
    Referrers,
    /// It is untagged.
    None,
}

pub(crate) fn tagging(rows: &impl Rows, repo: &RepoName, index: &Digest) -> Result<IndexTags, StateError> {
    let tags = rows.suffixes(Table::TagOf, &key::repo_digest(repo, index))?;
    Ok(if tags.is_empty() {
        IndexTags::None
    } else if tags.iter().all(|tag| is_referrers_tag(tag, index)) {
        IndexTags::Referrers
    } else {
        IndexTags::Image
    })
}

/// Returns whether `tag` is `sha256-HEX` or `sha512-HEX` for another manifest than its `target`. Mirrors tag an image
/// with its own digest to keep it.
fn is_referrers_tag(tag: &[u8], target: &Digest) -> bool {
    let hex = tag.strip_prefix(b"sha256-").or_else(|| tag.strip_prefix(b"sha512-"));
    hex.is_some_and(|hex| {
        hex.len() == 64 && hex.iter().all(u8::is_ascii_hexdigit) && !target.hex().as_bytes().starts_with(hex)
    })
}

/// Returns whether an index lists a manifest that is not a referrer.
fn lists_an_image(rows: &impl Rows, repo: &RepoName, index: &Digest) -> Result<bool, StateError> {
    for child in rows.manifest(repo, index)?.into_iter().flat_map(|row| row.children) {
        if rows.manifest(repo, &child)?.is_some_and(|row| row.subject.is_none()) {
            return Ok(true);
        }
    }
    Ok(false)
}
