//! Records pulls of manifests in the cluster's metadata, about once a day for each. Pulls do not wait for it.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trow_api_policy::retention::pull_resolution;
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::command::{RECLAIM_LEVEL, SYSTEM};
use trow_raft_types::limits::STEP;
use trow_raft_types::{Command, Digest};

/// How long pulls are gathered while there are rules, and while there are none.
const GATHER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// If this many pulls are waiting to be recorded, all manifests count as pulled.
const WAITING_MAX: usize = 100_000;

/// The manifests that were pulled from this node since its last report.
#[derive(Default)]
pub(crate) struct Pulls(Mutex<HashSet<Digest>>);

impl Pulls {
    /// Needs a Tokio runtime. The task ends when this is dropped.
    pub(crate) fn start(metadata: Metadata, grace: Duration) -> Arc<Pulls> {
        let pulls = Arc::<Pulls>::default();
        tokio::spawn(run(Arc::downgrade(&pulls), metadata, pull_resolution(grace)));
        pulls
    }

    pub(crate) fn note(&self, digest: Digest) {
        let mut waiting = self.waiting();
        if waiting.len() < WAITING_MAX {
            waiting.insert(digest);
        }
    }

    fn waiting(&self) -> MutexGuard<'_, HashSet<Digest>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn run(pulls: Weak<Pulls>, metadata: Metadata, resolution: Duration) {
    let mut told_at = Instant::now();
    loop {
        sleep(GATHER.0).await;
        let Some(pulls) = pulls.upgrade() else { return };
        let has_rules = metadata.local().retention_revision().is_ok_and(|revision| revision > 0);
        let count = pulls.waiting().len();
        if count == 0 || (!has_rules && told_at.elapsed() < GATHER.1 && count < WAITING_MAX / 2) {
            continue;
        }
        let mut pulled: Vec<Digest> = std::mem::take(&mut *pulls.waiting()).into_iter().collect();
        // In this order neighbours share a page of the state's file, here and on every node that applies them.
        pulled.sort_unstable();
        // Below this feature level nothing is recorded. When it is reached, all manifests count as pulled.
        if metadata.check_level(RECLAIM_LEVEL).is_ok() && !tell(&metadata, &pulled, resolution).await {
            pulled.into_iter().for_each(|digest| pulls.note(digest));
        }
        told_at = Instant::now();
    }
}

/// False if it has to be tried again.
async fn tell(metadata: &Metadata, pulled: &[Digest], resolution: Duration) -> bool {
    if pulled.len() >= WAITING_MAX {
        return metadata.propose(SYSTEM, Command::NotePulls { digests: Vec::new(), all: true }).await.is_ok();
    }
    for some in pulled.chunks(4 * STEP) {
        let (view, mut digests) = (metadata.local(), some.to_vec());
        let unknown = tokio::task::spawn_blocking(move || {
            digests.retain(|digest| !is_noted(&view, digest, resolution));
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

fn is_noted(view: &View, digest: &Digest, resolution: Duration) -> bool {
    let (Ok(Some(last)), Ok(time)) = (view.pulled(digest), view.time()) else { return false };
    Duration::from_millis(time.saturating_sub(last.time)) < resolution
}
