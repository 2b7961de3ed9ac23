//! The audit trail: who changed what, and who asked for what.
//!
//! Every node writes the changes as it applies the log, and the requests that it answered itself. Both are queued in
//! memory, and written by a task of their own.
//!
//! - **Invariant:** neither apply nor a request waits for the trail, or fails for it.
//! - **Invariant:** what a node could not write, or has dropped, it reports as a gap and never as nothing.

mod change_files;
mod change_lines;
mod change_page;
mod change_queue;
mod files;
mod meter;
pub mod nodes;
pub mod pull_tally;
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
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus_client::registry::Registry;
use tokio::sync::Notify;
use trow_api_admin::clock;
use trow_api_oci::audit::{AuditSink, RequestEvent, RequestKind};
use trow_raft_state::journal::{Batch, Journal};
use trow_raft_types::ClusterId;

use crate::blobs::store::blocking;
use change_files::ChangeFiles;
pub use change_page::{ChangePage, Missing};
use trow_api_admin::audit::line::Line;

use change_queue::ChangeQueue;
use files::Files;
use meter::Meter;
use pull_tally::PullTally;
use request_files::RequestFiles;
use request_queue::RequestQueue;
use stdout::Stdout;

/// How long a line stays in memory at most, if the disk keeps up.
const WRITE_EVERY: Duration = Duration::from_millis(250);

/// `[audit]`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct AuditSettings {
    /// Whether pulls are recorded.
    pub pulls: bool,
    /// Whether addresses of clients are.
    pub addresses: bool,
    /// How long lines are kept.
    pub keep: Duration,
    /// The most bytes on this node, half for changes and half for requests.
    pub max_size: u64,
    /// Whether every line goes to standard output too.
    pub stdout: bool,
}

/// This node's trail.
pub struct Audit {
    settings: AuditSettings,
    /// The cluster that the node belongs to; 0 before it has one.
    cluster: AtomicU64,
    change_queue: Mutex<ChangeQueue>,
    request_queue: RequestQueue,
    /// A queue is emptied only under the lock of its files, which keeps the lines in order.
    changes: Mutex<ChangeFiles>,
    requests: Mutex<RequestFiles>,
    /// Wakes the writer early when much is queued.
    filling: Notify,
    meter: Meter,
    pull_tally: PullTally,
}

impl Audit {
    /// Opens the trail of the node `name` in `dir`. Blocks.
    ///
    /// # Errors
    /// The files that are there cannot be read.
    pub fn open(dir: &Path, name: &str, settings: AuditSettings) -> io::Result<Arc<Audit>> {
        let meter = Meter::default();
        let stdout = settings.stdout.then(|| Stdout::start(name)).transpose()?;
        let files = |kind| Files::open(dir.join(kind), settings, meter.of(kind), stdout.clone());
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
            pull_tally: PullTally::new(),
        }))
    }

    /// Notes that the node has run before, be it as a version without a trail.
    pub fn has_run_before(&self) {
        lock(&self.requests).has_run_before();
    }

    /// Writes what is queued, and drops old files. Never returns.
    pub async fn write(self: Arc<Self>) {
        loop {
            let _ = tokio::time::timeout(WRITE_EVERY, self.filling.notified()).await;
            let audit = self.clone();
            blocking(move || audit.tend(clock::now())).await;
        }
    }

    /// Makes all lines durable when the node has stopped.
    pub async fn close(self: Arc<Self>) {
        blocking(move || {
            self.sync();
            self.request_queue.end_repeats(self.cluster(), u64::MAX);
            self.written_requests().close();
        })
        .await;
    }

    /// Adds a gap that only this node knows of.
    pub fn note(&self, gap: &Line<'_>) {
        self.request_queue.push(gap);
    }

    /// Adds the metrics to `registry`, which has no prefix of its own.
    pub fn register(&self, registry: &mut Registry) {
        self.meter.register(registry);
    }

    fn tend(&self, now: u64) {
        self.written_changes().drop_old(now);
        self.request_queue.end_repeats(self.cluster(), now);
        self.written_requests().tend(now);
    }

    /// The files of changes, with all that was queued.
    fn written_changes(&self) -> MutexGuard<'_, ChangeFiles> {
        let mut files = lock(&self.changes);
        let queued = lock(&self.change_queue).take();
        queued.into_iter().for_each(|queued| files.write(queued));
        files.write_gap();
        files
    }

    /// The files of requests, with all that was queued.
    fn written_requests(&self) -> MutexGuard<'_, RequestFiles> {
        let mut files = lock(&self.requests);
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
        if lock(&self.change_queue).push(batch) {
            self.filling.notify_one();
        }
    }

    fn sync(&self) {
        self.written_changes().sync();
    }
}

impl AuditSink for Audit {
    fn record(&self, event: &RequestEvent<'_>) {
        self.pull_tally.note(event);
        if event.kind == RequestKind::Pulled && !self.settings.pulls {
            return;
        }
        let event = RequestEvent { client_ip: event.client_ip.filter(|_| self.settings.addresses), ..*event };
        if self.request_queue.record(self.cluster(), &event, clock::now()) {
            self.filling.notify_one();
        }
    }
}

/// A panic ends the process, so nobody goes on with half a change.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
