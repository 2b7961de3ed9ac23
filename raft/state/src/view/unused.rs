//! Queries for unreferenced links and blobs, the candidates for garbage collection.

use trow_raft_types::{Digest, RepoName};

use super::{Page, Position, View};
use crate::StateError;
use crate::key::{self, Table, meta};
use crate::row::{BlobRow, LinkRow, Row as _};
use crate::rows::Rows as _;

/// A link that no manifest in its repository references.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnusedLink {
    /// The repository.
    pub repo: RepoName,
    /// The blob.
    pub digest: Digest,
    /// The start of the grace period, as cluster time in milliseconds.
    pub since: u64,
}

/// A blob that no repository links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnlinkedBlob {
    /// The blob.
    pub digest: Digest,
    /// The start of the grace period, as cluster time in milliseconds.
    pub since: u64,
}

impl View {
    /// Returns the cluster time since which all unused links and blobs are indexed, or `None` while some from a
    /// lower feature level may be missing from the index.
    pub fn indexed_at(&self) -> Result<Option<u64>, StateError> {
        let at = self.rows.number(Table::Meta, meta::INDEXED_AT)?;
        Ok(self.rows.has(Table::Meta, meta::INDEXED_AT)?.then_some(at))
    }

    /// Returns a page of unused links from the index, oldest first.
    pub fn unused_links(&self, from: &Position) -> Result<Page<UnusedLink>, StateError> {
        self.page(Table::UnusedLink, &[], from, |key, _| {
            let (since, rest) = key::split_number(key)?;
            key::split_repo_digest(rest).map(|(repo, digest)| UnusedLink { repo, digest, since })
        })
    }

    /// Returns a page of unlinked blobs from the index, oldest first.
    pub fn unlinked_blobs(&self, from: &Position) -> Result<Page<UnlinkedBlob>, StateError> {
        self.page(Table::UnlinkedBlob, &[], from, |key, _| {
            let (since, rest) = key::split_number(key)?;
            Some(UnlinkedBlob { digest: key::only_digest(rest)?, since })
        })
    }

    /// Returns a page of unused links by scanning all links.
    pub fn search_unused_links(&self, from: &Position) -> Result<Page<UnusedLink>, StateError> {
        let all = self.page(Table::Link, &[], from, |key, value| {
            let (repo, digest) = key::split_repo_digest(key)?;
            Some(UnusedLink { repo, digest, since: LinkRow::decode(value)?.wanted_at })
        })?;
        let mut items = Vec::new();
        for link in all.items {
            if !self.in_use(&link.repo, &link.digest)? {
                items.push(link);
            }
        }
        Ok(Page { items, next: all.next })
    }

    /// Returns a page of unlinked blobs by scanning all blobs.
    pub fn search_unlinked_blobs(&self, from: &Position) -> Result<Page<UnlinkedBlob>, StateError> {
        let all = self.page(Table::Blob, &[], from, |key, value| {
            let digest = key::only_digest(key)?;
            Some(BlobRow::decode(value)?.unlinked_since.map(|since| UnlinkedBlob { digest, since }))
        })?;
        Ok(Page { items: all.items.into_iter().flatten().collect(), next: all.next })
    }

    /// Returns whether the link is unreferenced because its manifest was deleted, and has not been requested since.
    pub fn is_released(&self, repo: &RepoName, digest: &Digest, link: &LinkRow) -> Result<bool, StateError> {
        self.rows.is_released(repo, digest, link)
    }

    /// Returns the manifests that reference the blob, including deleted ones.
    pub fn manifests_referencing(&self, blob: &Digest) -> Result<Vec<(RepoName, Digest)>, StateError> {
        self.rows.manifests_referencing(blob)
    }
}
