//! Stores the list of upstream images in use, so that every node and the next leader have it.

use std::collections::{BTreeSet, HashMap};

use serde::{Deserialize, Serialize};
use trow_api_oci::cooldown::key;
use trow_api_oci::records::{Record, Stored, UnknownFields};
use trow_api_spec::image;
use trow_blobs::ClusterState;
use trow_blobs::gc::in_use::NamedUse;
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::limits::RECORD_CHANGES_MAX;
use trow_raft_types::{Command, Digest, RecordChange, RecordClass, RecordKind, RecordName, RepoName};

use super::Image;
use crate::expiry::ExpiryError;

/// How long an image does not expire after its last workload is deleted, in milliseconds of cluster time.
const KEEP: u64 = 14 * 24 * 3_600_000;
/// The maximum number of digests in a record.
const DIGESTS_MAX: usize = 1000;

/// An upstream image in use. The key is the repository and the tag or digest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UsedImage {
    /// Whether a workload may have to pull it. Otherwise it is finished, or a rollback target.
    pub is_needed: bool,
    /// The digests that Pods report.
    pub running: BTreeSet<Digest>,
    /// The cluster time at which the last workload was deleted.
    pub gone_since: Option<u64>,
    /// The log index that cached the image's top manifest.
    cached_at: u64,
    /// The image's manifests that have been cached since.
    cached: BTreeSet<Digest>,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for UsedImage {
    const KIND: RecordKind =
        RecordKind { name: RecordName::CacheInUse, class: RecordClass::ClusterLocal, limit: 100_000 };
}

impl UsedImage {
    /// Returns whether a manifest of the image has been removed while it was in use.
    pub(super) fn is_purged(&self, view: &View, repo: &RepoName) -> Result<bool, StateError> {
        for digest in &self.cached {
            if view.manifest(repo, digest)?.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn note_cached(&mut self, view: &View, (name, reference): &Image) -> Result<(), StateError> {
        let repo = name.as_stored();
        let manifests = image::with_descendants(view, repo, image::resolve(view, repo, reference)?)?;
        let Some((_, top)) = manifests.first() else { return Ok(()) };
        if std::mem::replace(&mut self.cached_at, top.index) != top.index {
            self.cached.clear();
        }
        self.cached.extend(manifests.iter().take(DIGESTS_MAX).map(|(digest, _)| *digest));
        Ok(())
    }
}

/// Makes the records match `images`, which must be the complete and current list.
pub(super) async fn update(
    state: &ClusterState,
    images: HashMap<Image, NamedUse>,
) -> Result<(), ExpiryError> {
    let view = state.view()?;
    for changes in blocking(move || changes(&view, &images)).await?.chunks(RECORD_CHANGES_MAX) {
        state.propose(SYSTEM, Command::ChangeRecords { changes: changes.to_vec(), audit: None }).await?;
    }
    Ok(())
}

fn changes(view: &View, images: &HashMap<Image, NamedUse>) -> Result<Vec<RecordChange>, StateError> {
    let (mut known, mut changes, time) = (HashMap::new(), Vec::new(), view.time()?);
    UsedImage::scan(view, |key, stored| drop(known.insert(key.to_owned(), stored)))?;
    for (image, used) in images {
        let key = key(image.0.as_stored(), &image.1);
        let Stored { revision, value: old } = known.remove(&key).unwrap_or_default();
        let (is_needed, running) =
            (!used.platforms.is_empty(), used.digests.iter().take(DIGESTS_MAX).copied().collect());
        let mut new = UsedImage { is_needed, running, gone_since: None, ..old.clone() };
        new.note_cached(view, image)?;
        if revision == 0 || new != old {
            changes.push(new.put(&key, revision));
        }
    }
    for (key, Stored { revision, value }) in known {
        match value.gone_since {
            // There is nothing to keep for an image that was never cached.
            since
                if value.cached.is_empty() && value.running.is_empty()
                    || since.is_some_and(|since| time.saturating_sub(since) > KEEP) =>
            {
                changes.push(UsedImage::KIND.change(&key, revision, None));
            }
            None => changes
                .push(UsedImage { is_needed: false, gone_since: Some(time), ..value }.put(&key, revision)),
            Some(_) => {}
        }
    }
    // At the limit, new records must not block the deletions that free entries.
    changes.sort_by_key(|change| change.base == 0);
    Ok(changes)
}
