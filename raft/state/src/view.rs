//! Read access to the metadata store as of one log index. Submodules add queries for the pull-through cache,
//! policies, garbage collection, undo and retention.
//!
//! A view is immutable and blocks neither readers nor writers. It pins old rows and file pages, so it must not
//! live much longer than a request.

mod access;
mod browse;
mod cached;
mod indexes;
mod migration;
mod origin;
mod page;
mod policy;
mod records;
mod replication;
mod retention;
mod undo;
mod unused;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use trow_raft_types::name::{CACHED_PREFIX, IMPORTED_PREFIX};
use trow_raft_types::{Algorithm, ClusterId, Digest, Member, NodeId, Partition, PartitionId, RepoName, Tag};

use crate::key::{self, Table, meta};
use crate::overlay::Overlay;
use crate::row::{BlobRow, LinkRow, ManifestRow, Proposer, Row, TagRow};
use crate::rows::Rows;
use crate::versions::{Stamp, Versions};
use crate::{StateError, hash};

pub use access::AccessVersions;
pub use cached::Cached;
pub use page::{Page, Position};
pub use undo::Undoable;
pub use unused::{UnlinkedBlob, UnusedLink};

/// A consistent view of the metadata as of one log index. Cheap to create.
pub struct View {
    rows: Overlay,
    versions: Arc<Versions>,
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("applied", &self.applied().ok()).finish()
    }
}

/// A callback that receives each referrer and its descriptor, and returns whether to continue.
pub type ReferrerVisitor<'s> = &'s mut dyn FnMut(Digest, &[u8]) -> Result<bool, StateError>;

fn unreadable(table: Table) -> StateError {
    StateError::Row { table: table.name() }
}

/// Returns the key at which to resume a scan of `prefix` whose last key suffix was `after`.
fn resume(prefix: &[u8], after: Option<&[u8]>) -> Vec<u8> {
    let mut from = prefix.to_vec();
    if let Some(after) = after {
        from.extend_from_slice(after);
        from.push(0);
    }
    from
}

/// Returns `name 0x01`, which sorts after all keys of repository `name`. One seek then finds the next
/// repository, regardless of how many rows this one has.
fn after_repo(name: &str) -> Vec<u8> {
    [name.as_bytes(), &[1]].concat()
}

/// An error from any method is a metadata store failure, which is fatal to the process.
impl View {
    pub(super) fn new(rows: Overlay, versions: Arc<Versions>) -> Self {
        View { rows, versions }
    }

    pub(super) fn rows(&self) -> &Overlay {
        &self.rows
    }

    /// Returns the applied index, or 0 before the first entry.
    pub fn applied(&self) -> Result<u64, StateError> {
        self.rows.number(Table::Consensus, meta::APPLIED)
    }

    /// Returns the log ID of the last applied entry, as encoded by the consensus layer.
    pub fn log_id(&self) -> Result<Option<Bytes>, StateError> {
        Ok(self.rows.get(Table::Consensus, meta::LOG_ID)?.map(Bytes::from))
    }

    /// Returns the last applied membership, as encoded by the consensus layer.
    pub fn membership(&self) -> Result<Option<Bytes>, StateError> {
        Ok(self.rows.get(Table::Consensus, meta::MEMBERSHIP)?.map(Bytes::from))
    }

    /// Returns the cluster ID, or `None` before bootstrap.
    pub fn cluster(&self) -> Result<Option<ClusterId>, StateError> {
        let id = self.rows.number(Table::Meta, meta::CLUSTER)?;
        Ok(self.rows.has(Table::Meta, meta::CLUSTER)?.then_some(ClusterId(id)))
    }

    /// Returns the feature level, or 0 before bootstrap.
    pub fn level(&self) -> Result<u32, StateError> {
        Ok(self.rows.number(Table::Meta, meta::LEVEL)? as u32)
    }

    /// Returns the replication factor, or 0 before bootstrap.
    pub fn rf(&self) -> Result<u32, StateError> {
        Ok(self.rows.number(Table::Meta, meta::RF)? as u32)
    }

