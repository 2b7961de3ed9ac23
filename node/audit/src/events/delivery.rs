//! Delivers events to one sink, one at a time. Each is retried until it is accepted or expires.
//!
//! [`Queue`] decides which event is attempted next.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use trow_api_admin::audit::filter::Filter;
use trow_api_admin::audit::record::{AuditRecord, kind};
use trow_raft_types::clock;
use trow_raft_types::{ClusterId, NodeId};

use super::metrics::SinkMetrics;
use super::position::Position;
use super::queue::{BACKOFF_MIN, Event, Queue, Slot};
use super::sink::{DeliveryError, EventSink, Failure};
use crate::peers::{AuditClient, AuditPeerError, QueryScope};
use crate::{Audit, ChangePage};

/// The age in milliseconds at which a failing event is dropped. An event's age is the same for every leader.
const EVENT_AGE_MAX: u64 = 24 * 3600 * 1000;
/// The minimum interval between reads of the audit log, regardless of the rate of new entries.
const READ_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Delivery<'a> {
    pub receiver: &'a EventSink,
    pub position: &'a Position,
    pub trails: &'a AuditClient,
    pub audit: &'a Audit,
    pub meter: SinkMetrics,
    /// How long to wait for a member that may be the only one with the missing changes.
    pub member_timeout: Duration,
    /// Returns whether the cluster can store events that are set aside.
    pub can_set_aside: &'a (dyn Fn() -> bool + Sync),
}

/// The state of a delivery.
#[derive(Default)]
struct Progress {
    queue: Queue,
    /// The log index up to which events have been queued.
    read: u64,
    /// The start of the wait for missing changes that an unreachable member may have.
    missing_since: Option<Instant>,
    /// The entries whose events were dropped since the last delivery: the index before them, and the last index.
    dropped: Option<(u64, u64)>,
}

/// The sink has responded with 410.
struct Gone;

