//! An in-memory LRU cache of fetched manifests that are not yet in the metadata store. Some can never be
//! recorded there.
//!
//! The total size is bounded. A blob counts as listed in a repository only while a manifest that lists it is
//! in this cache.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tracing::info;
use trow_api_spec::UpstreamName;
use trow_api_spec::manifest::kind;
use trow_api_spec::manifest::parse::{self, ParsedManifest};
use trow_raft_types::{Digest, RepoName};

/// How long a manifest is kept. By then it is recorded or purged; if it could not be recorded, it is fetched
/// again.
const TTL: Duration = Duration::from_secs(300);
/// The estimated memory overhead of an entry, and of each digest that it lists, in bytes.
const OVERHEAD: usize = 512;
const PER_DIGEST: usize = 256;

/// A manifest as an upstream sent it.
#[derive(Clone, Debug)]
pub struct UpstreamManifest {
    /// The digest of `bytes`.
    pub digest: Digest,
    /// The manifest's media type.
    pub media_type: String,
    /// The raw manifest.
    pub bytes: Bytes,
    /// The parsed manifest, if it would be valid as a push.
    pub parsed: Option<Arc<ParsedManifest>>,
    /// Whether the upstream served it to this node without credentials.
    pub is_public: bool,
}

impl UpstreamManifest {
    /// Parses a manifest from an upstream. A manifest that cannot be parsed is still served.
    pub fn parse(name: &UpstreamName, digest: Digest, media_type: &str, bytes: Bytes) -> UpstreamManifest {
        // Nodes of older versions forward the upstream's media type unchecked.
        let media_type = kind::detect(&bytes, Some(media_type)).unwrap_or_else(|| media_type.to_owned());
        let parsed = match parse::parse(digest, Some(&media_type), bytes.clone()) {
            Ok(parsed) => Some(Arc::new(parsed)),
            Err(error) => {
                info!(repo = %name, %digest, media_type, why = error.message(), "upstream manifest failed validation, caching it in memory only");
                None
            }
        };
        UpstreamManifest { digest, media_type, bytes, parsed, is_public: false }
    }

    /// Returns the declared size of a blob that the manifest lists.
    pub fn size_of(&self, blob: &Digest) -> Option<u64> {
        let parsed = self.parsed.as_ref()?;
        parsed.manifest.blobs.binary_search(blob).ok()?;
        parsed.sizes.get(blob).copied()
    }

    fn blobs(&self) -> &[Digest] {
        self.parsed.as_ref().map_or(&[], |parsed| &parsed.manifest.blobs)
    }

    fn weight(&self) -> usize {
        let digests = self.parsed.as_ref().map_or(0, |parsed| parsed.sizes.len());
        self.bytes.len() + OVERHEAD + PER_DIGEST * digests
    }
}

type Key = (RepoName, Digest);

/// The LRU cache of recently fetched manifests.
#[derive(Debug)]
pub struct RecentManifests {
    limit: usize,
    kept: Mutex<Lru>,
}

#[derive(Debug, Default)]
struct Lru {
    entries: HashMap<Key, (UpstreamManifest, u64, Instant)>,
    /// The keys, in order of last use.
    order: BTreeMap<u64, Key>,
    /// The manifests that list a blob.
    listed: HashMap<Key, BTreeSet<Digest>>,
    uses: u64,
    weight: usize,
}

