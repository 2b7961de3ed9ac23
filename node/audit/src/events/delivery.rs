//! Delivers events to one sink, one at a time in log order. Each is retried until it is accepted or expires.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use trow_api_admin::audit::filter::Filter;
use trow_api_admin::audit::record::{AuditRecord, kind};
use trow_api_admin::clock;
use trow_raft_types::{ClusterId, NodeId};

use super::metrics::SinkMetrics;
use super::sink::{DeliveryError, EventSink};
use crate::peers::{AuditClient, AuditPeerError, QueryScope};
use crate::{Audit, ChangePage};

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(5 * 60);
/// The upper limit on a sink's `Retry-After`.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// The age in milliseconds at which a failing event is dropped. An event's age is the same for every leader.
const EVENT_AGE_MAX: u64 = 24 * 3600 * 1000;
/// The minimum interval between reads of the audit log, regardless of the rate of new entries.
const READ_INTERVAL: Duration = Duration::from_millis(50);

/// A sink's delivery progress, as log indexes.
pub(super) struct Position {
    /// The index up to which no events remain to be sent.
    pub passed: AtomicU64,
    /// The last entry that produced an event or a gap for this sink.
    pub last_event: AtomicU64,
}

impl Position {
    pub(super) fn at(index: u64) -> Position {
        Position { passed: index.into(), last_event: 0.into() }
    }
}

pub(super) struct Delivery<'a> {
    pub receiver: &'a EventSink,
    pub position: &'a Position,
    pub trails: &'a AuditClient,
    pub audit: &'a Audit,
    pub meter: SinkMetrics,
    /// How long to wait for a member that may be the only one with the missing changes.
    pub member_timeout: Duration,
}

/// Delivery state carried from one page to the next.
#[derive(Default)]
struct Progress {
    /// The start of the wait for missing changes that an unreachable member may have.
    missing_since: Option<Instant>,
    /// The entries whose events were dropped since the last delivery: the index before them, and the last index.
    dropped: Option<(u64, u64)>,
}

impl Delivery<'_> {
    /// Delivers events until `applied` is closed.
    pub(super) async fn run(self, mut applied: watch::Receiver<u64>) {
        let mut progress = Progress::default();
        loop {
            let passed = self.position.passed.load(Relaxed);
            if *applied.borrow() <= passed {
                sleep(READ_INTERVAL).await;
            }
            if applied.wait_for(|applied| *applied > passed).await.is_err() {
                return;
            }
            // An unreadable metadata store terminates the process elsewhere.
            if let Ok(roster) = (self.trails.scope)() {
                self.send_page(&roster, passed, &mut progress).await;
            }
            if self.position.passed.load(Relaxed) == passed {
                sleep(BACKOFF_MIN).await;
            }
        }
    }

    async fn send_page(&self, roster: &QueryScope, after: u64, progress: &mut Progress) {
        // Log indexes, and therefore positions, continue in a recovered cluster.
        let replaced = roster.replaced.iter().find(|(_, last)| after < *last).copied();
        let (cluster, last) = replaced.unwrap_or((roster.cluster, u64::MAX));
        let nodes: Vec<NodeId> = roster.members.iter().map(|(node, _)| *node).collect();
        let filter = Filter { types: self.receiver.settings.types.clone(), ..Filter::default() };
        let found = self.trails.changes(&nodes, cluster, after, &filter).await;
        let (through, why) = match found.page {
            ChangePage::Lines { lines, through } => {
                progress.missing_since = None;
                for text in &lines {
                    let Some(line) = AuditRecord::parse(text.as_bytes()) else { continue };
                    let index = line.data.log_id.unwrap_or(after);
                    if index <= last && filter.matches(&line) && self.matches_repos(&line) {
                        // Stop before this entry, because it may have more events.
                        self.position.passed.fetch_max(index.saturating_sub(1), Relaxed);
                        self.send(roster, text, &line, progress).await;
                    }
                }
                return self.position.passed.store(through.min(last), Relaxed);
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
            self.meter.waiting.set((clock::now() / 1000).saturating_sub(waited.as_secs()) as i64);
            return;
        }
        self.meter.waiting.set(0);
        let why = if begins_cluster { "a recovery started a new cluster at this point" } else { &why };
        let why = format!("no node has audit records for these entries ({why})");
        self.report_gap(roster, cluster, (after, through), &why);
        if filter.matches_type(kind::GAP) {
            let gap = AuditRecord::gap_in_log(cluster, (after, through), clock::now(), &why);
            self.send(roster, &gap.to_json(), &gap, progress).await;
        }
        self.position.last_event.store(through, Relaxed);
        self.position.passed.store(through, Relaxed);
    }

    fn matches_repos(&self, line: &AuditRecord<'_>) -> bool {
        line.data.repository.is_empty()
            || self.receiver.settings.repos.iter().any(|repos| repos.matches(line))
    }

    /// Sends an event, retrying until it is accepted or dropped.
    async fn send(&self, roster: &QueryScope, text: &str, line: &AuditRecord<'_>, progress: &mut Progress) {
        let (receiver, time, index) =
            (self.receiver.name(), line.millis(), line.data.log_id.unwrap_or_default());
        self.meter.waiting.set((time / 1000) as i64);
        for failures in 0.. {
            let Err(DeliveryError { why, retry_after }) = self.attempt(roster.cluster, text, progress).await
            else {
                self.meter.sent.inc();
                if failures > 0 {
                    tracing::info!(receiver, failures, "event delivery resumed");
                }
                break;
            };
            self.meter.failures.inc();
            if clock::now().saturating_sub(time) >= EVENT_AGE_MAX {
                let before = index.saturating_sub(1);
                progress.dropped = Some((progress.dropped.map_or(before, |(after, _)| after), index));
                let why = format!("event {} was dropped after 24 h of retries ({why})", line.id);
                self.report_gap(roster, roster.cluster, (before, index), &why);
                break;
            }
            let (pause, at) = (backoff(failures, retry_after), &self.receiver.settings.url);
            tracing::warn!(receiver, ?at, event = %line.id, cause = why, again_s = pause.as_secs(), "event delivery failed, will retry");
            sleep(pause).await;
        }
        self.meter.waiting.set(0);
        self.position.last_event.store(index, Relaxed);
    }

    /// Makes one delivery attempt. A sink that subscribes to gaps is first notified of dropped events.
    async fn attempt(
        &self,
        cluster: ClusterId,
        text: &str,
        progress: &mut Progress,
    ) -> Result<(), DeliveryError> {
        let wants_gaps = self.receiver.settings.types.iter().any(|wanted| wanted == kind::GAP);
        if let Some(entries) = progress.dropped.filter(|_| wants_gaps) {
            let gap = AuditRecord::gap_in_log(
                cluster,
                entries,
                clock::now(),
                "events were dropped after 24 h of retries",
            );
            self.receiver.post(&gap.to_json()).await?;
        }
        progress.dropped = None;
        self.receiver.post(text).await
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

/// Returns the delay after a failed attempt, given the number of earlier `failures`.
pub(super) fn backoff(failures: u32, retry_after: Option<Duration>) -> Duration {
    let doubled = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(failures)).min(BACKOFF_MAX);
    doubled.max(retry_after.unwrap_or_default().min(RETRY_AFTER_MAX))
}
