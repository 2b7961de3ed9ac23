//! Events: the leader sends the changes of the audit trail to receivers.
//!
//! Each receiver has a task of its own, so that one that fails holds up no other. How far each got is agreed now and then,
//! and the next leader goes on from there.
//!
//! - **Invariant:** a position is past an event only when the receiver has taken it, or a gap says that it has not.

mod delivery;
mod meter;
pub mod receiver;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use prometheus_client::registry::Registry;
use tokio::time::{Instant, sleep};
use trow_raft_consensus::{Leadership, Metadata};
use trow_raft_types::command::{ACCESS_LEVEL, SYSTEM};
use trow_raft_types::limits::EVENT_SINKS_MAX;
use trow_raft_types::{Command, Outcome};

use crate::audit::Audit;
use crate::audit::nodes::Trails;
use delivery::{Delivery, Position};
use meter::Meter;
use receiver::{Receiver, ReceiverSettings};

/// How often positions are agreed.
const AGREE_EVERY: Duration = Duration::from_secs(10);
/// A position that only passed entries without events is agreed after so many. Each agreement is such an entry itself.
const IDLE_ENTRIES: u64 = 1000;
/// How long a leader keeps the positions of receivers that it has no settings for: they reach the nodes one by one.
const KEEP_UNKNOWN: Duration = Duration::from_secs(3600);
/// How long a new leader waits before it tries again to begin.
const RETRY: Duration = Duration::from_millis(500);

/// The sender of events on one node.
pub struct Events {
    receivers: Vec<Receiver>,
    metadata: Metadata,
    audit: Arc<Audit>,
    trails: Trails,
    meter: Meter,
}

impl Events {
    /// Reads the secrets of the receivers.
    pub fn new(
        receivers: &[ReceiverSettings],
        metadata: Metadata,
        audit: Arc<Audit>,
        trails: Trails,
    ) -> Events {
        let receivers = receivers.iter().cloned().map(Receiver::new).collect();
        Events { receivers, metadata, audit, trails, meter: Meter::default() }
    }

    /// Adds the metrics to `registry`, which has no prefix of its own.
    pub fn register(&self, registry: &mut Registry) {
        self.meter.register(registry);
    }

    /// Sends events whenever this node leads. Never returns.
    pub async fn run(self) {
        let mut leadership = self.metadata.leadership_watch();
        let leads = |now: &Leadership| now.leader == Some(self.metadata.id());
        loop {
            for receiver in &self.receivers {
                self.meter.of(receiver.name()).waiting.set(0);
            }
            let Ok(term) = leadership.wait_for(leads).await.map(|now| now.term) else { return };
            let deposed = async { drop(leadership.wait_for(|now| !leads(now) || now.term != term).await) };
            tokio::select! {
                () = deposed => {}
                () = self.lead() => {}
            }
        }
    }

    async fn lead(&self) {
        let mut applied = self.metadata.applied();
        let agreed = loop {
            if let Some(agreed) = self.begin().await {
                break agreed;
            }
            let _ = tokio::time::timeout(RETRY, applied.changed()).await;
        };
        let at = |receiver: &Receiver| Position::at(agreed.get(receiver.name()).copied().unwrap_or_default());
        let positions: Vec<Position> = self.receivers.iter().map(at).collect();
        let deliveries = self.receivers.iter().zip(&positions).map(|(receiver, position)| {
            let (trails, audit, meter) = (&self.trails, &*self.audit, self.meter.of(receiver.name()));
            Delivery { receiver, position, trails, audit, meter, patience: self.metadata.repair_grace() }
                .run(applied.clone())
        });
        tokio::join!(join_all(deliveries), self.keep_agreeing(agreed.clone(), &positions));
    }

    /// The agreed positions, after new receivers were given the present one. None if they cannot be agreed now.
    async fn begin(&self) -> Option<BTreeMap<String, u64>> {
        self.metadata.check_level(ACCESS_LEVEL).ok()?;
        let view = self.metadata.read(AGREE_EVERY).await.ok()?;
        let (known, now) = (BTreeMap::from_iter(view.delivered().ok()?), view.applied().ok()?);
        let mut all = BTreeMap::new();
        for name in self.receivers.iter().map(Receiver::name) {
            all.insert(name.to_owned(), known.get(name).copied().unwrap_or(now));
        }
        let unknown: Vec<_> = known.clone().into_iter().filter(|(name, _)| !all.contains_key(name)).collect();
        all.extend(unknown.into_iter().take(EVENT_SINKS_MAX.saturating_sub(self.receivers.len())));
        if all != known && !self.agree(&all).await {
            sleep(RETRY).await;
            return None;
        }
        Some(all)
    }

    async fn keep_agreeing(&self, mut agreed: BTreeMap<String, u64>, positions: &[Position]) {
        let began = Instant::now();
        loop {
            sleep(AGREE_EVERY).await;
            let mut next = if began.elapsed() < KEEP_UNKNOWN { agreed.clone() } else { BTreeMap::new() };
            let mut is_due = false;
            for (receiver, position) in self.receivers.iter().zip(positions) {
                let before = agreed.get(receiver.name()).copied().unwrap_or_default();
                let passed = position.passed.load(Relaxed);
                let has_sent = position.last_event.load(Relaxed).min(passed) > before;
                is_due |= has_sent || passed.saturating_sub(before) >= IDLE_ENTRIES;
                next.insert(receiver.name().to_owned(), passed);
            }
            if (is_due || next.len() != agreed.len()) && self.agree(&next).await {
                agreed = next;
            }
        }
    }

    /// A failure costs nothing but events that are sent twice.
    async fn agree(&self, positions: &BTreeMap<String, u64>) -> bool {
        let command = Command::SetDelivered { receivers: positions.clone().into_iter().collect() };
        self.metadata.propose(SYSTEM, command).await.is_ok_and(|applied| applied.outcome == Outcome::Done)
    }
}