impl Delivery<'_> {
    /// Delivers events until `applied` is closed and none remain, or the sink is gone.
    pub(super) async fn run(self, mut applied: watch::Receiver<u64>) {
        let mut progress = Progress { read: self.position.passed.load(Relaxed), ..Progress::default() };
        progress.queue.aside.extend(self.position.aside().into_values().filter_map(Event::parse));
        progress.queue.aside.sort_by_key(|event| event.entries);
        let mut read_at = Instant::now();
        loop {
            if progress.queue.needs_events() && *applied.borrow() > progress.read && read_at <= Instant::now()
            {
                let before = progress.read;
                // An unreadable metadata store terminates the process elsewhere.
                if let Ok(roster) = (self.trails.scope)() {
                    self.read_page(&roster, &mut progress).await;
                }
                read_at = Instant::now() + if progress.read == before { BACKOFF_MIN } else { Duration::ZERO };
            }
            self.publish(&progress);
            if self.send_due(&mut progress).await.is_err() {
                return tracing::error!(
                    receiver = self.receiver.name(),
                    "event sink returned 410 Gone, delivery stopped"
                );
            }
            self.publish(&progress);

            let (queue, read) = (&progress.queue, progress.read);
            let due = queue.oldest_due().into_iter().chain(queue.aside_due().map(|(_, due)| due)).min();
            let new_entries = async {
                if *applied.borrow() <= read {
                    sleep(READ_INTERVAL).await;
                }
                sleep_until(read_at).await;
                applied.wait_for(|applied| *applied > read).await.is_ok()
            };
            tokio::select! {
                true = new_entries, if queue.needs_events() => {}
                () = wait_until(due), if due.is_some() => {}
                else => return,
            }
        }
    }

    /// Updates the position and the metrics.
    fn publish(&self, Progress { queue, read, missing_since, .. }: &Progress) {
        let oldest = queue.ordered.front();
        // Stop before the oldest event's entry, because that entry may have more events.
        self.position.passed.fetch_max(oldest.map_or(*read, |event| event.entries.0), Relaxed);
        let missing =
            missing_since.map(|since| clock::now().saturating_sub(since.elapsed().as_millis() as u64));
        self.meter.waiting.set((oldest.map(|event| event.time).or(missing).unwrap_or(0) / 1000) as i64);
        self.meter.set_aside.set(queue.aside.len() as i64);
    }

    /// Queues the events of the next page of the audit log.
    async fn read_page(&self, roster: &QueryScope, progress: &mut Progress) {
        let after = progress.read;
        // Log indexes, and therefore positions, continue in a recovered cluster.
        let replaced = roster.replaced.iter().find(|(_, last)| after < *last).copied();
        let (cluster, last) = replaced.unwrap_or((roster.cluster, u64::MAX));
        let nodes: Vec<NodeId> = roster.members.iter().map(|(node, _)| *node).collect();
        let filter = Filter { types: self.receiver.settings.types.clone(), ..Filter::default() };
        let found = self.trails.changes(&nodes, cluster, after, &filter).await;
        let (through, why) = match found.page {
            ChangePage::Lines { lines, through } => {
                let is_wanted = |text: &String| {
                    AuditRecord::parse(text.as_bytes())
                        .is_some_and(|line| filter.matches(&line) && self.matches_image(&line))
                };
                let events = lines.into_iter().filter(is_wanted).filter_map(Event::parse);
                progress.queue.ordered.extend(events.filter(|event| event.entries.1 <= last));
                (progress.read, progress.missing_since) = (through.min(last), None);
                return;
            }
            ChangePage::Missing(gap) => (gap.through.min(last), gap.why),
            ChangePage::End if replaced.is_some() => {
                (last, "these entries were applied by a recovery".to_owned())
            }
            ChangePage::End => return,
        };
        let begins_cluster = roster.replaced.last().is_some_and(|(_, last)| *last == after);
        let may_come = found.has_lagging_member && replaced.is_none()
            || found.failed.iter().any(|(_, why)| *why != AuditPeerError::Unsupported);
        let waited = progress.missing_since.get_or_insert_with(Instant::now).elapsed();
        if may_come && !begins_cluster && waited < self.member_timeout {
            return;
        }
        let why = if begins_cluster { "a recovery started a new cluster at this point" } else { &why };
        let why = format!("no node has audit records for these entries ({why})");
        self.report_gap(roster, cluster, (after, through), &why);
        if filter.matches_type(kind::GAP) {
            let gap = AuditRecord::gap_in_log(cluster, (after, through), clock::now(), &why);
            progress.queue.ordered.extend(Event::parse(gap.to_json()));
        }
        self.position.last_event.fetch_max(through, Relaxed);
        progress.read = through;
    }

    fn matches_image(&self, line: &AuditRecord<'_>) -> bool {
        let settings = &self.receiver.settings;
        line.data.repository.is_empty()
            || (settings.repos.iter().any(|repos| repos.matches(line))
                && ([kind::ADMIN, kind::VULNERABLE, kind::COOLDOWN].contains(&&*line.kind)
                    || settings.images.matches(&line.data)))
    }

    /// Attempts the oldest event, a later one if the oldest is rejected, and one event that is set aside.
    async fn send_due(&self, progress: &mut Progress) -> Result<(), Gone> {
        progress.queue.keeps_order = !(self.can_set_aside)();
        if progress.queue.oldest_due().is_some_and(|due| due <= Instant::now()) {
            self.send(Slot::Ordered(0), progress).await?;
            if let Some(at) = progress.queue.later_event() {
                self.send(Slot::Ordered(at), progress).await?;
            }
        }
        if let Some((at, _)) = progress.queue.aside_due().filter(|(_, due)| *due <= Instant::now()) {
            self.send(Slot::Aside(at), progress).await?;
        }
        Ok(())
    }

    /// Makes one attempt to send an event, and drops the event if it fails and has expired.
    async fn send(&self, slot: Slot, progress: &mut Progress) -> Result<(), Gone> {
        let (receiver, event) = (self.receiver.name(), progress.queue.get(slot));
        let (id, entries) = (event.id.clone(), event.entries);
        let has_expired = clock::now().saturating_sub(event.time) >= EVENT_AGE_MAX;
        match self.attempt(&event.json, &mut progress.dropped).await {
            Ok(()) => {
                self.meter.sent.inc();
                if let Slot::Ordered(count @ 1..) = slot {
                    let first = &progress.queue.get(Slot::Ordered(0)).id;
                    tracing::warn!(receiver, event = %first, count, "rejected events set aside, will retry");
                } else if event.failures > 0 {
                    tracing::info!(receiver, failures = event.failures, "event delivery resumed");
                }
            }
            Err(error) => {
                self.meter.failures.inc();
                if error.kind == Failure::Gone {
                    self.meter.waiting.set((event.time / 1000) as i64);
                    return Err(Gone);
                }
                if !has_expired || matches!(slot, Slot::Ordered(1..)) {
                    if let Some(pause) = progress.queue.record_failure(slot, &error) {
                        let at = &self.receiver.settings.url;
                        tracing::warn!(receiver, ?at, event = %id, cause = error.why, again_s = pause.as_secs(), "event delivery failed, will retry");
                    }
                    return Ok(());
                }
                let (after, through) = progress.dropped.unwrap_or(entries);
                progress.dropped = Some((after.min(entries.0), through.max(entries.1)));
                if let Ok(roster) = (self.trails.scope)() {
                    let why = format!("event {id} was dropped after 24 h of retries ({})", error.why);
                    self.report_gap(&roster, roster.cluster, entries, &why);
                }
            }
        }
        progress.queue.remove(slot);
        if slot != Slot::Ordered(0) {
            self.position.set_aside(&progress.queue.aside);
        }
        self.position.last_event.fetch_max(entries.1, Relaxed);
        Ok(())
    }

    /// Posts an event. A sink that subscribes to gaps is first notified of `dropped` events.
    async fn attempt(&self, json: &str, dropped: &mut Option<(u64, u64)>) -> Result<(), DeliveryError> {
        let wants_gaps = self.receiver.settings.types.iter().any(|wanted| wanted == kind::GAP);
        if let Some(entries) = dropped.filter(|_| wants_gaps)
            && let Ok(roster) = (self.trails.scope)()
        {
            let why = "events were dropped after 24 h of retries";
            match self
                .receiver
                .post(&AuditRecord::gap_in_log(roster.cluster, entries, clock::now(), why).to_json())
                .await
            {
                Ok(()) => *dropped = None,
                // A rejected notification must not block the events.
                Err(error) if error.kind == Failure::Rejected => {}
                Err(error) => return Err(error),
            }
        }
        self.receiver.post(json).await?;
        *dropped = None;
        Ok(())
    }

    /// Reports in the log, the metrics and the audit log that the sink has missed events.
    fn report_gap(&self, roster: &QueryScope, cluster: ClusterId, (after, through): (u64, u64), why: &str) {
        let (receiver, first) = (self.receiver.name(), after.saturating_add(1));
        self.meter.gaps.inc();
        tracing::warn!(receiver, first, last = through, cause = why, "event sink may have missed events");
        let node = roster.members.first().map_or("", |(_, name)| name);
        let mut gap =
            AuditRecord::gap(cluster, node, clock::now(), format!("not delivered to an event sink: {why}"));
        gap.subject = format!("events.{receiver}").into();
        (gap.data.first_log_id, gap.data.log_id) = (Some(first), Some(through));
        self.audit.record_gap(&gap);
    }
}

/// Waits until `due`. A time that has passed does not wait for the timer's next tick.
async fn wait_until(due: Option<Instant>) {
    match due.filter(|due| *due > Instant::now()) {
        Some(due) => sleep_until(due).await,
        None => tokio::task::yield_now().await,
    }
}
