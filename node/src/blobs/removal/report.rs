//! What this node reports to `trow gc` about its files. JSON fields are only ever added.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};
use trow_raft_state::StateError;

use super::worklist::Portion;
use super::{Removal, RemovalError};
use crate::blobs::store::{FileCount, Purged, blocking};
use crate::text::with_causes;

/// How long a report waits for this node to apply the log, and then for a scan.
const WAIT: Duration = Duration::from_secs(2);
/// The pause between two requested scans, as a multiple of their duration.
const RESTS: u32 = 9;

/// The blob files of one node that the cluster does not use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FilesReport {
    /// Files of collected or purged blobs that are not deleted yet.
    pub pending: FileCount,
    /// Files that the metadata does not list.
    pub unknown: FileCount,
    /// How much of the grace is left for the oldest of them.
    pub unknown_expires_in_ms: Option<u64>,
    /// Files in `quarantine/`.
    pub quarantined: FileCount,
    /// False if there may be more files, because the node is behind or has not scanned its disk yet.
    pub complete: bool,
    /// Whether the files of collected blobs count as unknown, because the node has unrecovered metadata of a previous cluster.
    pub keeps_collected: bool,
    /// Why the last attempt to list or delete files failed.
    pub error: Option<String>,
    /// What this request deleted.
    pub deleted: DeletedFiles,
}

/// Files that were deleted at an operator's request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedFiles {
    /// Those that the metadata did not list.
    pub unknown: FileCount,
    /// Those in `quarantine/`.
    pub quarantined: FileCount,
    /// Those of abandoned uploads.
    #[serde(default)]
    pub uploads: FileCount,
}

/// The parts of removal that fail independently.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    Removal,
    Unknown,
    Quarantine,
    Scan,
}

/// What the parts of removal share for reports.
#[derive(Default)]
pub(super) struct Progress {
    errors: Mutex<BTreeMap<Task, String>>,
    is_scanned: AtomicBool,
    /// The earliest time of the next scan. Locked during a scan.
    next_scan: tokio::sync::Mutex<Option<Instant>>,
}

impl Progress {
    fn errors(&self) -> MutexGuard<'_, BTreeMap<Task, String>> {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Removal {
    /// Reports on this node's files as of the log index `index`. With `delete`, first deletes the unknown ones.
    pub async fn report(&self, index: u64, delete: bool) -> FilesReport {
        let mut applied = self.state.applied.clone();
        let is_current = matches!(timeout(WAIT, applied.wait_for(|it| *it >= index)).await, Ok(Ok(_)));
        // On a large store the scan continues in the background, for the next report.
        let removal = self.clone();
        let _ = timeout(WAIT, tokio::spawn(async move { removal.scan().await })).await;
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

    /// The files of collected and purged blobs that are still here. Blocks.
    pub(super) fn pending(&self) -> Result<FileCount, StateError> {
        let (view, mut pending) = ((self.state.view)()?, FileCount::default());
        let collected = self.state.collected.all(&view).into_iter().map(|blob| blob.digest);
        let collected = collected.filter(|digest| !self.store.cached().contains(digest));
        for digest in collected.chain(Purged::pending(&view, self.state.me)?.iter().map(Purged::digest)) {
            if view.blob(&digest)?.is_none() {
                pending.extend(self.store.has(&digest));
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
            failed = blocking(move || search.look(&Portion::Bucket(bucket))).await.err().or(failed);
        }
        self.progress.is_scanned.store(failed.is_none(), Ordering::Relaxed);
        self.note_outcome(Task::Scan, failed.as_ref());
        // A quick scan is cheap enough for every report.
        let took = began.elapsed();
        *next = (took > WAIT / 4).then(|| Instant::now() + RESTS * took);
    }

    /// Records how the last attempt of a task ended. Only errors of the disk are kept: the status shows a lost quorum anyway.
    pub(super) fn note_outcome(&self, task: Task, error: Option<&RemovalError>) {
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
