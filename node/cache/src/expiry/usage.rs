//! Records when cached manifests were last pulled.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;
use trow_blobs::ClusterState;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Digest, RepoName};

use super::{BATCH, DAY};

/// The time for which pulls are batched before they are proposed.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// The maximum number of queued pulls. Further pulls are dropped, and recorded on the manifest's next pull.
const QUEUE_MAX: usize = 4096;

/// Records pulls in the metadata store, about once a day per manifest. Cheap to clone. Its task ends when the
/// last clone is dropped.
#[derive(Clone)]
pub struct UsageRecorder {
    state: ClusterState,
    pulls: mpsc::Sender<(RepoName, Digest)>,
}

impl UsageRecorder {
    /// Starts the recorder's task. Must be called within a Tokio runtime.
    pub fn new(state: ClusterState) -> UsageRecorder {
        let (pulls, pulled) = mpsc::channel(QUEUE_MAX);
        tokio::spawn(propose(state.clone(), pulled));
        UsageRecorder { state, pulls }
    }

    /// Records a pull, unless the manifest is not cached or a pull was recorded within the last day.
    pub fn record(&self, repo: &RepoName, digest: &Digest) {
        let is_due = self.state.view().and_then(|view| is_due(&view, repo, digest));
        if is_due.unwrap_or(false) {
            let _ = self.pulls.try_send((repo.clone(), *digest));
        }
    }
}

/// Returns whether the manifest is cached and has no pull recorded within the last day.
pub(super) fn is_due(view: &View, repo: &RepoName, digest: &Digest) -> Result<bool, StateError> {
    let Some(at) = view.requested_at(repo, digest)? else { return Ok(false) };
    Ok(view.time()?.saturating_sub(at) >= DAY.as_millis() as u64)
}

async fn propose(state: ClusterState, mut pulled: mpsc::Receiver<(RepoName, Digest)>) {
    while let Some(first) = pulled.recv().await {
        let mut manifests = BTreeSet::from([first]);
        sleep(BATCH_DELAY).await;
        while manifests.len() < BATCH
            && let Ok(more) = pulled.try_recv()
        {
            manifests.insert(more);
        }
        // Another node, or this node's previous batch, may have recorded them in the meantime.
        let Ok(view) = state.view() else { continue };
        manifests.retain(|(repo, digest)| is_due(&view, repo, digest).unwrap_or(false));
        drop(view);
        if manifests.is_empty() {
            continue;
        }
        let command = Command::WantCached { manifests: manifests.into_iter().collect() };
        if let Err(error) = state.propose(SYSTEM, command).await {
            tracing::debug!(cause = %error, "failed to record pulls of cached manifests");
        }
    }
}
