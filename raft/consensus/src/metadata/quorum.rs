//! Tracks the leader and the quorum from this node's point of view.
//!
//! openraft does not provide this: a follower keeps reporting a leader that has died or lost its quorum.
//! Here, a leader counts as active only while it contacts this node and does not fail reads with "no quorum".
//!
//! The duration of a quorum loss is measured with the monotonic clock. It restarts after a process pause,
//! because the node cannot know what happened in the meantime.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use parking_lot::Mutex;
use tokio::sync::watch;
use trow_raft_disk::fatal;
use trow_raft_types::NodeId;

use super::metrics::Meter;
use crate::Raft;

/// This node's view of the leader and the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The leader, if one is known to be active.
    pub leader: Option<NodeId>,
    /// The current term.
    pub term: u64,
    /// Whether there appears to be a quorum: this node is the leader with a fresh lease, or has heard from the
    /// leader within twice the lease.
    pub quorum: bool,
    /// When `quorum` last changed, by this node's clock.
    pub since: SystemTime,
}

pub(super) struct QuorumWatch {
    now: watch::Sender<Leadership>,
    /// The number of process pauses detected.
    pauses: watch::Sender<u64>,
    times: Mutex<Times>,
    /// A leader counts as inactive after this long without contact.
    limit: Duration,
}

struct Times {
    /// When the leader last contacted this node.
    leader_contact: Option<Instant>,
    /// When the leader began to fail reads with "no quorum".
    leader_isolated: Option<Instant>,
    /// When the quorum was last gained or lost.
    changed: Instant,
    /// When [`QuorumWatch::tick`] last ran.
    ticked: Instant,
}

impl QuorumWatch {
    /// Creates the watch. `limit` is twice the lease, because heartbeats delayed by load are more common than
    /// leader failures.
    pub(super) fn new(limit: Duration) -> QuorumWatch {
        let none = Leadership { leader: None, term: 0, quorum: false, since: SystemTime::now() };
        let now = Instant::now();
        let times =
            Mutex::new(Times { leader_contact: None, leader_isolated: None, changed: now, ticked: now });
        QuorumWatch { now: watch::Sender::new(none), pauses: watch::Sender::new(0), times, limit }
    }

    pub(super) fn now(&self) -> Leadership {
        *self.now.borrow()
    }

    pub(super) fn watch(&self) -> watch::Receiver<Leadership> {
        self.now.subscribe()
    }

    /// Returns a receiver that is notified when this process resumes after a pause.
    pub(super) fn pauses(&self) -> watch::Receiver<u64> {
        self.pauses.subscribe()
    }

    /// Records contact from the current leader.
    pub(super) fn record_leader_contact(&self) {
        self.times.lock().leader_contact = Some(Instant::now());
    }

    /// Records whether the leader failed the last read with "no quorum".
    pub(super) fn set_leader_isolated(&self, alone: bool) {
        let mut times = self.times.lock();
        times.leader_isolated = alone.then(|| times.leader_isolated.unwrap_or_else(Instant::now));
    }

    /// Returns whether the leader failed the last read with "no quorum".
    pub(super) fn is_leader_isolated(&self) -> bool {
        self.times.lock().leader_isolated.is_some()
    }

    /// Returns whether the current leader is active. A busy leader occasionally fails to confirm a read, so
    /// only a sustained loss of its quorum counts.
    fn is_leader_active(&self) -> bool {
        let times = self.times.lock();
        times.leader_contact.is_some_and(|spoke| spoke.elapsed() < self.limit)
            && times.leader_isolated.is_none_or(|since| since.elapsed() < self.limit)
    }

    /// Returns whether this process has resumed from a pause that [`QuorumWatch::tick`] has not handled yet.
    pub(super) fn was_just_paused(&self) -> bool {
        self.times.lock().ticked.elapsed() >= self.limit
    }

    /// Detects process pauses. Runs every half heartbeat, so a long gap between runs indicates a pause.
    fn tick(&self) {
        let mut times = self.times.lock();
        let now = Instant::now();
        if now - std::mem::replace(&mut times.ticked, now) >= self.limit {
            times.changed = now;
            self.pauses.send_modify(|count| *count += 1);
        }
    }

    /// Waits until there is a quorum.
    pub(super) async fn wait_for_quorum(&self) {
        // The sender lives as long as `self`.
        let _ = self.watch().wait_for(|now| now.quorum).await;
    }

    /// Waits until the quorum is restored after being lost for longer than an election takes.
    pub(super) async fn wait_for_restored_quorum(&self) {
        self.wait_for_quorum_loss(self.limit).await;
        self.wait_for_quorum().await;
    }

    /// Waits until there has been no quorum for `patience`.
    pub(super) async fn wait_for_quorum_loss(&self, patience: Duration) {
        let mut now = self.watch();
        loop {
            // The sender lives as long as `self`.
            let _ = now.wait_for(|now| !now.quorum).await;
            let left = patience.saturating_sub(self.times.lock().changed.elapsed());
            let found = tokio::time::timeout(left, now.wait_for(|now| now.quorum)).await;
            if found.is_err() && self.times.lock().changed.elapsed() >= patience {
                return;
            }
        }
    }

    fn set(&self, leader: Option<NodeId>, term: u64) {
        let quorum = leader.is_some();
        self.now.send_if_modified(|now| {
            let since = if now.quorum == quorum { now.since } else { SystemTime::now() };
            if now.quorum != quorum {
                self.times.lock().changed = Instant::now();
            }
            let new = Leadership { leader, term, quorum, since };
            let old = std::mem::replace(now, new);
            match (old.quorum, leader) {
                (true, None) => {
                    tracing::warn!(term, "no leader, reads may be stale and writes are blocked");
                }
                (_, Some(leader)) if old.leader != Some(leader) => {
                    tracing::info!(%leader, term, "quorum established");
                }
                _ => {}
            }
            old != new
        });
    }
}

/// Keeps `quorum` up to date for node `me`. Terminates the process if Raft stops unexpectedly.
pub(super) async fn run(quorum: Arc<QuorumWatch>, me: NodeId, raft: Raft, heartbeat: Duration, meter: Meter) {
    let mut metrics = raft.metrics();
    let mut tick = tokio::time::interval(heartbeat / 2);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut last_term = 0;
    loop {
        quorum.tick();
        let (leader, term) = {
            let metrics = metrics.borrow_watched();
            match &metrics.running_state {
                Ok(()) => {}
                // The node is shutting down.
                Err(Fatal::Stopped) => return,
                Err(error) => fatal("consensus", error),
            }
            let only_voter = metrics.membership_config.membership().voter_ids().eq([me.0]);
            let in_office = match metrics.current_leader {
                Some(leader) if leader == me.0 => {
                    only_voter || metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < quorum.limit)
                }
                Some(_) => quorum.is_leader_active(),
                None => false,
            };
            (metrics.current_leader.filter(|_| in_office).map(NodeId), metrics.current_term)
        };
        if leader.is_some() && term != last_term {
            last_term = term;
            meter.record_election();
        }
        quorum.set(leader, term);
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() { return },
            _ = tick.tick() => {}
        }
    }
}
