//! Event delivery: the leader sends the audit log's change records to event sinks.
//!
//! Each sink has its own task, so that a failing sink does not block the others. Delivery positions are
//! committed periodically, and the next leader resumes from them.
//!
//! - **Invariant:** a position passes an event only after the sink has accepted it, a gap records its loss, or
//!   it is stored among the events that are set aside.

mod delivery;
pub mod filter;
mod metrics;
mod position;
mod queue;
pub mod sink;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use prometheus_client::registry::Registry;
use tokio::time::{Instant, sleep};
use trow_raft_consensus::Metadata;
use trow_raft_types::command::{ACCESS_LEVEL, HISTORY_LEVEL, SYSTEM};
use trow_raft_types::limits::{EVENT_SINKS_MAX, STEP};
use trow_raft_types::{Command, Outcome};

use crate::Audit;
use crate::peers::AuditClient;
use delivery::Delivery;
use metrics::Metrics;
use position::{Events, Position};
use sink::{EventSink, EventSinkSettings};

/// The interval at which positions are committed.
const COMMIT_INTERVAL: Duration = Duration::from_secs(10);
/// The number of entries without events after which a position is committed anyway. Each commit is itself
/// such an entry.
const IDLE_ENTRIES: u64 = 1000;
/// How long a leader keeps the positions of sinks that it has no configuration for. Configuration changes
/// reach the nodes one at a time.
const KEEP_UNKNOWN: Duration = Duration::from_secs(3600);
/// The delay before a new leader retries initialization.
const RETRY: Duration = Duration::from_millis(500);

/// A node's event dispatcher.
pub struct EventDispatcher {
    receivers: Vec<EventSink>,
    metadata: Metadata,
    audit: Arc<Audit>,
    trails: AuditClient,
    meter: Metrics,
}

impl EventDispatcher {
    /// Creates the dispatcher and reads the sinks' secrets.
    pub fn new(
        receivers: &[EventSinkSettings],
        metadata: Metadata,
        audit: Arc<Audit>,
        trails: AuditClient,
    ) -> EventDispatcher {
        let receivers = receivers.iter().cloned().map(EventSink::new).collect();
        EventDispatcher { receivers, metadata, audit, trails, meter: Metrics::default() }
    }

    /// Registers the metrics in `registry`, which must not have a prefix.
    pub fn register(&self, registry: &mut Registry) {
        self.meter.register(registry);
    }

    /// Returns the name of each sink that this node, as the leader, could not reach at the last attempt, with the cause.
    pub fn unreachable_sinks(&self) -> Vec<(String, String)> {
        let failure = |sink: &EventSink| Some((sink.name().to_owned(), sink.unreachable.lock().clone()?));
        self.receivers.iter().filter_map(failure).collect()
    }

    /// Delivers events whenever this node is the leader. Never returns.
    pub async fn run(self: Arc<Self>) {
        self.clear_gauges();
        let lead = || async {
            let _clear = scopeguard::guard((), |()| self.clear_gauges());
            self.lead().await;
        };
        self.metadata.while_leader(lead).await;
    }

    /// Resets the gauges and the failures to their values on a node that is not the leader.
    fn clear_gauges(&self) {
        for receiver in &self.receivers {
            let meter = self.meter.for_sink(receiver.name());
            receiver.unreachable.lock().take();
            meter.waiting.set(0);
            meter.set_aside.set(0);
        }
    }

    async fn lead(&self) {
        let mut applied = self.metadata.applied();
        let committed = loop {
            if let Some(committed) = self.init_positions().await {
                break committed;
            }
            let _ = tokio::time::timeout(RETRY, applied.changed()).await;
        };
        let at = |receiver: &EventSink| {
            Position::new(
                committed.get(receiver.name()).copied().unwrap_or_default(),
                self.stored_aside(receiver),
            )
        };
        let can_set_aside = &|| self.metadata.check_level(HISTORY_LEVEL).is_ok();
        let positions: Vec<Position> = self.receivers.iter().map(at).collect();
        let deliveries = self.receivers.iter().zip(&positions).map(|(receiver, position)| {
            let (trails, audit, meter) = (&self.trails, &*self.audit, self.meter.for_sink(receiver.name()));
            Delivery {
                receiver,
                position,
                trails,
                audit,
                meter,
                member_timeout: self.metadata.repair_grace(),
                can_set_aside,
            }
            .run(applied.clone())
        });
        tokio::join!(join_all(deliveries), self.commit_periodically(committed.clone(), &positions));
    }

