//! An in-memory cache of manifests and their response headers.
//!
//! An entry is served only while its [`Stamp`] is valid, which means that the rows it was read from are
//! unchanged. [`crate::registry::metadata_reader`] first checks that this node is up to date. Misses are not
//! cached.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG};
use http::{HeaderMap, HeaderValue};
use trow_raft_state::{Stamp, StateError, View};
use trow_raft_types::{Digest, Reference, RepoName, SourceOrder};

use crate::http::{etag, headers};
use crate::registry::memory_cache::{CacheStats, Equivalent, MemoryCache, Weighter};
use crate::registry::metadata_reader::Lookup;

/// The capacity of the cache, in bytes.
const CAPACITY: u64 = 32 << 20;
/// Maximum size of a cached manifest, in bytes. A HEAD of a larger manifest does not read its content.
const CACHED_MAX: u64 = 256 << 10;
/// The usual size of a manifest, in bytes.
const TYPICAL_SIZE: u64 = 2 << 10;
/// Memory per entry in addition to its key and content, in bytes.
const OVERHEAD: u64 = 640;

/// A manifest with its response headers.
#[derive(Debug)]
pub(crate) struct CachedManifest {
    pub(crate) digest: Digest,
    /// The index of the log entry that set the tag or, for a read by digest, stored the manifest.
    pub(crate) index: u64,
    /// The push order to give to a copy of the tag or manifest.
    pub(crate) order: Option<SourceOrder>,
    /// The content. None for a HEAD of a large manifest.
    pub(crate) bytes: Option<Bytes>,
    size: u64,
    media_type: HeaderValue,
    digest_text: HeaderValue,
    etag: HeaderValue,
}

/// A node's manifest cache. Cheap to clone; clones share the entries.
#[derive(Clone)]
pub struct ManifestCache(MemoryCache<OwnedKey, (Stamp, Arc<CachedManifest>), Weight>);

#[derive(Clone)]
struct Weight;

#[derive(PartialEq, Eq, Hash)]
struct OwnedKey {
    repo: RepoName,
    reference: Reference,
}

/// The repository and reference that identify a manifest.
#[derive(Clone, Copy, Hash)]
pub(crate) struct ManifestKey<'a> {
    pub(crate) repo: &'a RepoName,
    pub(crate) reference: &'a Reference,
}

impl Equivalent<OwnedKey> for ManifestKey<'_> {
    fn equivalent(&self, own: &OwnedKey) -> bool {
        *self.repo == own.repo && *self.reference == own.reference
    }
}

impl Weighter<OwnedKey, (Stamp, Arc<CachedManifest>)> for Weight {
    fn weight(&self, own: &OwnedKey, (_, manifest): &(Stamp, Arc<CachedManifest>)) -> u64 {
        let tag = if let Reference::Tag(tag) = &own.reference { tag.as_str().len() } else { 0 };
        let bytes = manifest.bytes.as_ref().map_or(0, Bytes::len);
        OVERHEAD + (own.repo.as_str().len() + tag + bytes) as u64
    }
}

impl Default for ManifestCache {
    fn default() -> Self {
        ManifestCache(MemoryCache::new(CAPACITY, TYPICAL_SIZE, CACHED_MAX, Weight))
    }
}

impl ManifestCache {
    /// Returns the hits, misses and memory usage.
    pub fn stats(&self) -> CacheStats {
        self.0.stats()
    }

    /// Evicts entries that are no longer valid, such as deleted manifests.
    pub fn drop_outdated(&self) {
        self.0.retain(|(stamp, _)| stamp.is_valid());
    }

    /// Returns the cached manifest, if it still matches this node's metadata.
    pub(crate) fn get(&self, key: ManifestKey<'_>) -> Option<Lookup<Arc<CachedManifest>>> {
        let (stamp, manifest) = self.0.get(&key, |(stamp, _)| stamp.is_valid())?;
        Some(Lookup { value: Some(manifest), log_index: stamp.at(), warning: None })
    }

    /// Reads a manifest from `view` and caches it, unless it is too large or rarely read.
    pub(crate) fn read(
        &self,
        view: &View,
        key: ManifestKey<'_>,
        head: bool,
    ) -> Result<Option<Arc<CachedManifest>>, StateError> {
        let ManifestKey { repo, reference } = key;
        let (tag, digest, moved) = match reference {
            Reference::Digest(digest) => (None, *digest, None),
            Reference::Tag(tag) => match view.tag(repo, tag)? {
                Some(row) => (Some(tag), row.digest, Some((row.revision, row.push_order()))),
                None => return Ok(None),
            },
        };
        let Some(row) = view.manifest(repo, &digest)? else { return Ok(None) };
        let keep = row.size <= CACHED_MAX;
        let bytes = if head && !keep { None } else { view.body(&digest)? };
        if bytes.is_none() && (keep || !head) {
            return Ok(None);
        }
        let text = |text: &str| HeaderValue::from_str(text).ok();
        let (index, order) = moved.unwrap_or((row.index, row.push_order()));
        let manifest = Arc::new(CachedManifest {
            digest,
            index,
            order: view.cluster()?.and_then(|cluster| order.for_copy(cluster)),
            bytes,
            size: row.size,
            // The manifest was validated on push, so these fallbacks are never used.
            media_type: text(&row.media_type).unwrap_or(HeaderValue::from_static("application/octet-stream")),
            digest_text: text(&digest.to_string()).unwrap_or(HeaderValue::from_static("")),
            etag: text(&etag::from_digest(&digest)).unwrap_or(HeaderValue::from_static("")),
        });
        if keep && self.0.admit(&key) {
            let key = OwnedKey { repo: repo.clone(), reference: reference.clone() };
            self.0.put(key, (view.stamp(repo, tag, &digest)?, manifest.clone()));
        }
        Ok(Some(manifest))
    }
}

impl CachedManifest {
    pub(crate) fn put_headers(&self, all: &mut HeaderMap) {
        all.reserve(headers::PULL_HEADER_CAPACITY);
        all.insert(CONTENT_LENGTH, HeaderValue::from(self.size));
        all.insert(CONTENT_TYPE, self.media_type.clone());
        all.insert(ETAG, self.etag.clone());
        all.insert(headers::CONTENT_DIGEST, self.digest_text.clone());
    }
}
