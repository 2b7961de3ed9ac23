//! The manifests of other registries that this node has and can give without asking anybody.
//!
//! Most are in the agreed state. Recent ones that are not recorded there yet are in memory ([`recent`]).

pub mod recent;

use bytes::Bytes;
use trow_api_oci::upstreams::{PullError, PulledManifest};
use trow_api_spec::UpstreamName;
use trow_api_spec::manifest::parse;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RepoName, Tag};

use super::errors;
use crate::blobs::AgreedState;
use recent::{Recent, UpstreamManifest};

/// Bytes of manifests in memory.
const RECENT_BYTES: usize = 64 << 20;

/// The manifests that are here.
pub struct LocalManifests {
    agreed: AgreedState,
    recent: Recent,
}

/// A manifest that is here.
#[derive(Clone, Debug)]
pub struct LocalManifest {
    pub digest: Digest,
    pub media_type: String,
    pub bytes: Bytes,
    /// The log index of the entry that recorded it; none while it is in memory alone.
    pub recorded: Option<u64>,
    /// The log index up to which the state was applied when this was read.
    pub applied: u64,
}

/// A tag as the agreed state has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordedTag {
    /// Where it points.
    pub digest: Digest,
    /// The log index of the entry that moved it there.
    pub revision: u64,
}

impl LocalManifest {
    /// The answer to a request by digest. For a HEAD it has no bytes.
    pub fn into_answer(self, head: bool) -> PulledManifest {
        PulledManifest {
            digest: self.digest,
            media_type: self.media_type,
            size: self.bytes.len() as u64,
            bytes: (!head).then_some(self.bytes),
            index: self.recorded.unwrap_or(self.applied),
            stale: None,
        }
    }
}

impl LocalManifests {
    /// Begins with nothing in memory.
    pub fn new(agreed: AgreedState) -> LocalManifests {
        LocalManifests { agreed, recent: Recent::new(RECENT_BYTES) }
    }

    /// Drops those that are in memory.
    pub fn forget_recent(&self) {
        self.recent.clear();
    }

    /// The agreed state as it is applied here.
    pub fn state(&self) -> Result<View, PullError> {
        (self.agreed.view)().map_err(errors::from_state)
    }

    /// The log index up to which the state is applied here.
    pub fn applied(&self) -> Result<u64, PullError> {
        self.state()?.applied().map_err(errors::from_state)
    }

    /// A manifest of the repository.
    pub fn get(&self, repo: &RepoName, digest: &Digest) -> Result<Option<LocalManifest>, PullError> {
        let state = self.state()?;
        let recorded = recorded(&state, repo, digest).map_err(errors::from_state)?;
        if recorded.is_some() {
            // Drop the copy in memory, so that a purge from the state takes effect.
            self.recent.forget(repo, digest);
            return Ok(recorded);
        }
        let Some(manifest) = self.recent.get(repo, digest) else { return Ok(None) };
        let applied = state.applied().map_err(errors::from_state)?;
        let UpstreamManifest { digest, media_type, bytes, .. } = manifest;
        Ok(Some(LocalManifest { digest, media_type, bytes, recorded: None, applied }))
    }

    /// Whether the repository has the manifest here.
    pub fn has(&self, repo: &RepoName, digest: &Digest) -> bool {
        matches!(self.get(repo, digest), Ok(Some(_)))
    }

    /// Keeps a manifest of the repository in memory until it is recorded.
    pub fn keep(&self, repo: &RepoName, manifest: UpstreamManifest) {
        self.recent.put(repo, manifest);
    }

    /// A manifest as it is needed to record it, or to record a tag of it.
    pub fn to_record(&self, name: &UpstreamName, digest: &Digest) -> Option<UpstreamManifest> {
        self.recent.get(name.as_stored(), digest).or_else(|| {
            let here = self.get(name.as_stored(), digest).ok()??;
            Some(UpstreamManifest::read(name, here.digest, &here.media_type, here.bytes))
        })
    }

    /// The tag as the state has it.
    pub fn tag(&self, repo: &RepoName, tag: &Tag) -> Result<Option<RecordedTag>, PullError> {
        let row = self.state()?.tag(repo, tag).map_err(errors::from_state)?;
        Ok(row.map(|row| RecordedTag { digest: row.digest, revision: row.revision }))
    }

    /// The size of a blob, according to a manifest of the repository that lists it.
    pub fn size_of_blob(&self, repo: &RepoName, blob: &Digest) -> Result<Option<u64>, PullError> {
        let recorded = listed_size(&self.state()?, repo, blob).map_err(errors::from_state)?;
        Ok(recorded.or_else(|| self.recent_size_of_blob(repo, blob)))
    }

    /// The same, but only by the manifests in memory, which other nodes do not know of.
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
