//! The manifests of `trow bench fill`.
//!
//! Invariant: a manifest's repository, tag and content depend only on its number and the flags. Other commands
//! and runs therefore find the same manifests, and a larger fill with the same number of repositories extends
//! a smaller one.

use bytes::Bytes;
use trow_raft_types::{Digest, RepoName};

use super::content::{Blob, config, manifest};

/// The manifests of a fill.
#[derive(Clone, Debug)]
pub struct Dataset {
    prefix: RepoName,
    manifests: u64,
    /// At least one.
    repositories: u64,
    config: Blob,
    layer: Blob,
}

impl Dataset {
    /// Describes `manifests` manifests in `repositories` repositories under `prefix`.
    pub fn new(prefix: RepoName, manifests: u64, repositories: u64) -> Dataset {
        let layer = Blob::of(Bytes::from("a layer that says nothing\n".repeat(40)));
        Dataset { prefix, manifests, repositories: repositories.max(1), config: config(), layer }
    }

    pub(super) fn prefix(&self) -> &str {
        self.prefix.as_str()
    }

    pub(super) fn manifests(&self) -> u64 {
        self.manifests
    }

    /// Returns the number of non-empty repositories.
    pub(super) fn repositories(&self) -> u64 {
        self.repositories.min(self.manifests)
    }

    /// Returns the config and the layer, which all manifests share.
    pub(super) fn blobs(&self) -> [&Blob; 2] {
        [&self.config, &self.layer]
    }

    /// Returns the repository of manifest `i`.
    pub(super) fn repository(&self, i: u64) -> String {
        format!("{}/r{:05}", self.prefix, i % self.repositories)
    }

    /// Returns the tag of manifest `i`.
    pub(super) fn tag(&self, i: u64) -> String {
        format!("t{:08}", i / self.repositories)
    }

    /// Returns the content of manifest `i`.
    pub(super) fn manifest(&self, i: u64) -> Bytes {
        manifest(&self.config, &self.layer, &i.to_string())
    }

    pub(super) fn path_by_tag(&self, i: u64) -> String {
        format!("/v2/{}/manifests/{}", self.repository(i), self.tag(i))
    }

    pub(super) fn path_by_digest(&self, i: u64) -> String {
        format!("/v2/{}/manifests/{}", self.repository(i), Digest::sha256(&self.manifest(i)))
    }

    /// Returns the number of tags in the repository of manifest `i`.
    pub(super) fn tag_count(&self, i: u64) -> u64 {
        let in_all = self.manifests / self.repositories;
        in_all + u64::from(i % self.repositories < self.manifests % self.repositories)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_larger_fill_adds_to_a_smaller_one() {
        let small = Dataset::new("trow-bench/filled".parse().unwrap(), 10, 3);
        let large = Dataset::new("trow-bench/filled".parse().unwrap(), 1000, 3);
        for i in 0..10 {
            assert_eq!(small.path_by_tag(i), large.path_by_tag(i));
            assert_eq!(small.manifest(i), large.manifest(i));
        }
    }

    #[test]
    fn every_manifest_has_a_place_of_its_own() {
        let filled = Dataset::new("a".parse().unwrap(), 10, 3);
        let places: std::collections::BTreeSet<String> = (0..10).map(|i| filled.path_by_tag(i)).collect();
        assert_eq!(places.len(), 10);
        let counts: Vec<u64> = (0..3).map(|i| filled.tag_count(i)).collect();
        assert_eq!(counts, [4, 3, 3]);
    }

    #[test]
    fn fewer_manifests_than_repositories_need_no_more_repositories() {
        assert_eq!(Dataset::new("a".parse().unwrap(), 2, 1000).repositories(), 2);
    }
}
