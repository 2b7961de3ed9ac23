//! Refuses uploads into repositories that have reached their quota.
//!
//! Each node counts for itself, and uploads under way are not counted, so pushes side by side may overshoot. Exact counting
//! made them fail in Harbor (goharbor/harbor#19902).

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use trow_api_policy::retention::{Limit, Rules};
use trow_api_spec::{Error, Problem};
use trow_raft_consensus::Metadata;
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::RepoName;

use super::recount::Recount;

/// How long an upload waits for a count.
const WAIT: Duration = Duration::from_millis(250);

/// The limits of one revision of the rules, each with the bytes that count towards it.
type Usage = Arc<(u64, Vec<(Limit, u64)>)>;

/// Checks uploads against the limits.
pub(crate) struct Quotas(Recount<Usage>);

impl Quotas {
    pub(crate) fn new() -> Quotas {
        Quotas(Recount::new(|view| {
            let limits = Rules::in_state(view)?.limits.into_iter();
            let usage = limits.map(|limit| used(view, &limit).map(|used| (limit, used)));
            Ok(Arc::new((view.retention_revision()?, usage.collect::<Result<_, _>>()?)))
        }))
    }

    /// 403 if a limit of the repository is reached, or would be passed by `length` more bytes.
    pub(crate) async fn check(&self, metadata: &Metadata, repo: &RepoName, length: u64) -> Result<(), Error> {
        let revision = metadata.local().retention_revision()?;
        let is_free =
            |usage: Usage| usage.0 == revision && !usage.1.iter().any(|(limit, _)| limit.repos.matches(repo));
        if revision == 0 || self.0.last().is_some_and(is_free) {
            return Ok(());
        }
        let Some(usage) = self.0.get(metadata, WAIT).await else { return Ok(()) };
        let is_passed = |(limit, used): &&(Limit, u64)| {
            limit.repos.matches(repo) && used.saturating_add(length.max(1)) > limit.size
        };
        let Some((Limit { repos, size }, used)) = usage.1.iter().find(is_passed) else { return Ok(()) };
        let names = repos.written().join(", ");
        let why = format!(
            "quota exceeded for {names}: {used} of {size} bytes used; delete images or ask for a higher limit"
        );
        Err(Error::new(Problem::Denied, why)
            .detail(json!({ "repos": repos.written(), "used": used, "limit": size })))
    }
}

/// The bytes of the blobs in the limit's repositories, each counted once. Those that are only kept for undo do not count.
///
/// # Errors
/// The state cannot be read.
pub fn used(view: &View, limit: &Limit) -> Result<u64, StateError> {
    let (mut counted, mut bytes) = (HashSet::new(), 0);
    for repo in view.repos(None, usize::MAX)?.iter().filter(|repo| limit.repos.matches(repo)) {
        for link in Page::all(|from| view.links_of(repo, from)) {
            let (digest, link) = link?;
            // The first 128 bits tell blobs apart, in a quarter of the memory.
            if !view.is_released(repo, &digest, &link)?
                && counted.insert(digest.as_bytes().first_chunk::<16>().copied())
            {
                bytes += view.blob(&digest)?.map_or(0, |blob| blob.size);
            }
        }
    }
    Ok(bytes)
}
