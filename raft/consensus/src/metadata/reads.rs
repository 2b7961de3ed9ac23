//! Linearizable reads, batched into shared ReadIndex rounds.
//!
//! A read joins only a round that starts after the read arrived, because a round in flight may miss a write
//! acknowledged in the meantime. One round runs at a time, and reads that arrive during it share the next.
//! Reads never rely on a lease, which is unsafe if the process is paused.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use trow_raft_types::{Planted, Variant};

use super::Unconfirmed;
use super::caught_up::CaughtUp;
use super::leader_client::{LeaderClient, ReadIndexResult};
use super::metrics::Meter;
use super::quorum::QuorumWatch;
use crate::state_machine::Machine;

/// The timeout for one round.
const ROUND_TIMEOUT: Duration = Duration::from_millis(600);
/// How often a leader without a quorum is probed, even if there are no reads.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// The time within which a restored quorum confirms a read, unless it is busy.
const QUORUM_RECOVERY_WAIT: Duration = Duration::from_millis(100);
/// See [`Rounds::gather`].
const MAX_YIELDS: usize = 8;

/// A channel for a round's read index, or `None` if the round failed.
type Waiter = oneshot::Sender<Option<u64>>;

/// The handle for confirming this node's reads.
pub(super) struct Reads {
    rounds: mpsc::UnboundedSender<Waiter>,
    machine: Machine,
    quorum: Arc<QuorumWatch>,
    caught_up: Arc<CaughtUp>,
}

/// The task that runs ReadIndex rounds, one at a time.
pub(super) struct Rounds {
    pub(super) waiters: mpsc::UnboundedReceiver<Waiter>,
    pub(super) leader: Arc<LeaderClient>,
    pub(super) quorum: Arc<QuorumWatch>,
    pub(super) planted: Planted,
    pub(super) meter: Meter,
}

impl Reads {
    /// Creates the handle and the receiver for [`Rounds`].
    pub(super) fn new(
        machine: Machine,
        quorum: Arc<QuorumWatch>,
        caught_up: Arc<CaughtUp>,
    ) -> (Reads, mpsc::UnboundedReceiver<Waiter>) {
        let (rounds, waiters) = mpsc::unbounded_channel();
        (Reads { rounds, machine, quorum, caught_up }, waiters)
    }

    /// See [`Metadata::confirm`](super::Metadata::confirm).
    pub(super) async fn confirm(&self, wait: Duration) -> Result<(), Unconfirmed> {
        let deadline = Instant::now() + wait;
        loop {
            if let Ok(Some(index)) = tokio::time::timeout_at(deadline, self.next_round()).await {
                let left = deadline.saturating_duration_since(Instant::now());
                let applied = self.machine.applied_within(index, left).await;
                // A diverged log has different entries at the same indexes.
                return if applied && self.machine.terms().fork().is_none() {
                    Ok(())
                } else {
                    Err(Unconfirmed::Behind)
                };
            }
            if Instant::now() >= deadline {
                return Err(self.unconfirmed());
            }
            let pause = Instant::now() + Duration::from_millis(30);
            tokio::time::sleep_until(pause.min(deadline)).await;
        }
    }

    /// See [`Metadata::confirm_if_quorum`](super::Metadata::confirm_if_quorum).
    pub(super) async fn confirm_if_quorum(
        &self,
        wait: Duration,
        patience: Duration,
    ) -> Result<(), Unconfirmed> {
        let no_quorum = async {
            loop {
                self.quorum.wait_for_quorum_loss(patience).await;
                tokio::time::sleep(QUORUM_RECOVERY_WAIT).await;
                if !self.quorum.now().quorum {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            confirmed = self.confirm(wait) => confirmed,
            () = no_quorum => Err(self.unconfirmed()),
        }
    }

    /// Joins the next round and returns its read index, or `None` if it fails.
    async fn next_round(&self) -> Option<u64> {
        let (waiter, confirmed) = oneshot::channel();
        self.rounds.send(waiter).ok()?;
        confirmed.await.ok().flatten()
    }

    fn unconfirmed(&self) -> Unconfirmed {
        let leadership = self.quorum.now();
        match leadership.quorum {
            // The local metadata may be very stale.
            true if !self.caught_up.is_caught_up() => Unconfirmed::Behind,
            // The quorum may have been lost too recently to be detected.
            true => Unconfirmed::NoQuorum { since: SystemTime::now() },
            false => Unconfirmed::NoQuorum { since: leadership.since },
        }
    }
}

impl Rounds {
    pub(super) async fn run(mut self) {
        let admits_late = self.planted.is(Variant::H3JoinSentRound);
        let mut is_busy = false;
        loop {
            let first = match self.quorum.is_leader_isolated() {
                true => tokio::time::timeout(PROBE_INTERVAL, self.waiters.recv()).await,
                false => Ok(self.waiters.recv().await),
            };
            let mut waiters = match first {
                Ok(Some(first)) => vec![first],
                Ok(None) => return,
                Err(_) => Vec::new(),
            };
            self.gather(&mut waiters, if is_busy { MAX_YIELDS } else { 0 }).await;
            let answer = tokio::time::timeout(ROUND_TIMEOUT, self.leader.read_index()).await.ok().flatten();
            self.quorum.set_leader_isolated(answer == Some(ReadIndexResult::NoQuorum));
            let index = match answer {
                Some(ReadIndexResult::Confirmed(index)) => Some(index),
                _ => None,
            };
            while admits_late && let Ok(waiter) = self.waiters.try_recv() {
                waiters.push(waiter);
            }
            is_busy = waiters.len() > 1;
            self.meter.record_read_round(index.is_some(), waiters.len());
            for waiter in waiters {
                // This fails if the reader has stopped waiting.
                let _ = waiter.send(index);
            }
        }
    }

    /// Collects the queued reads. First yields up to `turns` times, so that requests that have already arrived
    /// can join too. A round costs the cluster much more than a read.
    async fn gather(&mut self, waiters: &mut Vec<Waiter>, turns: usize) {
        for _ in 0..turns {
            let before = self.waiters.len();
            tokio::task::yield_now().await;
            if self.waiters.len() == before {
                break;
            }
        }
        while let Ok(waiter) = self.waiters.try_recv() {
            waiters.push(waiter);
        }
    }
}
