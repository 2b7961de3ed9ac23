//! Records the cached images whose blobs have arrived under their own name.
//!
//! A cached manifest proves nothing: a client may only have looked it up, and an upstream registry can serve a copy of
//! any manifest. The record lets an image be watched, and share the result of another repository.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use trow_api_oci::records::{self, Record, Update};
use trow_api_spec::UpstreamName;
use trow_raft_consensus::Job;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::{SCAN_LEVEL, SYSTEM};
use trow_raft_types::{Digest, RecordChange, RecordClass, RecordKind, RecordName, RepoName};

use crate::{ScanError, Scans};

const JOB: Job =
    Job { name: "find pulled images to scan", interval: Duration::from_secs(3), level: SCAN_LEVEL };
/// The number of manifests that one run checks.
const CHECKS_MAX: usize = 64;
/// The longest time between two checks of a manifest. It is a quarter of the time since the first one.
const DELAY_MAX: Duration = Duration::from_secs(600);

/// The first and the next check of each manifest.
type Schedule = HashMap<(RepoName, Digest), (Instant, Instant)>;

/// A cached manifest whose repository has had all its blobs. The key is `REPO@DIGEST`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Pulled {}

impl Record for Pulled {
    const KIND: RecordKind =
        RecordKind { name: RecordName::ScanPulled, class: RecordClass::ClusterLocal, limit: 500_000 };
}

impl Pulled {
    pub(crate) fn exists(view: &View, repo: &RepoName, manifest: &Digest) -> Result<bool, StateError> {
        Ok(view.record(Pulled::KIND, &format!("{repo}@{manifest}"))?.is_some())
    }

    /// Returns the change that adds the record, unless it exists or the manifest is not cached.
    pub(crate) fn add(
        view: &View,
        repo: &RepoName,
        manifest: &Digest,
    ) -> Result<Option<RecordChange>, StateError> {
        let is_new = repo.is_cached()
            && view.manifest(repo, manifest)?.is_some()
            && !Pulled::exists(view, repo, manifest)?;
        Ok(is_new.then(|| Pulled {}.put(&format!("{repo}@{manifest}"), 0)))
    }

    /// Returns the removals of the records whose manifest is no longer cached. Blocks.
    pub(crate) fn unused(view: &View) -> Result<Vec<RecordChange>, StateError> {
        let (mut all, mut removals) = (Vec::new(), Vec::new());
        Pulled::scan(view, |key, stored| all.push((key.to_owned(), stored.revision)))?;
        for (key, revision) in all {
            let parsed =
                key.split_once('@').and_then(|(repo, digest)| repo.parse().ok().zip(digest.parse().ok()));
            if let Some((repo, digest)) = parsed
                && view.manifest(&repo, &digest)?.is_none()
            {
                removals.push(Pulled::KIND.change(&key, revision, None));
            }
        }
        Ok(removals)
    }
}

impl Scans {
    /// Records the pulled images whenever this node is the leader. Returns immediately if scanning is disabled.
    pub async fn record_cached_images(&self) {
        let schedule = Mutex::default();
        if self.is_enabled() {
            self.parts.metadata.every(JOB, || self.record_pulled(&schedule)).await;
        }
    }

    pub(crate) async fn record_pulled(&self, schedule: &Mutex<Schedule>) -> Result<(), ScanError> {
        let inventory = self.inventory().await?;
        let due = take_due(&mut schedule.lock(), &inventory.not_pulled);
        for (repo, digest) in due {
            let Some(name) = UpstreamName::from_stored(&repo) else { continue };
            if self.parts.upstreams.has_blobs(&name, digest).await {
                let plan = |view: &View| {
                    let changes = Vec::from_iter(Pulled::add(view, &repo, &digest)?);
                    Ok::<_, ScanError>(Update { changes, audit: None, result: () })
                };
                records::update(&self.parts.metadata, SYSTEM, plan).await?;
            }
        }
        Ok(())
    }
}

/// Returns the manifests to check now, and schedules their next check.
fn take_due(schedule: &mut Schedule, manifests: &[(RepoName, Digest)]) -> Vec<(RepoName, Digest)> {
    let now = Instant::now();
    *schedule =
        manifests.iter().map(|it| (it.clone(), schedule.get(it).copied().unwrap_or((now, now)))).collect();
    let mut due: Vec<_> = schedule.iter_mut().filter(|(_, (_, next))| *next <= now).collect();
    due.sort_by_key(|(_, (_, next))| *next);
    let take = |(manifest, (first, next)): (&(RepoName, Digest), &mut (Instant, Instant))| {
        *next = now + DELAY_MAX.min((now - *first) / 4);
        manifest.clone()
    };
    due.into_iter().take(CHECKS_MAX).map(take).collect()
}
