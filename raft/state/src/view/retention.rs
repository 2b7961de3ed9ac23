//! Queries for the retention policy and the data that it is evaluated against.

use trow_raft_types::command::RunningImage;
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
    /// Returns the log index of the entry that set the retention policy, or 0 if there is none.
    pub fn retention_revision(&self) -> Result<u64, StateError> {
        self.rows.number(Table::Meta, meta::RETENTION)
    }

    /// Returns the retention policy.
    pub fn retention(&self) -> Result<Option<PolicyRow>, StateError> {
        self.document(Table::Retention, meta::RETENTION)
    }

    /// Returns a page of the repository's manifests.
    pub fn manifests_of(
        &self,
        repo: &RepoName,
        from: &Position,
    ) -> Result<Page<(Digest, ManifestRow)>, StateError> {
        self.page(Table::Manifest, &key::repo(repo), from, |rest, value| {
            key::only_digest(rest).zip(ManifestRow::decode(value))
        })
    }

    /// Returns a page of the repository's tags.
    pub fn tag_rows(&self, repo: &RepoName, from: &Position) -> Result<Page<(Tag, TagRow)>, StateError> {
        self.page(Table::Tag, &key::repo(repo), from, |name, value| parsed(name).zip(TagRow::decode(value)))
    }

    /// Returns a page of the repository's links.
    pub fn links_of(&self, repo: &RepoName, from: &Position) -> Result<Page<(Digest, LinkRow)>, StateError> {
        self.page(Table::Link, &key::repo(repo), from, |rest, value| {
            key::only_digest(rest).zip(LinkRow::decode(value))
        })
    }

    /// Returns whether any repository contains the manifest.
    pub fn has_manifest(&self, digest: &Digest) -> Result<bool, StateError> {
        self.rows.has_prefix(Table::BodyIn, &key::digest(digest))
    }

    /// Returns the repositories that contain the manifest.
    pub fn repos_with_manifest(&self, digest: &Digest) -> Result<Vec<RepoName>, StateError> {
        self.rows.collect(Table::BodyIn, &key::digest(digest), |name, _| key::repo_name(name))
    }

    /// Returns the last recorded pull of the manifest from any repository.
    pub fn pulled(&self, digest: &Digest) -> Result<Option<Moment>, StateError> {
        self.rows.row(Table::Pulled, &key::digest(digest))
    }

    /// Returns a page of the last recorded pulls. The row without a digest is [`View::pulls_unknown_until`].
    pub fn pulls(&self, from: &Position) -> Result<Page<(Option<Digest>, Moment)>, StateError> {
        self.page(Table::Pulled, &[], from, |digest, value| {
            Some((key::only_digest(digest), Moment::decode(value)?))
        })
    }

    /// Returns the time until which pulls may have gone unrecorded.
    pub fn pulls_unknown_until(&self) -> Result<Option<Moment>, StateError> {
        match self.indexed_at()? {
            Some(_) => self.rows.row(Table::Pulled, &[]),
            None => Ok(Some(Moment { index: self.applied()?, time: self.time()? })),
        }
    }

    /// Returns the workloads that run or recently ran `digest`, or those of all manifests if it is `None`.
    pub fn running(&self, digest: Option<&Digest>) -> Result<Vec<RunningImage>, StateError> {
        let prefix = digest.map(key::digest).unwrap_or_default();
        self.rows.collect(Table::Running, &prefix, |_, value| RunningImage::decode(value))
    }

    /// Returns the cluster time at which the list of running images was last complete.
    pub fn running_at(&self) -> Result<Option<u64>, StateError> {
        let at = self.rows.number(Table::Meta, meta::RUNNING_AT)?;
        Ok(self.rows.has(Table::Meta, meta::RUNNING_AT)?.then_some(at))
    }

    /// Returns the repository's tags and manifests that are due for deletion, with the start of each notice period.
    pub fn due_in(&self, repo: &RepoName) -> Result<Vec<(Reference, Moment)>, StateError> {
        self.rows.collect(Table::Due, &key::repo(repo), |rest, value| parsed(rest).zip(Moment::decode(value)))
    }
}
