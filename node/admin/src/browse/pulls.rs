//! Sums the members' pull counts, and caches the result for two seconds.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use trow_audit::peers::{AuditClient, AuditRequest, AuditResponse};
use trow_raft_state::StateError;
use trow_raft_types::clock;

use crate::blob::rfc3339;
use crate::survey::SURVEY_TIMEOUT;

const CACHE_TTL: Duration = Duration::from_secs(2);

/// The pull counts of all members for the last 7 days.
#[derive(Default)]
pub(super) struct Pulls {
    pub(super) repos: HashMap<String, u64>,
    /// The time since which all responding members have been counting.
    pub(super) since: Option<String>,
    /// The members whose counts are missing or incomplete.
    pub(super) missing: Vec<String>,
}

/// A result and the time when it was collected.
type CacheEntry = (Instant, Arc<Pulls>);

/// The cached pull counts. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct PullCountCache(Arc<Mutex<Option<CacheEntry>>>);

impl PullCountCache {
    pub(super) async fn get(&self, trails: &AuditClient) -> Result<Arc<Pulls>, StateError> {
        let mut last = self.0.lock().await;
        if let Some((_, pulls)) = last.as_ref().filter(|(at, _)| at.elapsed() < CACHE_TTL) {
            return Ok(pulls.clone());
        }
        let pulls = Arc::new(collect(trails).await?);
        *last = Some((Instant::now(), pulls.clone()));
        Ok(pulls)
    }
}

async fn collect(trails: &AuditClient) -> Result<Pulls, StateError> {
    let members = (trails.scope)()?.members;
    let answers = join_all(
        members.iter().map(|(node, _)| timeout(SURVEY_TIMEOUT, (trails.send)(*node, AuditRequest::Pulls))),
    )
    .await;
    let (mut pulls, mut seconds) = (Pulls::default(), u64::MAX);
    for ((_, name), answer) in members.into_iter().zip(answers) {
        let Ok(Ok(AuditResponse::Pulls(tallied))) = answer else {
            pulls.missing.push(name);
            continue;
        };
        pulls.missing.extend(tallied.is_full.then_some(name));
        seconds = seconds.min(tallied.seconds);
        for (repo, count) in tallied.repos {
            let sum = pulls.repos.entry(repo).or_default();
            *sum = sum.saturating_add(count);
        }
    }
    pulls.since = clock::now().checked_sub(seconds.saturating_mul(1000)).and_then(rfc3339);
    Ok(pulls)
}
