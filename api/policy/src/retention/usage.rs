//! Computes the usage of quotas.
//!
//! A blob counts towards a quota while a manifest in one of its repositories references it. Blobs that were
//! uploaded but are not referenced are totalled separately. Blobs that are kept only for undelete are in neither sum.

use std::collections::HashMap;

use trow_raft_state::{Page, StateError, View};
use trow_raft_types::{Digest, RepoName};

use super::{Quota, RetentionPolicy};

/// The usage of all quotas of the current policy.
#[derive(Clone, Debug)]
pub struct QuotaReport {
    /// The revision of the retention policy.
    pub revision: u64,
    /// The quotas, in the order of the policy.
    pub quotas: Vec<Usage>,
}

/// The usage of one quota.
#[derive(Clone, Debug)]
pub struct Usage {
    /// The quota.
    pub quota: Quota,
    /// The repositories that it covers.
    pub repos: Vec<RepoName>,
    /// The total size of the distinct blobs that manifests reference.
    pub used: u64,
    /// The total size of the other distinct blobs, which belong to unfinished pushes.
    pub unreferenced: u64,
    /// The size of the unreferenced blobs in each repository that has any.
    pub unreferenced_in: Vec<(RepoName, u64)>,
}

impl QuotaReport {
    /// Computes the usage by reading all links of the repositories that have a quota.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn read(view: &View) -> Result<QuotaReport, StateError> {
        let quotas = RetentionPolicy::load(view)?.limits.into_iter().map(|quota| Usage::read(view, quota));
        Ok(QuotaReport { revision: view.retention_revision()?, quotas: quotas.collect::<Result<_, _>>()? })
    }

    /// Returns the quotas that apply to `repo`.
    pub fn of<'r>(&'r self, repo: &'r RepoName) -> impl Iterator<Item = &'r Usage> {
        self.quotas.iter().filter(move |usage| usage.quota.repos.matches(repo))
    }
}

impl Usage {
    /// Computes the usage of `quota`.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn read(view: &View, quota: Quota) -> Result<Usage, StateError> {
        let mut usage =
            Usage { quota, repos: Vec::new(), used: 0, unreferenced: 0, unreferenced_in: Vec::new() };
        // Whether each blob is referenced. The first 128 bits distinguish blobs, and need a quarter of the memory.
        let mut seen = HashMap::new();
        for repo in view.repos(None, usize::MAX)?.into_iter().filter(|repo| usage.quota.repos.matches(repo)) {
            let mut unreferenced = 0;
            for link in Page::all(|from| view.links_of(&repo, from)) {
                let (digest, link) = link?;
                let (key, is_used) =
                    (digest.as_bytes().first_chunk::<16>().copied(), view.in_use(&repo, &digest)?);
                let before = seen.get(&key).copied();
                if (is_used && before == Some(true))
                    || (!is_used && view.is_released(&repo, &digest, &link)?)
                {
                    continue;
                }
                let size = view.blob(&digest)?.map_or(0, |blob| blob.size);
                match (is_used, before) {
                    (true, None) => usage.used += size,
                    (true, _) => {
                        (usage.used, usage.unreferenced) = (usage.used + size, usage.unreferenced - size)
                    }
                    (false, None) => usage.unreferenced += size,
                    (false, _) => {}
                }
                unreferenced += if is_used { 0 } else { size };
                seen.insert(key, is_used || before == Some(true));
            }
            usage.repos.push(repo.clone());
            usage.unreferenced_in.extend((unreferenced > 0).then_some((repo, unreferenced)));
        }
        Ok(usage)
    }

    /// Returns whether unreferenced blobs have reached their limit, so that every upload is rejected.
    pub fn is_blocked_by_unreferenced(&self) -> bool {
        self.unreferenced > 0 && self.unreferenced >= self.quota.size
    }
}

/// Returns whether `blob` counts towards `quota`. `repo` is one of the quota's repositories, and is checked first.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn is_counted(view: &View, quota: &Quota, repo: &RepoName, blob: &Digest) -> Result<bool, StateError> {
    if view.link(repo, blob)?.is_some() && view.in_use(repo, blob)? {
        return Ok(true);
    }
    for other in
        view.repos_of(blob)?.iter().filter(|other| other.kind().has_retention() && quota.repos.matches(other))
    {
        if view.in_use(other, blob)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the blobs of unfinished pushes in `repo`, with their sizes.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn unreferenced_blobs(view: &View, repo: &RepoName) -> Result<Vec<(Digest, u64)>, StateError> {
    let mut found = Vec::new();
    for link in Page::all(|from| view.links_of(repo, from)) {
        let (digest, link) = link?;
        if !view.in_use(repo, &digest)? && !view.is_released(repo, &digest, &link)? {
            found.push((digest, view.blob(&digest)?.map_or(0, |blob| blob.size)));
        }
    }
    Ok(found)
}