    /// Returns the cluster time in milliseconds: the sum of all leaders' ticks.
    pub fn time(&self) -> Result<u64, StateError> {
        self.rows.number(Table::Meta, meta::TIME)
    }

    /// Returns all members, ordered by ID.
    pub fn members(&self) -> Result<Vec<Member>, StateError> {
        self.rows.members()
    }

    /// Returns the member with this ID.
    pub fn member(&self, id: NodeId) -> Result<Option<Member>, StateError> {
        self.rows.member(id)
    }

    /// Returns the latest boot number of `node` whose proposals were applied.
    pub fn boot_of(&self, node: NodeId) -> Result<Option<u64>, StateError> {
        let row: Option<Proposer> = self.rows.row(Table::Proposer, &key::node(node))?;
        Ok(row.map(|row| row.boot))
    }

    /// Returns whether the node was removed from the cluster.
    pub fn removed(&self, id: NodeId) -> Result<bool, StateError> {
        self.rows.has(Table::Removed, &key::node(id))
    }

    /// Returns the members that may store new blobs, which excludes joining and leaving members.
    pub fn counted(&self) -> Result<BTreeSet<NodeId>, StateError> {
        self.rows.counted()
    }

    /// Returns W, the number of members that must store a blob before it is committed.
    pub fn write_quorum(&self) -> Result<usize, StateError> {
        self.rows.write_quorum()
    }

    /// Returns a partition's owners and sources.
    pub fn partition(&self, id: PartitionId) -> Result<Partition, StateError> {
        self.rows.partition(id)
    }

    /// Returns all 1024 partitions in index order.
    pub fn partitions(&self) -> Result<Vec<Partition>, StateError> {
        let mut all = vec![Partition::default(); usize::from(PartitionId::COUNT)];
        self.rows.scan(Table::Partition, &[], None, &mut |key, value| {
            let index = key.try_into().map(u16::from_be_bytes).map_err(|_| unreadable(Table::Partition))?;
            *all.get_mut(usize::from(index)).ok_or_else(|| unreadable(Table::Partition))? =
                Partition::read(value)?;
            Ok(true)
        })?;
        Ok(all)
    }

    /// Returns the log index of the last placement change, which is the `base` for the next one.
    pub fn partitions_base(&self) -> Result<u64, StateError> {
        self.rows.number(Table::Meta, meta::PARTITIONS_BASE)
    }

    /// Returns the row of a durable blob.
    pub fn blob(&self, digest: &Digest) -> Result<Option<BlobRow>, StateError> {
        self.rows.blob(digest)
    }

    /// Returns up to `limit` blobs of a partition after `after`, in digest order.
    pub fn blobs_in(
        &self,
        partition: PartitionId,
        after: Option<Digest>,
        limit: usize,
    ) -> Result<Vec<(Digest, BlobRow)>, StateError> {
        let mut found = Vec::new();
        for algorithm in [Algorithm::Sha256, Algorithm::Sha512] {
            let (from, to) = key::partition_range(algorithm, partition);
            let from = match after.as_ref().map(|after| resume(&key::digest(after), Some(&[]))) {
                Some(after) if after > from => after,
                _ => from,
            };
            if from >= to || found.len() >= limit {
                continue;
            }
            self.rows.scan(Table::Blob, &from, Some(&to), &mut |key, value| {
                let (digest, _) = key::split_digest(key).ok_or_else(|| unreadable(Table::Blob))?;
                found.push((digest, BlobRow::read(value)?));
                Ok(found.len() < limit)
            })?;
        }
        Ok(found)
    }

    /// Returns up to `limit` blobs after `after` for which `node` stores an away replica.
    pub fn away_on(
        &self,
        node: NodeId,
        after: Option<Digest>,
        limit: usize,
    ) -> Result<Vec<Digest>, StateError> {
        let prefix = key::node(node);
        let from = resume(&prefix, after.as_ref().map(key::digest).as_deref());
        let to = key::after_prefix(&prefix);
        let mut found = Vec::new();
        self.rows.scan(Table::Away, &from, to.as_deref(), &mut |key, _| {
            if found.len() == limit {
                return Ok(false);
            }
            let (digest, _) = key::split_digest(&key[8..]).ok_or_else(|| unreadable(Table::Away))?;
            found.push(digest);
            Ok(true)
        })?;
        Ok(found)
    }

