//! The audit log: records of metadata changes and of client requests.
//!
//! Every node records changes as it applies the Raft log, and records the requests that it served itself.
//! Both are queued in memory and written by a background task.
//!
//! - **Invariant:** the audit log never blocks or fails a request or the application of an entry.
//! - **Invariant:** records that a node failed to write or has deleted are always reported as a gap.

mod change_files;
mod change_page;
mod change_queue;
mod change_records;
pub mod events;
mod files;
mod metrics;
pub mod peers;
pub mod pull_counter;
pub mod query;
mod queued_pull;
mod repeats;
mod request_files;
mod request_queue;
mod stdout;
#[cfg(test)]
pub(crate) mod tests;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::registry::Registry;
use tokio::sync::Notify;
use trow_api_oci::audit::{AuditSink, RequestEvent, RequestKind};
use trow_raft_consensus::blocking;
use trow_raft_state::journal::{Batch, Journal};
use trow_raft_types::ClusterId;
use trow_raft_types::clock;

use change_files::ChangeFiles;
pub use change_page::{ChangePage, MissingEntries};
use trow_api_admin::audit::record::AuditRecord;

use change_queue::ChangeQueue;
use files::Segments;
use metrics::Metrics;
use pull_counter::PullCounter;
use request_files::RequestFiles;
use request_queue::RequestQueue;
use stdout::Stdout;

/// The maximum time that a record stays in memory, provided that the disk keeps up.
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);

/// The `[audit]` configuration section.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct AuditSettings {
    /// Whether pulls are recorded.
    pub pulls: bool,
    /// Whether client IP addresses are recorded.
    pub addresses: bool,
    /// The retention period for records.
    pub keep: Duration,
    /// The size limit on this node in bytes, split evenly between changes and requests.
    pub max_size: u64,
    /// Whether records are also written to standard output.
    pub stdout: bool,
}

/// This node's audit log.
pub struct Audit {
    settings: AuditSettings,
    /// The ID of the node's cluster, or 0 before it has joined one.
    cluster: AtomicU64,
    change_queue: Mutex<ChangeQueue>,
    request_queue: RequestQueue,
    /// Each queue is drained only while its files are locked, which keeps records in order.
    changes: Mutex<ChangeFiles>,
    requests: Mutex<RequestFiles>,
    /// Wakes the writer early when a queue is filling up.
    filling: Notify,
    meter: Metrics,
    pull_tally: PullCounter,
}

impl Audit {
    /// Opens the audit log of the node `name` in `dir`. Performs blocking I/O.
    ///
    /// # Errors
    /// Fails if the existing files cannot be read.
    pub fn open(dir: &Path, name: &str, settings: AuditSettings) -> io::Result<Arc<Audit>> {
        let meter = Metrics::default();
        let stdout = settings.stdout.then(|| Stdout::start(name)).transpose()?;
        let files = |kind| Segments::open(dir.join(kind), settings, meter.for_kind(kind), stdout.clone());
        let (changes, requests) =
            (ChangeFiles::open(files("changes")?)?, RequestFiles::open(files("requests")?));
        Ok(Arc::new(Audit {
            settings,
            cluster: AtomicU64::new(0),
            change_queue: Mutex::default(),
            request_queue: RequestQueue::new(name),
            changes: Mutex::new(changes),
            requests: Mutex::new(requests),
            filling: Notify::new(),
            meter,
            pull_tally: PullCounter::new(),
        }))
    }

    /// Records that the node has run before, possibly as a version without an audit log.
    pub fn mark_restarted(&self) {
        self.requests.lock().mark_restarted();
    }

    /// Writes queued records and deletes old files. Never returns.
    pub async fn write(self: Arc<Self>) {
        loop {
            let _ = tokio::time::timeout(FLUSH_INTERVAL, self.filling.notified()).await;
            let audit = self.clone();
            blocking(move || audit.flush_and_prune(clock::now())).await;
        }
    }

    /// Makes all records durable. Called after the node has stopped.
    pub async fn close(self: Arc<Self>) {
        blocking(move || {
            self.sync();
            self.request_queue.flush_repeats(self.cluster(), u64::MAX);
            self.flush_requests().close();
        })
        .await;
    }

    /// Records a gap that is local to this node.
    pub fn record_gap(&self, gap: &AuditRecord<'_>) {
        self.request_queue.push(gap);
    }

    /// Registers the metrics in `registry`, which must not have a prefix.
    pub fn register(&self, registry: &mut Registry) {
        self.meter.register(registry);
    }

    fn flush_and_prune(&self, now: u64) {
        self.flush_changes().prune(now);
        self.request_queue.flush_repeats(self.cluster(), now);
        self.flush_requests().sync_and_prune(now);
    }

    /// Writes all queued changes and returns the locked files.
    fn flush_changes(&self) -> MutexGuard<'_, ChangeFiles> {
        let mut files = self.changes.lock();
        let queued = self.change_queue.lock().take();
        queued.into_iter().for_each(|queued| files.write(queued));
        files.write_gap();
        files
    }

    /// Writes all queued requests and returns the locked files.
    fn flush_requests(&self) -> MutexGuard<'_, RequestFiles> {
        let mut files = self.requests.lock();
        let queue = &self.request_queue;
        queue.take(|lines, dropped| files.write(lines, dropped, self.cluster(), queue.node()));
        files
    }

    fn cluster(&self) -> ClusterId {
        ClusterId(self.cluster.load(Ordering::Relaxed))
    }
}

impl Journal for Audit {
    fn applied(&self, batch: Batch) {
        self.cluster.store(batch.cluster.0, Ordering::Relaxed);
        if self.change_queue.lock().push(batch) {
            self.filling.notify_one();
        }
    }

    fn sync(&self) {
        self.flush_changes().sync();
    }
}

impl AuditSink for Audit {
    fn record(&self, event: &RequestEvent<'_>) {
        self.pull_tally.record(event);
        if event.kind == RequestKind::Pulled && !self.settings.pulls {
            return;
        }
        let event = RequestEvent { client_ip: event.client_ip.filter(|_| self.settings.addresses), ..*event };
        if self.request_queue.record(self.cluster(), &event, clock::now()) {
            self.filling.notify_one();
        }
    }
}
