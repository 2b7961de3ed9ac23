//! This node's report on its files for `trow gc`. JSON fields may only be added.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};
use trow_api_admin::text::with_causes;
use trow_api_admin::types::file_count::FileCount;
use trow_api_admin::types::gc::{DeletedFiles, FilesReport};
use trow_raft_state::StateError;

use super::worklist::Batch;
use super::{Removal, RemovalError};
use crate::store::{Purged, blocking};

/// How long a report waits for this node to apply the log, and then for a scan.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two requested scans, as a multiple of their duration.
const THROTTLE_FACTOR: u32 = 9;

/// The parts of removal that fail independently.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    Removal,
    Unknown,
    Quarantine,
    Scan,
}

/// State that the removal tasks share for reports.
#[derive(Default)]
pub(super) struct Progress {
    errors: Mutex<BTreeMap<Task, String>>,
    is_scanned: AtomicBool,
    /// The earliest time of the next scan. Locked during a scan.
    next_scan: tokio::sync::Mutex<Option<Instant>>,
}

impl Progress {
    fn errors(&self) -> MutexGuard<'_, BTreeMap<Task, String>> {
        self.errors.lock()
    }
}

impl Removal {
    /// Reports on this node's files as of the log index `index`. With `delete`, first deletes the unknown ones.
    pub async fn report(&self, index: u64, delete: bool) -> FilesReport {
        let mut applied = self.state.applied.clone();
        let is_current =
            matches!(timeout(WAIT_TIMEOUT, applied.wait_for(|it| *it >= index)).await, Ok(Ok(_)));
        // On a large store the scan continues in the background, for the next report.
        let removal = self.clone();
        let _ = timeout(WAIT_TIMEOUT, tokio::spawn(async move { removal.scan().await })).await;
        let mut deleted = DeletedFiles::default();
        let failed = if delete { self.delete_now(&mut deleted).await.err() } else { None };
        let removal = self.clone();
        let (pending, (unknown, oldest)) =
            blocking(move || (removal.pending(), removal.store.count_unknown())).await;
        FilesReport {
            complete: is_current && pending.is_ok() && self.progress.is_scanned.load(Ordering::Relaxed),
            pending: pending.unwrap_or_default(),
            unknown,
            unknown_expires_in_ms: oldest.map(|age| self.grace.saturating_sub(age).as_millis() as u64),
            quarantined: self.store.quarantine().count(),
            keeps_collected: self.store.keeps_collected(),
            error: failed
                .map(|err| with_causes(&err))
                .or_else(|| self.progress.errors().values().next().cloned()),
            deleted,
        }
    }

    /// Counts the remaining files of collected and purged blobs. Blocks.
    pub(super) fn pending(&self) -> Result<FileCount, StateError> {
        let (view, mut pending) = (self.state.view()?, FileCount::default());
        let collected = self.state.collected.all(&view).into_iter().map(|blob| blob.digest);
        let collected = collected.filter(|digest| !self.store.cached().contains(digest));
        for digest in collected.chain(Purged::pending(&view, self.state.me)?.iter().map(Purged::digest)) {
            if view.blob(&digest)?.is_none() {
                pending.extend(self.store.size_of(&digest));
            }
        }
        Ok(pending)
    }

    /// Updates the list of unknown files, unless that was just done.
    async fn scan(&self) {
        let mut next = self.progress.next_scan.lock().await;
        let began = Instant::now();
        if !self.is_ready() || next.is_some_and(|next| began < next) {
            return;
        }
        let mut failed = None;
        for bucket in 0..=u8::MAX {
            let search = self.search.clone();
            failed = blocking(move || search.scan(&Batch::Bucket(bucket))).await.err().or(failed);
        }
        self.progress.is_scanned.store(failed.is_none(), Ordering::Relaxed);
        self.record_outcome(Task::Scan, failed.as_ref());
        // A quick scan is cheap enough for every report.
        let took = began.elapsed();
        *next = (took > WAIT_TIMEOUT / 4).then(|| Instant::now() + THROTTLE_FACTOR * took);
    }

    /// Records the outcome of a task's last attempt. Only disk errors are kept, because the status already shows a
    /// lost quorum.
    pub(super) fn record_outcome(&self, task: Task, error: Option<&RemovalError>) {
        let mut errors = self.progress.errors();
        match error {
            Some(error @ RemovalError::Store(_)) => drop(errors.insert(task, with_causes(error))),
            Some(_) => {}
            None => drop(errors.remove(&task)),
        }
        match errors.iter().find(|(task, _)| **task != Task::Scan) {
            Some((_, error)) => self.problems.set(
                "deletion_failed",
                format!("cannot delete blob files ({error})"),
                "check the disk and the permissions of the data directory; the node keeps retrying"
                    .to_owned(),
            ),
            None => self.problems.clear("deletion_failed"),
        }
    }
}
