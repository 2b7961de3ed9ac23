//! Reads the rules of retention, and what they go by.

use trow_raft_types::command::Running;
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::{Page, Position, View};
use crate::StateError;
use crate::key::{self, Table, meta};
use crate::row::{LinkRow, ManifestRow, Moment, PolicyRow, Row as _, TagRow};
use crate::rows::Rows as _;

fn parsed<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

impl View {
    /// The log index of the entry that set the rules; 0 if there are none.
    pub fn retention_revision(&self) -> Result<u64, StateError> {
        self.rows.number(Table::Meta, meta::RETENTION)
    }

    /// The rules.
    pub fn retention(&self) -> Result<Option<PolicyRow>, StateError> {
        self.document(Table::Retention, meta::RETENTION)
    }

    /// The manifests of a repository.
    pub fn manifests_of(
        &self,
        repo: &RepoName,
        from: &Position,
    ) -> Result<Page<(Digest, ManifestRow)>, StateError> {
        self.page(Table::Manifest, &key::repo(repo), from, |rest, value| {
            key::only_digest(rest).zip(ManifestRow::decode(value))
        })
    }

    /// The tags of a repository.
    pub fn tag_rows(&self, repo: &RepoName, from: &Position) -> Result<Page<(Tag, TagRow)>, StateError> {
        self.page(Table::Tag, &key::repo(repo), from, |name, value| parsed(name).zip(TagRow::decode(value)))
    }

    /// The links of a repository.
    pub fn links_of(&self, repo: &RepoName, from: &Position) -> Result<Page<(Digest, LinkRow)>, StateError> {
        self.page(Table::Link, &key::repo(repo), from, |rest, value| {
            key::only_digest(rest).zip(LinkRow::decode(value))
        })
    }

    /// Whether any repository has the manifest.
    pub fn has_manifest(&self, digest: &Digest) -> Result<bool, StateError> {
        self.rows.has_prefix(Table::BodyIn, &key::digest(digest))
    }

    /// The repositories that have the manifest.
    pub fn repos_with_manifest(&self, digest: &Digest) -> Result<Vec<RepoName>, StateError> {
        self.rows.collect(Table::BodyIn, &key::digest(digest), |name, _| key::repo_name(name))
    }

    /// The last pull of the manifest that was noted, from whichever repository.
    pub fn pulled(&self, digest: &Digest) -> Result<Option<Moment>, StateError> {
        self.rows.row(Table::Pulled, &key::digest(digest))
    }

    /// Until when there may have been pulls that were not noted.
    pub fn pulls_unknown_until(&self) -> Result<Option<Moment>, StateError> {
        match self.indexed_at()? {
            Some(_) => self.rows.row(Table::Pulled, &[]),
            None => Ok(Some(Moment { index: self.applied()?, time: self.time()? })),
        }
    }

    /// Who runs the manifest, or did so lately; without a manifest, all that runs.
    pub fn running(&self, digest: Option<&Digest>) -> Result<Vec<Running>, StateError> {
        let prefix = digest.map(key::digest).unwrap_or_default();
        self.rows.collect(Table::Running, &prefix, |_, value| Running::decode(value))
    }

    /// State time at which the list of what runs was last complete.
    pub fn running_at(&self) -> Result<Option<u64>, StateError> {
        let at = self.rows.number(Table::Meta, meta::RUNNING_AT)?;
        Ok(self.rows.has(Table::Meta, meta::RUNNING_AT)?.then_some(at))
    }

    /// The tags and manifests of a repository that are under notice, and since when.
    pub fn due_in(&self, repo: &RepoName) -> Result<Vec<(Reference, Moment)>, StateError> {
        self.rows.collect(Table::Due, &key::repo(repo), |rest, value| parsed(rest).zip(Moment::decode(value)))
    }
}
