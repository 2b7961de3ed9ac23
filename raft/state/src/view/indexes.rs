//! Queries for indexes and the manifests that they list.

use trow_raft_types::{Digest, RepoName};

use super::{Page, Position, View};
use crate::key::{self, Table};
use crate::{IndexTags, StateError, indexes};

impl View {
    /// Returns an index in the repository that could not be pulled completely without this manifest.
    pub fn index_needing(&self, repo: &RepoName, digest: &Digest) -> Result<Option<Digest>, StateError> {
        indexes::first_needing(&self.rows, repo, digest)
    }

    /// Returns what the tags of an index say about it.
    pub fn index_tags(&self, repo: &RepoName, index: &Digest) -> Result<IndexTags, StateError> {
        indexes::tagging(&self.rows, repo, index)
    }

    /// Returns a page of the manifests that the repository's indexes list, each followed by its index.
    pub fn listed_manifests(
        &self,
        repo: &RepoName,
        from: &Position,
    ) -> Result<Page<(Digest, Digest)>, StateError> {
        self.page(Table::Child, &key::repo(repo), from, |rest, _| {
            let (child, index) = key::split_digest(rest)?;
            Some((child, key::only_digest(index)?))
        })
    }
}
