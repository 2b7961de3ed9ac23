//! Queries for the migration of manifests that may lack references to their foreign layers.

use bytes::Bytes;
use trow_raft_types::{Digest, RepoName};

use super::{View, resume, unreadable};
use crate::StateError;
use crate::key::{self, Table, meta, migration};
use crate::row::ManifestRow;
use crate::rows::Rows as _;

impl View {
    /// Returns whether every manifest references its foreign layers. Until then, a blob that appears unreferenced
    /// may be in use.
    pub fn are_layers_migrated(&self) -> Result<bool, StateError> {
        Ok(self.is_layer_scan_complete()? && !self.rows.has_prefix(Table::Migration, &[migration::LATE])?)
    }

    /// Returns whether the migration has scanned all manifests stored below feature level 10.
    pub fn is_layer_scan_complete(&self) -> Result<bool, StateError> {
        self.rows.has(Table::Meta, meta::LAYERS_MIGRATED)
    }

    /// Returns the last manifest read by an incomplete scan.
    pub fn layer_scan_cursor(&self) -> Result<Option<(RepoName, Digest)>, StateError> {
        Ok(self
            .rows
            .collect(Table::Migration, &[migration::CURSOR], |rest, _| key::split_repo_digest(rest))?
            .pop())
    }

    /// Returns the manifests stored without their foreign layers while the feature level was being raised.
    pub fn late_manifests(&self) -> Result<Vec<(RepoName, Digest)>, StateError> {
        self.rows.collect(Table::Migration, &[migration::LATE], |rest, _| key::split_repo_digest(rest))
    }

    /// Returns up to `limit` manifests after `after`, including cached and deleted ones. A manifest keeps its
    /// position when it is deleted or restored, so a scan across several views cannot miss it.
    pub fn all_manifests(
        &self,
        after: Option<&(RepoName, Digest)>,
        limit: usize,
    ) -> Result<Vec<(RepoName, Digest)>, StateError> {
        let from = resume(&[], after.map(|(repo, digest)| key::repo_digest(repo, digest)).as_deref());
        let mut keys = Vec::new();
        for table in [Table::Manifest, Table::Deleted] {
            let end = keys.len().saturating_add(limit);
            self.rows.scan(table, &from, None, &mut |key, _| {
                keys.push(key.to_vec());
                Ok(keys.len() < end)
            })?;
        }
        keys.sort_unstable();
        let parse = |key: &Vec<u8>| key::split_repo_digest(key).ok_or_else(|| unreadable(Table::Manifest));
        keys.iter().take(limit).map(parse).collect()
    }

    /// Returns a manifest's row and bytes, even if it is deleted.
    pub fn manifest_with_body(
        &self,
        repo: &RepoName,
        digest: &Digest,
    ) -> Result<Option<(ManifestRow, Bytes)>, StateError> {
        Ok(match self.manifest(repo, digest)? {
            Some(row) => Some((row, self.body(digest)?.ok_or_else(|| unreadable(Table::Body))?)),
            None => self.deleted(repo, digest)?.map(|deleted| (deleted.manifest, deleted.body)),
        })
    }
}
