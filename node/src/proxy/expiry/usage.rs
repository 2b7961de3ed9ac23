//! Recording when cached manifests were last pulled.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Digest, RepoName};

use super::{BATCH, DAY};
use crate::blobs::AgreedState;

/// How long to gather pulls before they are proposed together.
const GATHER: Duration = Duration::from_secs(1);
/// How many pulls may wait to be proposed. Further ones are not recorded until the next pull of that manifest.
const WAITING_MAX: usize = 4096;

/// Records pulls in the agreed state, about once a day for each manifest. Cheap to clone; its task ends with the last
/// clone.
#[derive(Clone)]
pub struct UsageRecorder {
    state: AgreedState,
    pulls: mpsc::Sender<(RepoName, Digest)>,
}

impl UsageRecorder {
    /// Needs a Tokio runtime.
    pub fn new(state: AgreedState) -> UsageRecorder {
        let (pulls, pulled) = mpsc::channel(WAITING_MAX);
        tokio::spawn(propose(state.clone(), pulled));
        UsageRecorder { state, pulls }
    }

    /// Takes note of a pull. Nothing happens if the manifest is not cached, or was recorded in the last day.
    pub fn note(&self, repo: &RepoName, digest: &Digest) {
        let is_due = (self.state.view)().and_then(|view| is_due(&view, repo, digest));
        if is_due.unwrap_or(false) {
            let _ = self.pulls.try_send((repo.clone(), *digest));
        }
    }
}

/// Whether no pull of the last day is recorded.
pub(super) fn is_due(view: &View, repo: &RepoName, digest: &Digest) -> Result<bool, StateError> {
    let Some(at) = view.requested_at(repo, digest)? else { return Ok(false) };
    Ok(view.time()?.saturating_sub(at) >= DAY.as_millis() as u64)
}

async fn propose(state: AgreedState, mut pulled: mpsc::Receiver<(RepoName, Digest)>) {
    while let Some(first) = pulled.recv().await {
        let mut manifests = BTreeSet::from([first]);
        sleep(GATHER).await;
        while manifests.len() < BATCH
            && let Ok(more) = pulled.try_recv()
        {
            manifests.insert(more);
        }
        // Another node may have recorded them meanwhile, or this one with the batch before.
        let Ok(view) = (state.view)() else { continue };
        manifests.retain(|(repo, digest)| is_due(&view, repo, digest).unwrap_or(false));
        drop(view);
        if manifests.is_empty() {
            continue;
        }
        let command = Command::WantCached { manifests: manifests.into_iter().collect() };
        if let Err(error) = (state.propose)(SYSTEM, command).await {
            tracing::debug!(cause = %error, "failed to record pulls of cached manifests");
        }
    }
}
