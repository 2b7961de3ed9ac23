//! Records manifest pulls in the metadata store, about once a day per manifest. Pulls do not wait for the write.

use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::HeaderMap;
use parking_lot::{Mutex, RwLock};
use tokio::time::{Instant, sleep};
use trow_api_policy::retention::{IgnoredPullers, RetentionPolicy, pull_resolution};
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::command::{RECLAIM_LEVEL, SYSTEM};
use trow_raft_types::limits::STEP;
use trow_raft_types::{Command, Digest};

use crate::auth::Sender;
use crate::http::headers;

/// The batching intervals with and without a retention policy.
const BATCH_INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// The maximum number of pending pulls. If it is reached, all manifests count as pulled.
const PENDING_MAX: usize = 100_000;

/// The manifests that were pulled from this node and are not yet recorded in the metadata store.
#[derive(Default)]
pub(crate) struct PullRecorder {
    pending: Mutex<HashSet<Digest>>,
    /// `ignorePullsBy` of the retention policy, as of at most one batching interval ago.
    ignored: RwLock<IgnoredPullers>,
}

impl PullRecorder {
    /// Spawns the background task, which ends when the recorder is dropped. Requires a Tokio runtime.
    pub(crate) fn start(metadata: Metadata, grace: Duration) -> Arc<PullRecorder> {
        let pulls = Arc::<PullRecorder>::default();
        tokio::spawn(run(Arc::downgrade(&pulls), metadata, pull_resolution(grace)));
        pulls
    }

    /// Returns whether a request for a manifest counts as a pull.
    pub(crate) fn counts(&self, sender: &Sender, request: &HeaderMap) -> bool {
        let ignored = self.ignored.read();
        !request.contains_key(headers::IGNORE_PULL)
            && !request.contains_key(headers::REPLICATION)
            && !ignored.contains(sender.caller.name(), sender.permissions.groups())
    }

    pub(crate) fn record(&self, digest: Digest) {
        let mut waiting = self.pending.lock();
        if waiting.len() < PENDING_MAX {
            waiting.insert(digest);
        }
    }
}

async fn run(pulls: Weak<PullRecorder>, metadata: Metadata, resolution: Duration) {
    let (mut told_at, mut loaded) = (Instant::now(), 0);
    loop {
        sleep(BATCH_INTERVALS.0).await;
        let Some(pulls) = pulls.upgrade() else { return };
        let revision = metadata.local().retention_revision().unwrap_or_default();
        if std::mem::replace(&mut loaded, revision) != revision {
            let view = metadata.local();
            let policy = tokio::task::spawn_blocking(move || RetentionPolicy::load(&view).ok()).await;
            let ignored = policy.ok().flatten().unwrap_or_default().ignored_pullers;
            *pulls.ignored.write() = ignored;
        }
        let has_rules = revision > 0;
        let count = pulls.pending.lock().len();
        if count == 0 || (!has_rules && told_at.elapsed() < BATCH_INTERVALS.1 && count < PENDING_MAX / 2) {
            continue;
        }
        let mut pulled: Vec<Digest> = std::mem::take(&mut *pulls.pending.lock()).into_iter().collect();
        // Sorting improves page locality in the metadata store, here and on every node that applies the entry.
        pulled.sort_unstable();
        // Nothing is recorded below this feature level. When the cluster reaches it, all manifests count as pulled.
        if metadata.check_level(RECLAIM_LEVEL).is_ok() && !flush(&metadata, &pulled, resolution).await {
            pulled.into_iter().for_each(|digest| pulls.record(digest));
        }
        told_at = Instant::now();
    }
}

/// Writes the pulls to the metadata store. Returns false if the write must be retried.
async fn flush(metadata: &Metadata, pulled: &[Digest], resolution: Duration) -> bool {
    if pulled.len() >= PENDING_MAX {
        return metadata.propose(SYSTEM, Command::NotePulls { digests: Vec::new(), all: true }).await.is_ok();
    }
    for some in pulled.chunks(4 * STEP) {
        let (view, mut digests) = (metadata.local(), some.to_vec());
        let unknown = tokio::task::spawn_blocking(move || {
            digests.retain(|digest| !is_recently_recorded(&view, digest, resolution));
            digests
        });
        let Ok(digests) = unknown.await else { return false };
        if !digests.is_empty()
            && metadata.propose(SYSTEM, Command::NotePulls { digests, all: false }).await.is_err()
        {
            return false;
        }
    }
    true
}

fn is_recently_recorded(view: &View, digest: &Digest, resolution: Duration) -> bool {
    let (Ok(Some(last)), Ok(time)) = (view.pulled(digest), view.time()) else { return false };
    Duration::from_millis(time.saturating_sub(last.time)) < resolution
}
