//! Protects a blob from garbage collection after a client has been told that it exists.
//!
//! An unreferenced link is removed after `gc.grace`. A client that gets 200 for a HEAD skips the upload and
//! references the blob in a later manifest. That push would fail if the link were removed in between. HEAD
//! therefore restarts the grace period before it responds, if more than half of the period has passed.
//!
//! Without a leader nothing is removed, so HEAD responds immediately and the link is renewed later. If the
//! leader is slow or busy, the client is told to retry. Concurrent renewals share one log entry.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use trow_raft_consensus::{Metadata, ProposeError};
use trow_raft_state::{StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Applied, Command, Digest, RepoName};

/// How long a HEAD waits for the renewal.
const WAIT: Duration = Duration::from_secs(3);
/// Maximum number of links per log entry.
const BATCH: usize = 1000;
/// Maximum number of links awaiting renewal. Beyond it, the first links in name order are dropped.
const PENDING_MAX: usize = 10_000;
/// The interval between retries of pending renewals.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

type Link = (RepoName, Digest);
type Propose = Arc<dyn Fn(Command) -> BoxFuture<'static, Result<Applied, ProposeError>> + Send + Sync>;

/// Renews the grace period of links. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LinkGrace {
    grace: Duration,
    requests: mpsc::Sender<(Link, oneshot::Sender<()>)>,
}

impl LinkGrace {
    /// Starts the renewal task, which stops when the last clone is dropped. `grace` is `gc.grace`. Requires a
    /// Tokio runtime.
    pub(crate) fn new(metadata: Metadata, grace: Duration) -> Self {
        let propose: Propose = Arc::new(move |command| {
            let metadata = metadata.clone();
            Box::pin(async move {
                let mut leadership = metadata.leadership_watch();
                tokio::select! {
                    biased;
                    // A proposal would wait for a leader.
                    _ = leadership.wait_for(|now| !now.quorum) => Err(ProposeError::NoLeader),
                    applied = metadata.propose(SYSTEM, command) => applied,
                }
            })
        });
        LinkGrace::with_proposer(propose, grace)
    }

    fn with_proposer(propose: Propose, grace: Duration) -> Self {
        let (requests, received) = mpsc::channel(PENDING_MAX);
        tokio::spawn(run(propose, received));
        LinkGrace { grace, requests }
    }

    /// Returns whether the link could be removed soon. This is the case if it is unreferenced and past half of
    /// its grace period in cluster time. It is also the case if the link is kept only for undo, which
    /// `trow gc run --now` can end at any time.
    pub(crate) fn needs_renewal(
        &self,
        view: &View,
        repo: &RepoName,
        digest: &Digest,
    ) -> Result<bool, StateError> {
        let Some(link) = view.link(repo, digest)? else { return Ok(false) };
        let age = Duration::from_millis(view.time()?.saturating_sub(link.linked_at.max(link.wanted_at)));
        Ok((age > self.grace / 2 && !view.in_use(repo, digest)?) || view.is_released(repo, digest, &link)?)
    }

    /// Restarts the link's grace period. Returns false if that did not complete in time, in which case the client
    /// must not be told that the blob exists. The renewal may still take effect.
    pub(crate) async fn renew(&self, repo: &RepoName, digest: &Digest) -> bool {
        let (done, wait) = oneshot::channel();
        self.requests.try_send(((repo.clone(), *digest), done)).is_ok()
            && matches!(tokio::time::timeout(WAIT, wait).await, Ok(Ok(())))
    }
}

/// Batches renewal requests and proposes them. Requests that arrive during a proposal go into the next entry.
async fn run(propose: Propose, mut received: mpsc::Receiver<(Link, oneshot::Sender<()>)>) {
    // Links that are not renewed yet, and the requests that wait for them.
    let mut pending: BTreeSet<Link> = BTreeSet::new();
    let mut waiting: Vec<(Link, oneshot::Sender<()>)> = Vec::new();
    loop {
        let first = match pending.is_empty() {
            true => received.recv().await,
            false => match tokio::time::timeout(RETRY_INTERVAL, received.recv()).await {
                Ok(first) => first,
                Err(_) => {
                    let has_leader = propose_pending(&propose, &mut pending).await;
                    notify_waiters(&mut waiting, &pending, has_leader);
                    continue;
                }
            },
        };
        let Some(first) = first else { return };
        let (mut next, mut count) = (Some(first), 0);
        while let Some((link, done)) = next {
            pending.insert(link.clone());
            waiting.push((link, done));
            count += 1;
            next = if count < BATCH { received.try_recv().ok() } else { None };
        }
        let has_leader = propose_pending(&propose, &mut pending).await;
        notify_waiters(&mut waiting, &pending, has_leader);
        if pending.len() > PENDING_MAX {
            while pending.len() > PENDING_MAX {
                pending.pop_first();
            }
            // A request whose link was dropped must not be told that it was renewed.
            waiting.retain(|(link, _)| pending.contains(link));
        }
    }
}

/// Notifies the requests whose link was renewed. Without a leader nothing is removed, so all are notified.
fn notify_waiters(
    waiting: &mut Vec<(Link, oneshot::Sender<()>)>,
    pending: &BTreeSet<Link>,
    has_leader: bool,
) {
    for (link, done) in std::mem::take(waiting) {
        if done.is_closed() {
            continue;
        }
        match has_leader && pending.contains(&link) {
            true => waiting.push((link, done)),
            // The request may have ended meanwhile.
            false => drop(done.send(())),
        }
    }
}

/// Proposes all pending links. Returns false if there is no leader.
async fn propose_pending(propose: &Propose, pending: &mut BTreeSet<Link>) -> bool {
    while !pending.is_empty() {
        let links: Vec<Link> = pending.iter().take(BATCH).cloned().collect();
        // A link that no longer exists is rejected, and needs no renewal.
        match propose(Command::WantLinks { links: links.clone() }).await {
            Ok(_) => {
                for link in &links {
                    pending.remove(link);
                }
            }
            Err(cause) => {
                tracing::debug!(%cause, links = pending.len(), "failed to renew blob links, will retry");
                return cause != ProposeError::NoLeader;
            }
        }
    }
    true
}

#[cfg(test)]
mod tests;
