//! Queries for the pull-through cache and its pins.

use std::collections::BTreeSet;

use trow_raft_types::name::CACHED_PREFIX;
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::{View, after_repo, resume, unreadable};
use crate::key::{self, Table, meta};
use crate::rows::Rows as _;
use crate::{StateError, row};

/// A cached manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cached {
    /// The cached repository.
    pub repo: RepoName,
    /// The manifest's digest.
    pub digest: Digest,
    /// The cluster time in milliseconds at which the manifest was last stored or requested.
    pub requested_at: u64,
}

impl View {
    /// Returns any manifest in the repository that references the blob.
    pub fn first_manifest_referencing(
        &self,
        repo: &RepoName,
        blob: &Digest,
    ) -> Result<Option<Digest>, StateError> {
        let prefix = key::repo_digest(repo, blob);
        let mut found = None;
        self.rows.scan_prefix(Table::Use, &prefix, &mut |key, _| {
            let digest = key::split_digest(&key[prefix.len()..]);
            found = Some(digest.ok_or_else(|| unreadable(Table::Use))?.0);
            Ok(false)
        })?;
        Ok(found)
    }

    /// Returns whether `is_wanted` is true for any manifest in the repository that references the blob.
    pub fn any_manifest_referencing(
        &self,
        repo: &RepoName,
        blob: &Digest,
        is_wanted: impl Fn(&Digest) -> Result<bool, StateError>,
    ) -> Result<bool, StateError> {
        for key in self.rows.suffixes(Table::Use, &key::repo_digest(repo, blob))? {
            if is_wanted(&key::only_digest(&key).ok_or_else(|| unreadable(Table::Use))?)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the manifests in the repository that reference the blob.
    pub fn manifests_listing(&self, repo: &RepoName, blob: &Digest) -> Result<Vec<Digest>, StateError> {
        let keys = self.rows.suffixes(Table::Use, &key::repo_digest(repo, blob))?;
        keys.iter().map(|key| key::only_digest(key).ok_or_else(|| unreadable(Table::Use))).collect()
    }

    /// Returns the manifests in the repository that list this one as a child.
    pub fn parents(&self, repo: &RepoName, digest: &Digest) -> Result<Vec<Digest>, StateError> {
        let parents = self.rows.suffixes(Table::Child, &key::repo_digest(repo, digest))?;
        let parent = |key: Vec<u8>| key::split_digest(&key).map(|(digest, _)| digest);
        parents.into_iter().map(|key| parent(key).ok_or_else(|| unreadable(Table::Child))).collect()
    }

    /// Returns the tags that point to the manifest, in byte order.
    pub fn tags_of(&self, repo: &RepoName, digest: &Digest) -> Result<Vec<Tag>, StateError> {
        let names = self.rows.suffixes(Table::TagOf, &key::repo_digest(repo, digest))?;
        let tag = |name: Vec<u8>| String::from_utf8(name).ok()?.parse().ok();
        names.into_iter().map(|name| tag(name).ok_or_else(|| unreadable(Table::TagOf))).collect()
    }

    /// Returns up to `limit` cached manifests after `after`, in key order, from repositories whose name starts
    /// with `prefix`.
    pub fn cached(
        &self,
        prefix: &str,
        after: Option<(&RepoName, &Digest)>,
        limit: usize,
    ) -> Result<Vec<Cached>, StateError> {
        let to = key::after_prefix(prefix.as_bytes());
        let from = match after {
            Some((repo, digest)) => resume(&key::repo_digest(repo, digest), Some(&[])),
            None => prefix.as_bytes().to_vec(),
        };
        let mut found = Vec::new();
        self.rows.scan(Table::Cached, &from, to.as_deref(), &mut |key, value| {
            if found.len() == limit {
                return Ok(false);
            }
            let (repo, rest) = key::split_repo(key).ok_or_else(|| unreadable(Table::Cached))?;
            let (digest, _) = key::split_digest(rest).ok_or_else(|| unreadable(Table::Cached))?;
            let asked_for = value.try_into().map_err(|_| unreadable(Table::Cached))?;
            found.push(Cached { repo, digest, requested_at: u64::from_be_bytes(asked_for) });
            Ok(true)
        })?;
        Ok(found)
    }

    /// Returns the cluster time at which the cached manifest was last stored or requested.
    pub fn requested_at(&self, repo: &RepoName, digest: &Digest) -> Result<Option<u64>, StateError> {
        let at = key::repo_digest(repo, digest);
        if !self.rows.has(Table::Cached, &at)? {
            return Ok(None);
        }
        self.rows.number(Table::Cached, &at).map(Some)
    }

    /// Returns the number of tags that point to the manifest.
    pub fn tag_count(&self, repo: &RepoName, digest: &Digest) -> Result<u64, StateError> {
        self.rows.count_prefix(Table::TagOf, &key::repo_digest(repo, digest))
    }

    /// Returns the estimated size in bytes of a cached manifest and its tags, or `None` if it does not exist.
    pub fn cached_weight(&self, repo: &RepoName, digest: &Digest) -> Result<Option<u64>, StateError> {
        let Some(row) = self.manifest(repo, digest)? else { return Ok(None) };
        Ok(Some(row.weight() + row::TAG_WEIGHT * self.tag_count(repo, digest)?))
    }

    /// Returns the estimated size in bytes of all cached manifests and their tags, which is at most
    /// [`crate::limits::CACHED_MAX`].
    pub fn cached_bytes(&self) -> Result<u64, StateError> {
        self.rows.number(Table::Meta, meta::CACHED_BYTES)
    }

    /// Returns up to `limit` cached repositories after `after`, in byte order.
    pub fn cached_repos(&self, after: Option<&str>, limit: usize) -> Result<Vec<RepoName>, StateError> {
        let to = key::after_prefix(CACHED_PREFIX.as_bytes());
        let mut from = after.map_or_else(|| CACHED_PREFIX.as_bytes().to_vec(), after_repo);
        let mut found = Vec::new();
        while found.len() < limit {
            let Some(name) = self.first_repo(&[Table::Manifest], &from, to.as_deref())? else { break };
            from = after_repo(name.as_str());
            found.extend(Some(name).filter(RepoName::is_cached));
        }
        Ok(found)
    }

    /// Returns all pins, ordered by repository.
    pub fn pins(&self) -> Result<Vec<(RepoName, Reference)>, StateError> {
        let mut pins = Vec::new();
        self.rows.scan(Table::Pin, &[], None, &mut |key, _| {
            pins.push(key::split_pin(key).ok_or_else(|| unreadable(Table::Pin))?);
            Ok(true)
        })?;
        Ok(pins)
    }

    /// Returns the number of pins.
    pub fn pin_count(&self) -> Result<u64, StateError> {
        self.rows.number(Table::Meta, meta::PINS)
    }

    /// Returns whether this exact reference is pinned.
    pub fn is_pinned(&self, repo: &RepoName, reference: &Reference) -> Result<bool, StateError> {
        self.rows.has(Table::Pin, &key::pin(repo, reference))
    }

    /// Returns the manifests that pins currently resolve to, including their cached children.
    pub fn pinned(&self) -> Result<BTreeSet<(RepoName, Digest)>, StateError> {
        let mut pinned = BTreeSet::new();
        for (repo, reference) in self.pins()? {
            let digest = match reference {
                Reference::Digest(digest) => Some(digest),
                Reference::Tag(tag) => self.tag(&repo, &tag)?.map(|row| row.digest),
            };
            let mut rest: Vec<Digest> = digest.into_iter().collect();
            while let Some(digest) = rest.pop() {
                let Some(row) = self.manifest(&repo, &digest)? else { continue };
                if pinned.insert((repo.clone(), digest)) {
                    rest.extend(row.children);
                }
            }
        }
        Ok(pinned)
    }
}
