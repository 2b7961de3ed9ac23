//! Finds the indexes that have lost a manifest.
//!
//! An absent manifest is lost if its deletion is recorded, or if its index cannot have been stored without it. That is
//! possible only for an index that is marked as sparse, or with `registry.sparse`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use trow_raft_state::{IndexTags, Page, StateError, View};
use trow_raft_types::{Digest, RepoName};

/// A manifest that an index lists, and that its repository no longer has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingManifest {
    /// The repository.
    pub repo: RepoName,
    /// The index.
    pub index: Digest,
    /// The manifest's digest.
    pub digest: Digest,
    /// The manifest's size according to the index.
    pub size: u64,
    /// The manifest's media type according to the index.
    pub media_type: Option<String>,
}

/// Returns the missing manifests of all repositories outside the cache. Reads every entry of every index.
/// `allows_sparse` is `registry.sparse`.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn missing_manifests(view: &View, allows_sparse: bool) -> Result<Vec<MissingManifest>, StateError> {
    let mut missing = Vec::new();
    for repo in view.repos(None, usize::MAX)? {
        let mut absent: BTreeMap<Digest, BTreeSet<Digest>> = BTreeMap::new();
        for listed in Page::all(|from| view.listed_manifests(&repo, from)) {
            let (child, index) = listed?;
            if view.manifest(&repo, &child)?.is_none() {
                absent.entry(index).or_default().insert(child);
            }
        }
        for (index, mut children) in absent {
            let Some(row) = view.manifest(&repo, &index)? else { continue };
            if allows_sparse || row.marks.is_sparse {
                children.retain(|child| row.deleted_children.binary_search(child).is_ok());
            }
            missing.extend(lost_by(view, &repo, index, children)?);
        }
    }
    Ok(missing)
}

/// Returns those of an index's `absent` manifests that it needs.
fn lost_by(
    view: &View,
    repo: &RepoName,
    index: Digest,
    mut absent: BTreeSet<Digest>,
) -> Result<Vec<MissingManifest>, StateError> {
    let tags = view.index_tags(repo, &index)?;
    if absent.is_empty() || tags == IndexTags::Referrers {
        return Ok(Vec::new());
    }
    let body: Value = serde_json::from_slice(&view.body(&index)?.unwrap_or_default()).unwrap_or_default();
    let mut lost = Vec::new();
    for entry in body["manifests"].as_array().into_iter().flatten() {
        // An untagged index may be a previous list of referrers, whose entries have no platform.
        if tags == IndexTags::None && entry.get("platform").is_none() {
            continue;
        }
        let Some(digest) = entry["digest"].as_str().and_then(|text| text.parse().ok()) else { continue };
        if absent.remove(&digest) {
            lost.push(MissingManifest {
                repo: repo.clone(),
                index,
                digest,
                size: entry["size"].as_u64().unwrap_or_default(),
                media_type: entry["mediaType"].as_str().map(str::to_owned),
            });
        }
    }
    Ok(lost)
}