    /// Returns the number of blobs with away replicas.
    pub fn away_count(&self) -> Result<u64, StateError> {
        self.rows.number(Table::Meta, meta::AWAY)
    }

    /// Returns the number of lost blobs.
    pub fn lost_count(&self) -> Result<u64, StateError> {
        self.rows.number(Table::Meta, meta::LOST)
    }

    /// Returns the number of durable blobs and their total size.
    pub fn blob_totals(&self) -> Result<(u64, u64), StateError> {
        let count = self.rows.number(Table::Meta, meta::BLOBS)?;
        Ok((count, self.rows.number(Table::Meta, meta::BLOB_BYTES)?))
    }

    /// Returns the blob's link in the repository.
    pub fn link(&self, repo: &RepoName, digest: &Digest) -> Result<Option<LinkRow>, StateError> {
        self.rows.link(repo, digest)
    }

    /// Returns the repositories that link the blob.
    pub fn repos_of(&self, digest: &Digest) -> Result<Vec<RepoName>, StateError> {
        let names = self.rows.suffixes(Table::LinkedIn, &key::digest(digest))?;
        names
            .into_iter()
            .map(|name| key::repo_name(&name).ok_or_else(|| unreadable(Table::LinkedIn)))
            .collect()
    }

    /// Returns a manifest's row in the repository.
    pub fn manifest(&self, repo: &RepoName, digest: &Digest) -> Result<Option<ManifestRow>, StateError> {
        self.rows.manifest(repo, digest)
    }

    /// Returns a manifest's exact bytes, regardless of repository. Callers must first check with
    /// [`View::manifest`] that the requested repository contains it.
    pub fn body(&self, digest: &Digest) -> Result<Option<Bytes>, StateError> {
        Ok(self.rows.get(Table::Body, &key::digest(digest))?.map(Bytes::from))
    }

    /// Returns a tag's row.
    pub fn tag(&self, repo: &RepoName, tag: &Tag) -> Result<Option<TagRow>, StateError> {
        self.rows.tag(repo, tag)
    }

    /// Returns a stamp for detecting later changes to the manifest and to the tag that resolved to it.
    pub fn stamp(&self, repo: &RepoName, tag: Option<&Tag>, digest: &Digest) -> Result<Stamp, StateError> {
        let manifest = key::repo_digest(repo, digest);
        let manifest = (Table::Manifest, &manifest[..]);
        let tag = tag.map(|tag| key::tag(repo, tag));
        let tag = tag.as_ref().map_or(manifest, |tag| (Table::Tag, &tag[..]));
        Ok(Stamp::new(&self.versions, self.applied()?, [tag, manifest]))
    }

    /// Returns up to `limit` tags of the repository after `after`, in byte order.
    pub fn tags(&self, repo: &RepoName, after: Option<&str>, limit: usize) -> Result<Vec<Tag>, StateError> {
        let prefix = key::repo(repo);
        let from = resume(&prefix, after.map(str::as_bytes));
        let to = key::after_prefix(&prefix);
        let mut found = Vec::new();
        self.rows.scan(Table::Tag, &from, to.as_deref(), &mut |key, _| {
            if found.len() == limit {
                return Ok(false);
            }
            let name = std::str::from_utf8(&key[prefix.len()..]).ok();
            let tag = name.and_then(|name| name.parse().ok()).ok_or_else(|| unreadable(Table::Tag))?;
            found.push(tag);
            Ok(true)
        })?;
        Ok(found)
    }

    /// Returns whether the repository has a manifest or a linked blob.
    pub fn repo_exists(&self, repo: &RepoName) -> Result<bool, StateError> {
        let prefix = key::repo(repo);
        Ok(self.rows.has_prefix(Table::Manifest, &prefix)? || self.rows.has_prefix(Table::Link, &prefix)?)
    }

