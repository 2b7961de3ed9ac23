//! Computes the exclusive and shared bytes of each repository.
//!
//! Bytes are summed per set of repositories that share a blob. Sizes can therefore be reported as if only the
//! caller's visible repositories existed, and reveal nothing about the content of others.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use trow_raft_state::{StateError, View};
use trow_raft_types::clock;
use trow_raft_types::{Digest, RepoName};

use super::count::RepoStats;
use crate::blob::rfc3339;

/// The sizes of all repositories.
#[derive(Clone, Debug)]
pub struct Sizes {
    /// The time of the count, in RFC 3339 format.
    pub counted_at: Option<String>,
    /// The bytes shared by several repositories.
    pub shared_bytes: u64,
    /// The repositories, largest first.
    pub repos: Vec<RepoSize>,
}

/// The size of one repository.
#[derive(Clone, Debug)]
pub struct RepoSize {
    /// The repository name.
    pub name: RepoName,
    /// The bytes not shared with another repository.
    pub bytes: u64,
    /// The number of tags.
    pub tags: u64,
}

/// Blob sizes, grouped by the set of repositories that link them.
pub(super) struct SizeIndex {
    pub(super) applied: u64,
    pub(super) links: usize,
    pub(super) counted_at: Option<String>,
    made: Instant,
    /// All repositories, in ascending order.
    names: Vec<RepoName>,
    /// The bytes linked by exactly each set of repositories, given as indexes into `names`.
    sets: HashMap<Box<[u32]>, u64>,
}

/// The sizes visible to one caller.
pub(super) struct VisibleSizes<'s> {
    names: &'s [RepoName],
    own: Vec<u64>,
    totals: Vec<u64>,
    /// The total size of the selected repositories.
    pub(super) all: u64,
    pub(super) shared: u64,
}

impl SizeIndex {
    /// Reads all links. `names` must list all repositories in ascending order.
    pub(super) fn count(view: &View, names: &[RepoName]) -> Result<SizeIndex, StateError> {
        let (mut sets, mut links) = (HashMap::<Box<[u32]>, u64>::new(), 0);
        let mut add = |blob: Option<Digest>, set: &[u32]| -> Result<(), StateError> {
            let Some(blob) = blob.filter(|_| !set.is_empty()) else { return Ok(()) };
            *sets.entry(set.into()).or_default() += view.blob(&blob)?.map_or(0, |row| row.size);
            Ok(())
        };
        let (mut blob, mut set) = (None, Vec::new());
        view.links_with_prefix(&[], &mut |digest, repo| {
            if blob != Some(digest) {
                add(blob.replace(digest), &set)?;
                set.clear();
            }
            set.extend(names.binary_search_by(|name| name.as_str().cmp(repo)).ok().map(|at| at as u32));
            links += 1;
            Ok(true)
        })?;
        add(blob, &set)?;
        let (applied, counted_at) = (view.applied()?, rfc3339(clock::now()));
        Ok(SizeIndex { applied, links, counted_at, made: Instant::now(), names: names.to_vec(), sets })
    }

    pub(super) fn age(&self) -> Duration {
        self.made.elapsed()
    }

    /// Returns sizes among the visible repositories, with totals for those that `is_wanted` also selects.
    pub(super) fn among(
        &self,
        is_seen: &dyn Fn(&RepoName) -> bool,
        is_wanted: &dyn Fn(&RepoName) -> bool,
    ) -> VisibleSizes<'_> {
        let seen: Vec<bool> = self.names.iter().map(is_seen).collect();
        let wanted: Vec<bool> = self.names.iter().map(is_wanted).collect();
        let mut sizes = VisibleSizes {
            names: &self.names,
            own: vec![0; seen.len()],
            totals: vec![0; seen.len()],
            all: 0,
            shared: 0,
        };
        for (set, bytes) in &self.sets {
            let mut holders = set.iter().map(|at| *at as usize).filter(|at| seen[*at]);
            if !holders.clone().any(|at| wanted[at]) {
                continue;
            }
            sizes.all += bytes;
            holders.clone().for_each(|at| sizes.totals[at] += bytes);
            match (holders.next(), holders.next()) {
                (Some(only), None) => sizes.own[only] += bytes,
                _ => sizes.shared += bytes,
            }
        }
        sizes
    }
}

impl VisibleSizes<'_> {
    /// Returns the exclusive bytes of `repo`, or `None` if it is newer than the count.
    pub(super) fn of(&self, repo: &RepoName) -> Option<u64> {
        self.names.binary_search(repo).ok().map(|at| self.own[at])
    }

    /// Like [`VisibleSizes::of`], but includes the blobs that `repo` shares.
    pub(super) fn total_of(&self, repo: &RepoName) -> Option<u64> {
        self.names.binary_search(repo).ok().map(|at| self.totals[at])
    }
}

impl Sizes {
    pub(super) fn of(count: &RepoStats) -> Sizes {
        let sizes = count.shares.among(&|_| true, &|_| true);
        let repos = count.repos.iter().filter_map(|(name, tags)| {
            let tags = tags.counts.map_or(super::listing::ROWS_MAX as u64, |(tags, _)| tags);
            Some(RepoSize { name: name.clone(), bytes: sizes.of(name)?, tags })
        });
        let mut repos: Vec<RepoSize> = repos.collect();
        repos.sort_by_key(|repo| std::cmp::Reverse(repo.bytes));
        Sizes { counted_at: count.shares.counted_at.clone(), shared_bytes: sizes.shared, repos }
    }
}