impl RecentManifests {
    /// Creates a cache of at most `limit` bytes.
    pub fn new(limit: usize) -> RecentManifests {
        RecentManifests { limit, kept: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Lru> {
        self.kept.lock()
    }

    /// Returns the manifest if it is cached.
    pub fn get(&self, repo: &RepoName, digest: &Digest) -> Option<UpstreamManifest> {
        let mut kept = self.lock();
        kept.touch(&(repo.clone(), *digest))
    }

    /// Inserts a manifest, evicting the least recently used ones if necessary.
    pub fn put(&self, repo: &RepoName, manifest: UpstreamManifest) {
        let key = (repo.clone(), manifest.digest);
        let mut kept = self.lock();
        if kept.touch(&key).is_some() {
            return;
        }
        kept.uses += 1;
        kept.weight += manifest.weight();
        for blob in manifest.blobs() {
            kept.listed.entry((repo.clone(), *blob)).or_default().insert(manifest.digest);
        }
        let at = kept.uses;
        kept.order.insert(at, key.clone());
        kept.entries.insert(key, (manifest, at, Instant::now()));
        while kept.weight > self.limit {
            let Some((_, oldest)) = kept.order.pop_first() else { break };
            kept.remove(&oldest);
        }
    }

    /// Removes a manifest.
    pub fn remove(&self, repo: &RepoName, digest: &Digest) {
        self.lock().remove(&(repo.clone(), *digest));
    }

    /// Removes all manifests.
    pub fn clear(&self) {
        *self.lock() = Lru::default();
    }

    /// Returns the size of a blob that a cached manifest in the repository lists.
    pub fn size_of(&self, repo: &RepoName, blob: &Digest) -> Option<u64> {
        let mut kept = self.lock();
        let by = *kept.listed.get(&(repo.clone(), *blob))?.first()?;
        kept.touch(&(repo.clone(), by))?.size_of(blob)
    }

    /// Returns the estimated memory use in bytes.
    #[cfg(test)]
    pub fn weight(&self) -> usize {
        self.lock().weight
    }
}

impl Lru {
    /// Returns an unexpired entry and marks it as most recently used.
    fn touch(&mut self, key: &Key) -> Option<UpstreamManifest> {
        if self.entries.get(key)?.2.elapsed() > TTL {
            self.remove(key);
            return None;
        }
        let (manifest, at, _) = self.entries.get_mut(key)?;
        self.order.remove(at);
        self.uses += 1;
        *at = self.uses;
        self.order.insert(self.uses, key.clone());
        Some(manifest.clone())
    }

    fn remove(&mut self, key: &Key) {
        let Some((manifest, at, _)) = self.entries.remove(key) else { return };
        self.order.remove(&at);
        self.weight -= manifest.weight();
        for blob in manifest.blobs() {
            let blob = (key.0.clone(), *blob);
            if let Some(by) = self.listed.get_mut(&blob) {
                by.remove(&manifest.digest);
                if by.is_empty() {
                    self.listed.remove(&blob);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";

    fn repo(name: &str) -> RepoName {
        name.parse().unwrap()
    }

    fn blob(of: u64) -> Digest {
        Digest::sha256(&of.to_be_bytes())
    }

    /// A manifest that lists these blobs, each as long as its number, and is padded.
    fn served(blobs: &[u64], padding: usize) -> UpstreamManifest {
        let one = |of: &u64| json!({ "mediaType": "application/x", "digest": blob(*of), "size": of });
        let layers: Vec<_> = blobs[1..].iter().map(one).collect();
        let text = json!({
            "schemaVersion": 2, "mediaType": IMAGE, "config": one(&blobs[0]), "layers": layers,
            "annotations": { "padding": "x".repeat(padding) },
        });
        let bytes = Bytes::from(text.to_string());
        let digest = Digest::sha256(&bytes);
        let parsed = trow_api_spec::manifest::parse::parse(digest, Some(IMAGE), bytes.clone()).unwrap();
        UpstreamManifest {
            digest,
            media_type: IMAGE.into(),
            bytes,
            parsed: Some(Arc::new(parsed)),
            is_public: false,
        }
    }

    #[test]
    fn a_blob_is_listed_under_the_name_whose_manifest_lists_it() {
        let recent = RecentManifests::new(1 << 20);
        let (one, other) = (served(&[1, 2], 0), served(&[2, 3], 0));
        recent.put(&repo("f/a/x"), one.clone());
        recent.put(&repo("f/a/x"), other.clone());
        recent.put(&repo("f/a/y"), served(&[4], 0));
        for (name, of, size) in [
            ("f/a/x", 1, Some(1)),
            ("f/a/x", 2, Some(2)),
            ("f/a/x", 4, None),
            ("f/a/y", 4, Some(4)),
            ("f/a/y", 1, None),
        ] {
            assert_eq!(recent.size_of(&repo(name), &blob(of)), size, "{name} {of}");
        }
        recent.remove(&repo("f/a/x"), &one.digest);
        assert_eq!(recent.size_of(&repo("f/a/x"), &blob(1)), None);
        assert_eq!(recent.size_of(&repo("f/a/x"), &blob(2)), Some(2), "another manifest lists it");
        recent.remove(&repo("f/a/x"), &other.digest);
        assert_eq!(recent.size_of(&repo("f/a/x"), &blob(2)), None);
        assert!(recent.get(&repo("f/a/x"), &one.digest).is_none());
        assert_eq!(recent.get(&repo("f/a/y"), &served(&[4], 0).digest).unwrap().media_type, IMAGE);
    }

    #[test]
    fn what_is_kept_stays_within_the_limit_and_what_is_used_stays() {
        let recent = RecentManifests::new(200_000);
        let name = repo("f/a/x");
        let used = served(&[1], 0);
        recent.put(&name, used.clone());
        for of in 10..300 {
            recent.put(&name, served(&[of, of + 1000], 10_000));
            assert!(recent.get(&name, &used.digest).is_some(), "what is used goes before what is not");
            assert!(recent.weight() <= 200_000);
        }
        assert!(recent.weight() > 150_000, "it keeps next to nothing");
        assert_eq!(recent.size_of(&name, &blob(10)), None);
        assert_eq!(recent.size_of(&name, &blob(299)), Some(299));
        let kept = recent.lock();
        let listed: usize = kept.listed.values().map(BTreeSet::len).sum();
        assert_eq!(listed, kept.entries.values().map(|(served, ..)| served.blobs().len()).sum::<usize>());
        assert_eq!(kept.order.len(), kept.entries.len());
    }

    #[test]
    fn the_same_manifest_twice_weighs_once() {
        let recent = RecentManifests::new(1 << 20);
        let name = repo("f/a/x");
        recent.put(&name, served(&[1], 0));
        let weight = recent.weight();
        recent.put(&name, served(&[1], 0));
        assert_eq!(recent.weight(), weight);
        recent.remove(&name, &served(&[1], 0).digest);
        assert_eq!(recent.weight(), 0);
    }

    #[test]
    fn what_is_larger_than_everything_is_not_kept() {
        let recent = RecentManifests::new(2_000);
        recent.put(&repo("f/a/x"), served(&[1], 10_000));
        assert_eq!(recent.weight(), 0);
    }
}