    /// Returns up to `limit` repositories after `after` in byte order, excluding cached repositories.
    pub fn repos(&self, after: Option<&str>, limit: usize) -> Result<Vec<RepoName>, StateError> {
        let mut found: Vec<RepoName> = Vec::new();
        while found.len() < limit {
            let Some(name) = self.next_repo("", found.last().map(RepoName::as_str).or(after))? else { break };
            found.push(name);
        }
        Ok(found)
    }

    /// Returns the first repository after `after` that starts with `prefix`, excluding cached repositories.
    pub fn next_repo(&self, prefix: &str, after: Option<&str>) -> Result<Option<RepoName>, StateError> {
        let first = |from: &[u8]| self.first_repo(&[Table::Link, Table::Manifest], from, None);
        let mut name = first(&after.map(after_repo).unwrap_or_default().max(prefix.into()))?;
        // The imported repositories sort in the middle of the cached ones. One seek skips each part of the cache.
        if name.as_ref().is_some_and(|name| !name.kind().is_listed() && name.as_str() < IMPORTED_PREFIX) {
            name = first(IMPORTED_PREFIX.as_bytes())?;
        }
        if name.as_ref().is_some_and(|name| !name.kind().is_listed()) {
            name = key::after_prefix(CACHED_PREFIX.as_bytes()).map_or(Ok(None), |after| first(&after))?;
        }
        Ok(name.filter(|name| name.as_str().starts_with(prefix)))
    }

    /// Returns the first repository with a row in `from..to` in any of `tables`.
    fn first_repo(
        &self,
        tables: &[Table],
        from: &[u8],
        to: Option<&[u8]>,
    ) -> Result<Option<RepoName>, StateError> {
        let mut first: Option<RepoName> = None;
        for table in tables {
            self.rows.scan(*table, from, to, &mut |key, _| {
                let (name, _) = key::split_repo(key).ok_or_else(|| unreadable(*table))?;
                if first.as_ref().is_none_or(|other| name < *other) {
                    first = Some(name);
                }
                Ok(false)
            })?;
        }
        Ok(first)
    }

    /// Returns a referrer's descriptor.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn referrer(
        &self,
        repo: &RepoName,
        subject: &Digest,
        digest: &Digest,
    ) -> Result<Option<Bytes>, StateError> {
        Ok(self.rows.get(Table::Referrer, &key::edge(repo, subject, digest))?.map(Bytes::from))
    }

    /// Calls `see` for each referrer in ascending order, starting at `from`, until it returns false. The full
    /// list may not fit in memory.
    ///
    /// # Errors
    /// Fails if the store cannot be read or `see` fails.
    pub fn referrers(
        &self,
        repo: &RepoName,
        subject: &Digest,
        from: Option<&Digest>,
        see: ReferrerVisitor<'_>,
    ) -> Result<(), StateError> {
        let prefix = key::repo_digest(repo, subject);
        let from = from.map_or_else(|| prefix.clone(), |from| key::edge(repo, subject, from));
        let to = key::after_prefix(&prefix);
        self.rows.scan(Table::Referrer, &from, to.as_deref(), &mut |key, descriptor| {
            let digest = key::split_digest(&key[prefix.len()..]);
            let (digest, _) = digest.ok_or_else(|| unreadable(Table::Referrer))?;
            see(digest, descriptor)
        })
    }

    /// Returns whether a manifest in the repository references the blob.
    pub fn in_use(&self, repo: &RepoName, blob: &Digest) -> Result<bool, StateError> {
        self.rows.has_prefix(Table::Use, &key::repo_digest(repo, blob))
    }

    /// Returns the state hash and its log index, which is the last multiple of 16 up to [`View::applied`].
    ///
    /// Nodes must have the same hash at the same index. It is displayed as 16 hex digits.
    pub fn state_hash(&self) -> Result<(u64, u64), StateError> {
        hash::reported(&self.rows)
    }
}
