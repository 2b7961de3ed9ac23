//! Rejects uploads to repositories that have reached their quota.
//!
//! Each node computes usage independently and ignores uploads in progress, so concurrent pushes can exceed a
//! quota. Exact accounting made concurrent pushes fail in Harbor (goharbor/harbor#19902).

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use trow_api_policy::retention::{Quota, RetentionPolicy};
use trow_api_spec::{Error, Problem};
use trow_raft_consensus::Metadata;
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::RepoName;

use super::cached_count::CachedCount;

/// The maximum time that an upload waits for usage to be computed.
const USAGE_TIMEOUT: Duration = Duration::from_millis(250);

/// A policy revision and its quotas, each with its usage in bytes.
type Usage = Arc<(u64, Vec<(Quota, u64)>)>;

/// Checks uploads against the quotas.
pub(crate) struct Quotas(CachedCount<Usage>);

impl Quotas {
    pub(crate) fn new() -> Quotas {
        Quotas(CachedCount::new(|view| {
            let limits = RetentionPolicy::load(view)?.limits.into_iter();
            let usage = limits.map(|limit| used_bytes(view, &limit).map(|used| (limit, used)));
            Ok(Arc::new((view.retention_revision()?, usage.collect::<Result<_, _>>()?)))
        }))
    }

    /// Fails with 403 if a quota of the repository is reached, or would be exceeded by `length` more bytes.
    pub(crate) async fn check(&self, metadata: &Metadata, repo: &RepoName, length: u64) -> Result<(), Error> {
        let revision = metadata.local().retention_revision()?;
        let is_free =
            |usage: Usage| usage.0 == revision && !usage.1.iter().any(|(limit, _)| limit.repos.matches(repo));
        if revision == 0 || self.0.last().is_some_and(is_free) {
            return Ok(());
        }
        let Some(usage) = self.0.get(metadata, USAGE_TIMEOUT).await else { return Ok(()) };
        let is_passed = |(limit, used): &&(Quota, u64)| {
            limit.repos.matches(repo) && used.saturating_add(length.max(1)) > limit.size
        };
        let Some((Quota { repos, size }, used)) = usage.1.iter().find(is_passed) else { return Ok(()) };
        let names = repos.to_strings().join(", ");
        let why = format!(
            "quota exceeded for {names}: {used} of {size} bytes used; delete images or ask for a higher limit"
        );
        Err(Error::new(Problem::Denied, why)
            .detail(json!({ "repos": repos.to_strings(), "used": used, "limit": size })))
    }
}

/// Returns the total size of the distinct blobs in the quota's repositories. Blobs that are kept only for
/// undelete do not count.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn used_bytes(view: &View, limit: &Quota) -> Result<u64, StateError> {
    let (mut counted, mut bytes) = (HashSet::new(), 0);
    for repo in view.repos(None, usize::MAX)?.iter().filter(|repo| limit.repos.matches(repo)) {
        for link in Page::all(|from| view.links_of(repo, from)) {
            let (digest, link) = link?;
            // The first 128 bits are enough to distinguish blobs, and need a quarter of the memory.
            if !view.is_released(repo, &digest, &link)?
                && counted.insert(digest.as_bytes().first_chunk::<16>().copied())
            {
                bytes += view.blob(&digest)?.map_or(0, |blob| blob.size);
            }
        }
    }
    Ok(bytes)
}
