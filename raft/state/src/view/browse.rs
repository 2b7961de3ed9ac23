//! Queries for browsing and searching the registry.

use trow_raft_types::{Digest, RepoName};

use super::{View, unreadable};
use crate::StateError;
use crate::key::{self, Table};
use crate::rows::Rows as _;
use crate::versions::Stamp;

/// A callback that receives a digest and a repository that contains it, and returns whether to continue.
pub type LocationVisitor<'s> = &'s mut dyn FnMut(Digest, &str) -> Result<bool, StateError>;

impl View {
    /// Returns a stamp for detecting later changes to any tag or manifest in the repository.
    pub fn stamp_of_repo(&self, repo: &RepoName) -> Result<Stamp, StateError> {
        Ok(Stamp::of_repo(&self.versions, self.applied()?, repo.as_str()))
    }

    /// Calls `see` for each link of a blob whose digest starts with `bytes`, in digest order.
    pub fn links_with_prefix(&self, bytes: &[u8], see: LocationVisitor<'_>) -> Result<(), StateError> {
        self.scan_locations(Table::LinkedIn, bytes, see)
    }

    /// Calls `see` for each repository of a manifest whose digest starts with `bytes`, in digest order.
    pub fn manifests_with_prefix(&self, bytes: &[u8], see: LocationVisitor<'_>) -> Result<(), StateError> {
        self.scan_locations(Table::BodyIn, bytes, see)
    }

    fn scan_locations(&self, table: Table, bytes: &[u8], see: LocationVisitor<'_>) -> Result<(), StateError> {
        let mut goes_on = true;
        for prefix in key::digest_prefixes(bytes) {
            self.rows.scan_prefix(table, &prefix, &mut |key, _| {
                let (digest, name) = key::split_digest(key).ok_or_else(|| unreadable(table))?;
                goes_on = goes_on && see(digest, std::str::from_utf8(name).map_err(|_| unreadable(table))?)?;
                Ok(goes_on)
            })?;
        }
        Ok(())
    }
}
