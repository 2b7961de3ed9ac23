//! Confirmed reads (ReadIndex). Many reads share one round.
//!
//! A read joins only a round that starts after it arrived: one that was already sent may miss a write that
//! was acknowledged in the meantime. One round runs at a time, and reads that come during it share the next.
//! Reads never rely on a lease, which does not hold in a process that was paused.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use trow_raft_types::{Planted, Variant};

use super::Unconfirmed;
use super::caught_up::CaughtUp;
use super::leader_client::{LeaderClient, ReadAnswer};
use super::metrics::Meter;
use super::quorum::QuorumWatch;
use crate::machine::Machine;

/// A round that takes longer has failed.
const ROUND: Duration = Duration::from_millis(600);
/// A leader that has no quorum is asked again this often, even if nobody reads.
const AGAIN: Duration = Duration::from_millis(500);
/// A quorum that is back confirms a read within this time, unless it is busy.
const RETURN: Duration = Duration::from_millis(100);
/// See [`Rounds::gather`].
const TURNS: usize = 8;

/// Hears the index that a round confirmed, or that it failed.
type Waiter = oneshot::Sender<Option<u64>>;

/// Confirms reads of this node.
pub(super) struct Reads {
    rounds: mpsc::UnboundedSender<Waiter>,
    machine: Machine,
    quorum: Arc<QuorumWatch>,
    caught_up: Arc<CaughtUp>,
}

/// Runs the rounds, one after the other.
pub(super) struct Rounds {
    pub(super) waiters: mpsc::UnboundedReceiver<Waiter>,
    pub(super) leader: Arc<LeaderClient>,
    pub(super) quorum: Arc<QuorumWatch>,
    pub(super) planted: Planted,
    pub(super) meter: Meter,
}

impl Reads {
    /// Also returns the receiver for [`Rounds`].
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
                // A diverged log has other entries under the same indexes.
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
                self.quorum.gone_for(patience).await;
                tokio::time::sleep(RETURN).await;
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

    /// Joins the next round. None if it fails.
    async fn next_round(&self) -> Option<u64> {
        let (waiter, confirmed) = oneshot::channel();
        self.rounds.send(waiter).ok()?;
        confirmed.await.ok().flatten()
    }

    fn unconfirmed(&self) -> Unconfirmed {
        let leadership = self.quorum.now();
        match leadership.quorum {
            // What is applied here may be long out of date.
            true if !self.caught_up.is_caught_up() => Unconfirmed::Behind,
            // The quorum may have gone so recently that it was not noticed yet.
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
            let first = match self.quorum.is_leader_alone() {
                true => tokio::time::timeout(AGAIN, self.waiters.recv()).await,
                false => Ok(self.waiters.recv().await),
            };
            let mut waiters = match first {
                Ok(Some(first)) => vec![first],
                Ok(None) => return,
                Err(_) => Vec::new(),
            };
            self.gather(&mut waiters, if is_busy { TURNS } else { 0 }).await;
            let answer = tokio::time::timeout(ROUND, self.leader.read_index()).await.ok().flatten();
            self.quorum.set_leader_alone(answer == Some(ReadAnswer::NoQuorum));
            let index = match answer {
                Some(ReadAnswer::Confirmed(index)) => Some(index),
                _ => None,
            };
            while admits_late && let Ok(waiter) = self.waiters.try_recv() {
                waiters.push(waiter);
            }
            is_busy = waiters.len() > 1;
            self.meter.round(index.is_some(), waiters.len());
            for waiter in waiters {
                // It fails if the reader has stopped waiting.
                let _ = waiter.send(index);
            }
        }
    }

    /// Adds the reads that wait. Up to `turns` times, requests that have arrived and are not read yet go first and join too:
    /// a round costs the cluster much more than a read.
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
