//! Finds the images that clients have pulled, given only the blobs that they received.
//!
//! Several manifests can list a layer, and some of them may only have been read. A layer is attributed to the one that
//! lists the most of the layers that were pulled together with it, and then to the one whose config was pulled last.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};

use trow_api_oci::upstreams::PullError;
use trow_raft_types::{Digest, RepoName};

use super::Completer;
use crate::cache::errors;
use crate::platform_images::PlatformImage;

/// The maximum number of manifests that are parsed for one batch of blobs.
const CANDIDATES_MAX: usize = 100;

impl Completer {
    /// Returns the images of which `blobs` contains a layer. Blocks.
    pub(super) fn pulled_images(
        &self,
        repo: &RepoName,
        blobs: &HashSet<Digest>,
    ) -> Result<Vec<PlatformImage>, PullError> {
        let mut candidates = Vec::new();
        for manifest in self.candidates(repo, blobs)? {
            candidates.extend(
                self.local.platform_images(repo, manifest)?.into_iter().filter(|it| it.digest == manifest),
            );
        }
        let pulls = self.manifests.pulls();
        // The sort is stable, so the newest manifest wins a tie.
        candidates.sort_by_cached_key(|image| {
            let pulled = image.layers().filter(|layer| blobs.contains(layer)).count();
            Reverse((pulled, image.config().and_then(|config| pulls.served_at(repo, config))))
        });
        let mut unexplained = blobs.clone();
        candidates.retain(|image| image.layers().filter(|layer| unexplained.remove(layer)).count() > 0);
        Ok(candidates)
    }

    /// Returns the manifests that list the most of `blobs`, newest first.
    fn candidates(&self, repo: &RepoName, blobs: &HashSet<Digest>) -> Result<Vec<Digest>, PullError> {
        let (view, mut listing, mut ranked) = (self.local.state()?, BTreeSet::new(), Vec::new());
        for blob in blobs {
            listing.extend(view.manifests_listing(repo, blob).map_err(errors::from_state)?);
        }
        for manifest in listing {
            if let Some(row) = view.manifest(repo, &manifest).map_err(errors::from_state)? {
                ranked.push((
                    row.blobs.iter().filter(|blob| blobs.contains(blob)).count(),
                    row.index,
                    manifest,
                ));
            }
        }
        ranked.sort_unstable_by_key(|rank| Reverse(*rank));
        Ok(ranked.into_iter().take(CANDIDATES_MAX).map(|(.., manifest)| manifest).collect())
    }
}
