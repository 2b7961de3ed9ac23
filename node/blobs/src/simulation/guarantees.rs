//! A model of the guarantees to clients, kept separate from the metadata so that the metadata can be checked.
//!
//! A commit guarantees W replicas. That drops by one when a node with a replica is forcibly removed, and to W or
//! the number of owners when those shrink. It rises again once all owners of a ready partition have the blob.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trow_raft_state::View;
use trow_raft_types::{Command, Digest, NodeId, RepoName};

use super::world::GC;

/// A blob or a manifest in a repository.
type InRepo = (RepoName, Digest);

/// The guarantees of one cluster.
#[derive(Default)]
pub struct Guarantees {
    /// The number of members' disks that must have each blob in the metadata.
    replicas: BTreeMap<Digest, usize>,
    /// The cluster time until which each link must be kept.
    links: BTreeMap<InRepo, u64>,
    /// The log index at which a client last deleted each link.
    unlinked: BTreeMap<InRepo, u64>,
    images: BTreeMap<InRepo, Image>,
    /// The nodes that clients have uploaded each blob to. Without a commit, only the hourly scan finds them.
    pub uploaded: BTreeSet<(NodeId, Digest)>,
    /// The time at which each of these was first stored.
    pub first_stored: BTreeMap<(NodeId, Digest), Duration>,
    /// The blobs that were ever collected. The file of any other unlisted blob is kept for the grace.
    pub collected: BTreeSet<Digest>,
}

struct Image {
    blobs: Vec<Digest>,
    /// The cluster time at which a client deleted it.
    deleted_at: Option<u64>,
}

const GRACE: u64 = GC.grace.as_millis() as u64;

impl Guarantees {
    /// All manifests that were ever put.
    pub fn images(&self) -> impl Iterator<Item = InRepo> {
        self.images.keys().cloned()
    }

    /// Returns the guaranteed number of replicas of the blob.
    pub fn replicas(&self, digest: &Digest) -> usize {
        self.replicas.get(digest).copied().unwrap_or_default()
    }

    /// Updates the guaranteed number of replicas.
    pub fn set_replicas(&mut self, digest: Digest, change: impl FnOnce(usize) -> usize) {
        self.replicas.insert(digest, change(self.replicas(&digest)));
    }

    /// Records a HEAD served from `view` without a renewal. The link must be kept for half a grace period.
    pub fn record_head(&mut self, repo: &RepoName, digest: Digest, view: &View) {
        if self.unlinked.get(&(repo.clone(), digest)).is_none_or(|index| *index <= view.applied().unwrap()) {
            self.keep(repo, digest, view.time().unwrap() + GRACE / 2);
        }
    }

    fn keep(&mut self, repo: &RepoName, digest: Digest, until: u64) {
        let promised = self.links.entry((repo.clone(), digest)).or_default();
        *promised = until.max(*promised);
    }

    /// Records the guarantees of a successful command that resulted in `view`.
    pub fn record(&mut self, command: &Command, view: &View) {
        let time = view.time().unwrap();
        match command {
            Command::CommitBlob { repo, digest, .. } => {
                self.set_replicas(*digest, |copies| copies.max(view.write_quorum().unwrap()));
                self.keep(repo, *digest, time + GRACE);
            }
            Command::MountBlob { to, digest, .. } => self.keep(to, *digest, time + GRACE),
            Command::WantLinks { links } => {
                links.iter().for_each(|(repo, digest)| self.keep(repo, *digest, time + GRACE));
            }
            Command::DeleteLink { repo, digest } => {
                self.links.remove(&(repo.clone(), *digest));
                self.unlinked.insert((repo.clone(), *digest), view.applied().unwrap());
            }
            Command::PutManifest { repo, manifest, .. } => {
                let image = Image { blobs: manifest.blobs.clone(), deleted_at: None };
                self.images.insert((repo.clone(), manifest.digest), image);
            }
            Command::DeleteManifest { repo, digest } => self.image(repo, digest).deleted_at = Some(time),
            Command::Restore { repo, manifests, .. } => {
                manifests.iter().for_each(|digest| self.image(repo, digest).deleted_at = None);
            }
            _ => {}
        }
    }

    fn image(&mut self, repo: &RepoName, digest: &Digest) -> &mut Image {
        self.images.get_mut(&(repo.clone(), *digest)).expect("the state has a manifest that nobody put")
    }

    /// The blobs of the manifests that no client has deleted.
    pub fn used(&self) -> BTreeSet<Digest> {
        let there = self.images.values().filter(|image| image.deleted_at.is_none());
        there.flat_map(|image| image.blobs.iter().copied()).collect()
    }

    /// Checks that the metadata has every guaranteed link and manifest, and their blobs.
    pub fn check_rows(&self, view: &View) -> Result<(), String> {
        let time = view.time().unwrap();
        let is_known = |digest| view.blob(digest).unwrap().is_some();
        let is_linked = |repo, digest| view.link(repo, digest).unwrap().is_some() && is_known(digest);
        for ((repo, digest), until) in self.links.iter().filter(|(_, until)| time <= **until) {
            if !is_linked(repo, digest) {
                return Err(format!(
                    "a link went within its grace: {repo} {digest}, at {time} of {until} ms"
                ));
            }
        }
        for ((repo, digest), Image { blobs, deleted_at }) in &self.images {
            let lacking = match deleted_at {
                None if view.manifest(repo, digest).unwrap().is_none() => Some(digest),
                None => blobs.iter().find(|blob| !is_linked(repo, blob)),
                Some(_) if view.deleted(repo, digest).unwrap().is_some() => {
                    blobs.iter().find(|blob| !is_known(blob))
                }
                Some(at) => (time <= at + GRACE).then_some(digest),
            };
            if let Some(lacking) = lacking {
                return Err(format!("an image lacks a part: {repo} {digest} has no {lacking}"));
            }
        }
        Ok(())
    }
}
