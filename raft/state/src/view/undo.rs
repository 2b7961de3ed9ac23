//! Queries for deleted manifests, previous tag targets and purged blobs.

use trow_raft_types::{Digest, NodeId, Reference, RepoName, Tag};

use super::{Page, Position, View};
use crate::StateError;
use crate::key::{self, Table};
use crate::row::{DeletedManifest, FormerTag, Moment, Row as _};
use crate::rows::Rows as _;

/// A deleted manifest or previous tag target that can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undoable {
    /// The repository.
    pub repo: RepoName,
    /// The manifest or the tag.
    pub reference: Reference,
    /// The time of the deletion or move.
    pub since: Moment,
}

impl View {
    /// Returns a page of restorable manifests and tags, oldest first.
    pub fn undoable(&self, from: &Position) -> Result<Page<Undoable>, StateError> {
        self.page(Table::Undo, &[], from, |key, value| {
            let ((index, rest), (time, _)) = (key::split_number(key)?, key::split_number(value)?);
            let (repo, reference) = key::split_pin(rest)?;
            Some(Undoable { repo, reference, since: Moment { index, time } })
        })
    }

    /// Returns a deleted manifest.
    pub fn deleted(&self, repo: &RepoName, digest: &Digest) -> Result<Option<DeletedManifest>, StateError> {
        self.rows.row(Table::Deleted, &key::repo_digest(repo, digest))
    }

    /// Returns the repository's deleted manifests, each with its subject.
    pub fn deleted_in(&self, repo: &RepoName) -> Result<Vec<(Digest, Option<Digest>)>, StateError> {
        self.rows.collect(Table::Deleted, &key::repo(repo), |rest, value| {
            Some((key::only_digest(rest)?, DeletedManifest::decode(value)?.manifest.subject))
        })
    }

    /// Returns the deleted manifests that reference the blob.
    pub fn deleted_with(&self, blob: &Digest) -> Result<Vec<(RepoName, Digest)>, StateError> {
        self.rows.collect(Table::DeletedUse, &key::digest(blob), |rest, _| key::split_repo_digest(rest))
    }

    /// Returns a tag's previous targets, oldest first.
    pub fn former_tag(&self, repo: &RepoName, tag: &Tag) -> Result<Vec<FormerTag>, StateError> {
        self.rows.collect(Table::FormerTag, &key::former_tags(repo, tag), |_, value| FormerTag::decode(value))
    }

    /// Returns a page of the previous targets of all tags in the repository.
    pub fn former_tags(
        &self,
        repo: &RepoName,
        from: &Position,
    ) -> Result<Page<(Tag, FormerTag)>, StateError> {
        let prefix = key::repo(repo);
        self.page(Table::FormerTag, &prefix, from, |rest, value| {
            Some((key::tag_of_former(&[&prefix, rest].concat())?, FormerTag::decode(value)?))
        })
    }

    /// Returns the purged blobs whose files `node` may still have, each with the log index of its purge.
    pub fn purged_on(&self, node: NodeId) -> Result<Vec<(u64, Digest)>, StateError> {
        self.rows.collect(Table::Purged, &key::node(node), |rest, _| {
            key::split_number(rest).and_then(|(index, rest)| Some((index, key::only_digest(rest)?)))
        })
    }
}
