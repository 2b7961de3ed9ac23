//! The upstream manifests that this node can serve without a network request.
//!
//! Most are in the metadata store. Recent ones that are not recorded there yet are in memory ([`recent`]).

pub mod recent;

use bytes::Bytes;
use trow_api_oci::upstreams::{PullError, PulledManifest};
use trow_api_spec::UpstreamName;
use trow_api_spec::manifest::parse;
use trow_blobs::ClusterState;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RepoName, Tag};

use super::errors;
use crate::platform_images::{self, PlatformImage};
use recent::{RecentManifests, UpstreamManifest};

/// The size limit of the in-memory manifest cache, in bytes.
const RECENT_BYTES: usize = 64 << 20;

/// The cached manifests available on this node.
pub struct LocalManifests {
    cluster_state: ClusterState,
    recent: RecentManifests,
}

/// A cached manifest available on this node.
#[derive(Clone, Debug)]
pub struct LocalManifest {
    pub digest: Digest,
    pub media_type: String,
    pub bytes: Bytes,
    /// The log index of the entry that recorded the manifest, or `None` while it is only in memory.
    pub recorded: Option<u64>,
    /// The applied log index at the time of the read.
    pub applied: u64,
}

/// A tag as recorded in the metadata store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordedTag {
    /// The manifest that the tag points to.
    pub digest: Digest,
    /// The log index of the entry that last moved the tag.
    pub revision: u64,
}

impl LocalManifest {
    /// Converts to the response for a request by digest, omitting the body if `head` is set.
    pub fn into_response(self, head: bool) -> PulledManifest {
        PulledManifest {
            digest: self.digest,
            media_type: self.media_type,
            size: self.bytes.len() as u64,
            bytes: (!head).then_some(self.bytes),
            index: self.recorded.unwrap_or(self.applied),
            stale: None,
            cooldown: None,
        }
    }
}

impl LocalManifests {
    /// Creates an instance with an empty in-memory cache.
    pub fn new(cluster_state: ClusterState) -> LocalManifests {
        LocalManifests { cluster_state, recent: RecentManifests::new(RECENT_BYTES) }
    }

    /// Clears the in-memory cache.
    pub fn clear_recent(&self) {
        self.recent.clear();
    }

    /// Returns a view of this node's applied metadata.
    pub fn state(&self) -> Result<View, PullError> {
        self.cluster_state.view().map_err(errors::from_state)
    }

    /// Returns this node's applied log index.
    pub fn applied(&self) -> Result<u64, PullError> {
        self.state()?.applied().map_err(errors::from_state)
    }

    /// Looks up a manifest in the repository.
    pub fn get(&self, repo: &RepoName, digest: &Digest) -> Result<Option<LocalManifest>, PullError> {
        let state = self.state()?;
        let recorded = recorded(&state, repo, digest).map_err(errors::from_state)?;
        if recorded.is_some() {
            // Drop the in-memory copy, so that a purge from the metadata store takes effect.
            self.recent.remove(repo, digest);
            return Ok(recorded);
        }
        let Some(manifest) = self.recent.get(repo, digest) else { return Ok(None) };
        let applied = state.applied().map_err(errors::from_state)?;
        let UpstreamManifest { digest, media_type, bytes, .. } = manifest;
        Ok(Some(LocalManifest { digest, media_type, bytes, recorded: None, applied }))
    }

    /// Returns the images of the platforms in `root`, as far as this node has their manifests.
    pub fn platform_images(&self, repo: &RepoName, root: Digest) -> Result<Vec<PlatformImage>, PullError> {
        platform_images::of(root, |digest| {
            Ok(self.get(repo, digest)?.map(|here| (here.media_type, here.bytes)))
        })
    }

    /// Returns whether this node has the manifest in the repository.
    pub fn has(&self, repo: &RepoName, digest: &Digest) -> bool {
        matches!(self.get(repo, digest), Ok(Some(_)))
    }

    /// Keeps a manifest of the repository in memory until it is recorded.
    pub fn insert(&self, repo: &RepoName, manifest: UpstreamManifest) {
        self.recent.put(repo, manifest);
    }

    /// Returns a manifest in the form needed to record it or one of its tags.
    pub fn to_record(&self, name: &UpstreamName, digest: &Digest) -> Option<UpstreamManifest> {
        self.recent.get(name.as_stored(), digest).or_else(|| {
            let here = self.get(name.as_stored(), digest).ok()??;
            Some(UpstreamManifest::parse(name, here.digest, &here.media_type, here.bytes))
        })
    }

    /// Looks up a tag in the metadata store.
    pub fn tag(&self, repo: &RepoName, tag: &Tag) -> Result<Option<RecordedTag>, PullError> {
        let row = self.state()?.tag(repo, tag).map_err(errors::from_state)?;
        Ok(row.map(|row| RecordedTag { digest: row.digest, revision: row.revision }))
    }

    /// Returns a blob's size according to a manifest in the repository that lists it.
    pub fn size_of_blob(&self, repo: &RepoName, blob: &Digest) -> Result<Option<u64>, PullError> {
        let recorded = listed_size(&self.state()?, repo, blob).map_err(errors::from_state)?;
        Ok(recorded.or_else(|| self.recent_size_of_blob(repo, blob)))
    }

    /// Like [`Self::size_of_blob`], but checks only in-memory manifests, which other nodes cannot see.
    pub fn recent_size_of_blob(&self, repo: &RepoName, blob: &Digest) -> Option<u64> {
        self.recent.size_of(repo, blob)
    }
}

fn recorded(state: &View, repo: &RepoName, digest: &Digest) -> Result<Option<LocalManifest>, StateError> {
    let Some(row) = state.manifest(repo, digest)? else { return Ok(None) };
    let Some(bytes) = state.body(digest)? else { return Ok(None) };
    let (recorded, applied) = (Some(row.index), state.applied()?);
    Ok(Some(LocalManifest { digest: *digest, media_type: row.media_type, bytes, recorded, applied }))
}

fn listed_size(state: &View, repo: &RepoName, blob: &Digest) -> Result<Option<u64>, StateError> {
    let Some(manifest) = state.first_manifest_referencing(repo, blob)? else { return Ok(None) };
    let (Some(row), Some(bytes)) = (state.manifest(repo, &manifest)?, state.body(&manifest)?) else {
        return Ok(None);
    };
    let parsed = parse::parse(manifest, Some(&row.media_type), bytes).ok();
    Ok(parsed.and_then(|parsed| parsed.sizes.get(blob).copied()))
}