    /// Returns the committed positions, starting new sinks at the current index. Returns `None` if they cannot be
    /// read or committed now.
    async fn init_positions(&self) -> Option<BTreeMap<String, u64>> {
        self.metadata.check_level(ACCESS_LEVEL).ok()?;
        let view = self.metadata.read(COMMIT_INTERVAL).await.ok()?;
        let (known, now) = (BTreeMap::from_iter(view.delivered().ok()?), view.applied().ok()?);
        let mut all = BTreeMap::new();
        for name in self.receivers.iter().map(EventSink::name) {
            all.insert(name.to_owned(), known.get(name).copied().unwrap_or(now));
        }
        let unknown: Vec<_> = known.clone().into_iter().filter(|(name, _)| !all.contains_key(name)).collect();
        all.extend(unknown.into_iter().take(EVENT_SINKS_MAX.saturating_sub(self.receivers.len())));
        if all != known && !self.commit_positions(&all).await {
            sleep(RETRY).await;
            return None;
        }
        Some(all)
    }

    async fn commit_periodically(&self, mut committed: BTreeMap<String, u64>, positions: &[Position]) {
        let began = Instant::now();
        loop {
            sleep(COMMIT_INTERVAL).await;
            let mut next = if began.elapsed() < KEEP_UNKNOWN { committed.clone() } else { BTreeMap::new() };
            let mut is_due = false;
            for (receiver, position) in self.receivers.iter().zip(positions) {
                let before = committed.get(receiver.name()).copied().unwrap_or_default();
                let passed = position.passed.load(Relaxed);
                let passed =
                    if self.commit_aside(receiver, position.aside()).await { passed } else { before };
                let has_sent = position.last_event.load(Relaxed).min(passed) > before;
                is_due |= has_sent || passed.saturating_sub(before) >= IDLE_ENTRIES;
                next.insert(receiver.name().to_owned(), passed);
            }
            if (is_due || next.len() != committed.len()) && self.commit_positions(&next).await {
                tracing::debug!(last = next.values().max(), "committed event delivery positions");
                committed = next;
            }
        }
    }

    fn stored_aside(&self, receiver: &EventSink) -> Events {
        // An unreadable metadata store terminates the process elsewhere.
        self.metadata.local().events_aside(receiver.name()).unwrap_or_default().into_iter().collect()
    }

    /// Commits the changes to the events that are set aside. Returns whether all of `events` are stored.
    async fn commit_aside(&self, receiver: &EventSink, events: Events) -> bool {
        let stored = self.stored_aside(receiver);
        let mut remove: Vec<String> = stored.keys().filter(|id| !events.contains_key(*id)).cloned().collect();
        let mut new = events.into_iter().filter(|(id, _)| !stored.contains_key(id));
        loop {
            let add: Vec<_> = new.by_ref().take(STEP).collect();
            if add.is_empty() && remove.is_empty() {
                return true;
            }
            let (sink, remove) = (receiver.name().to_owned(), std::mem::take(&mut remove));
            if !self.commit(Command::SetEventsAside { sink, add, remove }).await {
                return false;
            }
        }
    }

    /// Commits `positions`. A failure can only cause duplicate deliveries.
    async fn commit_positions(&self, positions: &BTreeMap<String, u64>) -> bool {
        self.commit(Command::SetDelivered { receivers: positions.clone().into_iter().collect() }).await
    }

    async fn commit(&self, command: Command) -> bool {
        self.metadata.propose(SYSTEM, command).await.is_ok_and(|applied| applied.outcome == Outcome::Done)
    }
}
