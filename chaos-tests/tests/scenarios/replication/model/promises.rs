//! What replication has promised so far. The model knows nothing of rules, queues or timing.

use std::collections::{BTreeMap, BTreeSet};

use trow_raft_types::Digest;

use super::source::SourceImage;

/// A repository and a tag.
pub type Name = (String, String);
/// A repository, a tag or digest, and a manifest.
pub type Claim = (String, String, Digest);

#[derive(Default)]
pub struct Promises {
    /// The source's tags.
    pub source: BTreeMap<Name, SourceImage>,
    /// The untagged images that an administrator has queued.
    pub queued: BTreeSet<(String, Digest)>,
    /// The local pushes that must last.
    pub pushes: BTreeMap<Name, Digest>,
    /// The platforms of each index that the source ever had.
    pub platforms: BTreeMap<Digest, Vec<Digest>>,
    deletions: BTreeSet<(Name, Digest)>,
    purges: BTreeSet<(String, Digest)>,
    ever_purged: BTreeSet<Digest>,
    /// The tags that were ever changed here, and may therefore differ from the source's.
    changed_here: BTreeSet<Name>,
    /// The images that a tag ever had at the source. A copy may be of any of them.
    history: BTreeSet<(Name, Digest)>,
}

impl Promises {
    pub fn changed_at_source(&mut self, name: Name, image: SourceImage) {
        if self.source.get(&name).is_none_or(|old| old.digest != image.digest) {
            self.deletions.remove(&(name.clone(), image.digest));
            if self.purges.remove(&(name.0.clone(), image.digest)) {
                self.changed_here.insert(name.clone());
            }
        }
        self.history.insert((name.clone(), image.digest));
        self.platforms.insert(image.digest, image.platforms.clone());
        self.source.insert(name, image);
    }

    pub fn pushed(&mut self, name: Name, digest: Digest) {
        self.changed_here.insert(name.clone());
        self.pushes.insert(name, digest);
    }

    pub fn deleted(&mut self, name: Name, digest: Digest) {
        self.pushes.remove(&name);
        self.changed_here.insert(name.clone());
        self.deletions.insert((name, digest));
    }

    pub fn purged(&mut self, repo: String, digest: Digest) {
        self.pushes.retain(|_, pushed| *pushed != digest);
        self.changed_here
            .extend(self.history.iter().filter(|(_, had)| *had == digest).map(|(name, _)| name.clone()));
        self.purges.insert((repo, digest));
        self.ever_purged.insert(digest);
    }

    /// An approval lets the source's image replace everything that was done to the tag before.
    pub fn approved(&mut self, name: &Name) {
        self.pushes.remove(name);
        self.deletions.retain(|(deleted, _)| deleted != name);
        self.purges.retain(|(_, digest)| !self.history.contains(&(name.clone(), *digest)));
    }

    /// Returns what must not be served.
    pub fn removals(&self) -> Vec<Claim> {
        let deleted = self.deletions.iter().map(|((repo, tag), digest)| (repo.clone(), tag.clone(), *digest));
        deleted
            .chain(self.purges.iter().map(|(repo, digest)| (repo.clone(), digest.to_string(), *digest)))
            .collect()
    }

    /// Returns what must be stored if a verification passes while the source omits a tag or repository from its lists.
    pub fn arrivals(&self, omitted: Option<&str>) -> Vec<Claim> {
        let is_listed = |(repo, tag): &Name| omitted.is_none_or(|omitted| omitted != repo && omitted != tag);
        let (mut claims, mut manifests) = (Vec::new(), self.queued.clone());
        for (name, image) in self.source.iter().filter(|(name, _)| is_listed(name)) {
            if !self.changed_here.contains(name) {
                claims.push((name.0.clone(), name.1.clone(), image.digest));
            }
            // This includes the source's image of a conflict.
            if !self.ever_purged.contains(&image.digest) {
                manifests.extend(image.parts().map(|digest| (name.0.clone(), digest)));
            }
        }
        claims.extend(manifests.into_iter().map(|(repo, digest)| (repo, digest.to_string(), digest)));
        claims
    }
}
