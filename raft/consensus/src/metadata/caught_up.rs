//! Tracks whether this node may serve requests by digest from its local metadata.
//!
//! A node can miss deletions while it is stopped, paused or without a quorum. It resumes serving once a
//! quorum has confirmed that its metadata is current and it has dropped purged content, or while there is
//! definitely no quorum. A slow catch-up does not count as a lost quorum.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use trow_raft_types::{NodeId, Planted, Variant};

use super::Unconfirmed;
use super::quorum::QuorumWatch;
use super::reads::Reads;
use super::tasks::Tasks;
use crate::state_machine::Machine;

/// How long the quorum must be lost before the node serves local data. This spans several elections.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a waiting request checks whether a process pause has been detected.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct CaughtUp {
    now: watch::Sender<bool>,
    tasks: Tasks,
    quorum: Arc<QuorumWatch>,
}

impl CaughtUp {
    pub(super) fn new(tasks: Tasks, quorum: Arc<QuorumWatch>) -> CaughtUp {
        CaughtUp { now: watch::Sender::new(false), tasks, quorum }
    }

    fn set(&self, caught_up: bool) {
        self.now.send_replace(caught_up);
    }

    /// See [`Metadata::is_caught_up`](super::Metadata::is_caught_up).
    pub(super) fn is_caught_up(&self) -> bool {
        // Pause detection ends when the background tasks stop.
        *self.now.borrow() && (self.tasks.are_stopped() || !self.quorum.was_just_paused())
    }

    /// See [`Metadata::wait_caught_up`](super::Metadata::wait_caught_up).
    pub(super) async fn wait(&self, wait: Duration) -> Result<(), Unconfirmed> {
        if self.is_caught_up() {
            return Ok(());
        }
        let mut now = self.now.subscribe();
        let caught_up = async {
            while !self.is_caught_up() {
                let _ = tokio::time::timeout(POLL_INTERVAL, now.changed()).await;
            }
        };
        tokio::time::timeout(wait, caught_up).await.map_err(|_| Unconfirmed::Behind)
    }
}

/// Keeps `caught_up` up to date.
pub(super) async fn run(
    caught_up: Arc<CaughtUp>,
    quorum: Arc<QuorumWatch>,
    reads: Arc<Reads>,
    (me, machine): (NodeId, Machine),
    planted: Planted,
) {
    let mut pauses = quorum.pauses();
    loop {
        pauses.mark_unchanged();
        let confirmed = catch_up(&quorum, &reads, planted).await;
        let has_purged = || machine.view().purged_on(me).is_ok_and(|purged| !purged.is_empty());
        if confirmed && has_purged() {
            let mut applied = machine.applied();
            tokio::select! {
                () = async { while has_purged() && applied.changed().await.is_ok() {} } => {}
                () = quorum.wait_for_quorum_loss(NO_QUORUM_TIMEOUT) => {}
            }
            continue;
        }
        caught_up.set(true);
        let missed = async {
            match confirmed {
                true => quorum.wait_for_restored_quorum().await,
                false => quorum.wait_for_quorum().await,
            }
        };
        tokio::select! {
            paused = pauses.changed() => if paused.is_err() { return },
            () = missed => {}
        }
        caught_up.set(false);
    }
}

/// Waits until a quorum confirms a read (`true`) or there is definitely no quorum (`false`).
async fn catch_up(quorum: &QuorumWatch, reads: &Reads, planted: Planted) -> bool {
    let slow_is_no_quorum = planted.is(Variant::H3SlowIsLost);
    loop {
        tokio::select! {
            confirmed = reads.confirm(NO_QUORUM_TIMEOUT) => {
                if confirmed.is_ok() || slow_is_no_quorum {
                    return true;
                }
                // Reads fail immediately if the log has diverged.
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            () = quorum.wait_for_quorum_loss(NO_QUORUM_TIMEOUT) => {
                tracing::info!("no quorum, serving requests by digest from local data");
                return false;
            }
        }
    }
}
