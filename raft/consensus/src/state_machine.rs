//! The Raft state machine, which applies committed entries to the [`State`] in batches.
//!
//! Entries are applied while a checkpoint is written, but not while a snapshot is installed. Invariants:
//!
//! - The checkpoint is never ahead of the durable log. Followers apply entries before they flush them, so
//!   a checkpoint waits for the log.
//! - The latest snapshot reported to Raft is on disk, because Raft compacts the log up to it.
//!
//! The process terminates if an entry cannot be decoded or the state cannot be written.

mod apply;
mod backpressure;
mod hashes;
mod journal;
mod replace;

use backpressure::{PENDING_MAX, WriteThrottle};
pub(super) use replace::replay;

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::Stream;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use parking_lot::RwLock;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;
use trow_raft_disk::fatal;
use trow_raft_state::journal::Journal;
use trow_raft_state::{FileOptions, Import, ImportError, State, View};
use trow_raft_types::{NodeId, Planted, Variant};

use crate::background;
use crate::changes::Changes;
use crate::collected::Collected;
use crate::export::{Export, SharedExport};
use crate::fork::TermHistory;
use crate::meter::{ApplyCost, Meter};
use crate::snapshot::{SnapshotData, position};
use crate::state_files::{FilesError, StateFiles};
use crate::task::join;
use crate::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig};

type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// A node's state machine. Clones share it.
#[derive(Clone)]
pub(crate) struct Machine(Arc<Inner>);

struct Inner {
    files: Arc<StateFiles>,
    state: RwLock<Arc<State>>,
    planted: Planted,
    /// Held while the state is changed or replaced.
    changing: Mutex<()>,
    /// Held while the state is checkpointed or replaced. Must be acquired before `changing`.
    saving: Arc<Mutex<()>>,
    throttle: WriteThrottle,
    applied: watch::Sender<u64>,
    installed: watch::Sender<u64>,
    changes: Arc<Changes>,
    collected: Arc<Collected>,
    terms: Arc<TermHistory>,
    /// One past the highest durable log index.
    flushed: watch::Receiver<u64>,
    cost: ApplyCost,
    meter: Meter,
    export: SharedExport,
    hashes: hashes::RecentHashes,
    journal: OnceLock<Arc<dyn Journal>>,
}

impl Machine {
    /// Returns whether a metadata store was ever created in `dir`.
    pub(crate) fn exists(dir: &Path) -> bool {
        StateFiles::exist(dir)
    }

    /// Returns whether any entry has been applied.
    pub(crate) fn applied_any(&self) -> bool {
        match self.view().log_id() {
            Ok(log_id) => log_id.is_some(),
            Err(error) => fatal("metadata read", &error),
        }
    }

    /// Returns the latest boot number of `node` whose proposals have been applied.
    pub(crate) fn boot_of(&self, node: NodeId) -> Option<u64> {
        match self.view().boot_of(node) {
            Ok(boot) => boot,
            Err(error) => fatal("metadata read", &error),
        }
    }

    /// Opens the state in `dir`. `flushed` is one past the highest durable log index.
    pub(crate) fn open(
        dir: &Path,
        flushed: watch::Receiver<u64>,
        planted: Planted,
        options: FileOptions,
    ) -> Result<Machine, FilesError> {
        let (files, state) = StateFiles::open(dir, planted, options)?;
        let applied = watch::Sender::new(state.view()?.applied()?);
        Ok(Machine(Arc::new(Inner {
            files: Arc::new(files),
            state: RwLock::new(Arc::new(state)),
            planted,
            changing: Mutex::new(()),
            saving: Arc::default(),
            throttle: WriteThrottle::default(),
            applied,
            installed: watch::Sender::new(0),
            changes: Arc::default(),
            collected: Arc::default(),
            terms: Arc::default(),
            flushed,
            cost: ApplyCost::default(),
            meter: Meter::default(),
            export: SharedExport::default(),
            hashes: hashes::RecentHashes::default(),
            journal: OnceLock::new(),
        })))
    }

    /// Returns a view of the current state.
    pub(crate) fn view(&self) -> View {
        match self.state().view() {
            Ok(view) => view,
            Err(error) => fatal("metadata read", &error),
        }
    }

    /// Returns a function that yields the current view, or `None` once the state machine has been dropped.
    pub(super) fn weak_view_fn(&self) -> impl Fn() -> Option<View> + Send + use<> {
        let inner = Arc::downgrade(&self.0);
        move || inner.upgrade().map(|inner| Machine(inner).view())
    }

    /// Subscribes to the applied index, which changes with each batch.
    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.0.applied.subscribe()
    }

    /// Waits up to `limit` for `index` to be applied, and returns whether it was.
    pub(crate) async fn applied_within(&self, index: u64, limit: Duration) -> bool {
        let mut applied = self.applied();
        let reached = applied.wait_for(|applied| *applied >= index);
        matches!(tokio::time::timeout(limit, reached).await, Ok(Ok(_)))
    }

    /// Subscribes to the number of installed snapshots. Each installation invalidates all data derived from
    /// the state.
    pub(crate) fn snapshot_installs(&self) -> watch::Receiver<u64> {
        self.0.installed.subscribe()
    }

    /// Returns the number of snapshots installed so far.
    pub(crate) fn install_count(&self) -> u64 {
        *self.0.installed.borrow()
    }

    /// Returns the tracker of the objects affected by applied entries.
    pub(crate) fn changes(&self) -> &Arc<Changes> {
        &self.0.changes
    }

    /// Returns the record of recent term starts and of any detected fork.
    pub(crate) fn terms(&self) -> &Arc<TermHistory> {
        &self.0.terms
    }

    /// Returns the record of garbage-collected blobs.
    pub(crate) fn collected(&self) -> &Arc<Collected> {
        &self.0.collected
    }

    /// Returns the approximate size in bytes of the changes that no checkpoint has started to write.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.state().pending_bytes()
    }

    /// Returns the number of entries applied since startup and the total time spent applying them.
    pub(crate) fn apply_cost(&self) -> (u64, Duration) {
        self.0.cost.total()
    }

    /// Returns the snapshot and checkpoint metrics.
    pub(crate) fn meter(&self) -> &Meter {
        &self.0.meter
    }

    /// Returns an unused path for a temporary file.
    pub(crate) fn temp_path(&self, kind: &str) -> std::path::PathBuf {
        self.0.files.temp_path(kind)
    }

    /// Returns a view of the last checkpoint.
    pub(crate) fn checkpoint_view(&self) -> View {
        self.state().saved()
    }

    /// Returns the index of the last entry in the checkpoint.
    pub(crate) fn checkpoint_index(&self) -> io::Result<u64> {
        self.state().saved().applied().map_err(io::Error::other)
    }

    /// Returns the index up to which the log may be compacted. Must be called before each compaction.
    ///
    /// This is `index`, but if `may_wait` is set, at most the end of a snapshot that is being sent. Otherwise,
    /// the receiver would fall behind the compacted log again.
    pub(crate) fn prepare_compaction(&self, index: u64, may_wait: bool) -> u64 {
        self.0.export.prepare_compaction(index, may_wait)
    }

    /// Returns an export of the checkpoint for a member that needs the entry `at_least`, or `None` before the
    /// first checkpoint.
    ///
    /// Concurrent transfers share an export as long as the log has all entries that follow it.
    pub(crate) fn export(&self, at_least: u64) -> io::Result<Option<Arc<Export>>> {
        self.0.export.get(at_least, || {
            let view = match self.0.planted.is(Variant::C5UnsavedSnapshot) {
                true => self.view(),
                false => self.state().saved(),
            };
            let meta = position(&view)?;
            let exists = meta.last_log_id.is_some();
            Ok(exists.then(|| self.new_export(meta, view)))
        })
    }

    /// Aborts the exports that do not include the entry `index`, which must be in the checkpoint. Blocks.
    pub(crate) fn drop_exports_before(&self, index: u64) -> io::Result<()> {
        self.0.export.drop_before(index)
    }

    fn new_export(&self, meta: SnapshotMeta, view: View) -> Export {
        Export::new(meta, view, self.0.files.clone(), self.0.meter.clone())
    }

    /// Returns whether the disk has space for `bytes` more, in addition to the headroom for the log.
    pub(crate) fn has_free_space(&self, bytes: u64) -> bool {
        self.0.files.has_free_space(bytes)
    }

    /// Checks that a received snapshot file belongs to this cluster and is at the `claimed` position.
    ///
    /// # Errors
    /// Returns [`ImportError::State`] if its feature level is above this build's. All other errors are the
    /// sender's fault.
    pub(crate) fn check_snapshot(&self, path: &Path, claimed: &SnapshotMeta) -> Result<(), ImportError> {
        let forged = |why: String| ImportError::Invalid(why);
        let state =
            self.0.files.open_at(path, self.0.planted).map_err(|error| match error.requires_upgrade() {
                true => ImportError::State(error),
                false => forged(error.to_string()),
            })?;
        let view = state.view().map_err(|error| forged(error.to_string()))?;
        let found = position(&view).map_err(|error| forged(error.to_string()))?;
        if found != *claimed {
            return Err(forged("the snapshot position does not match its header".to_owned()));
        }
        let (theirs, ours) = (view.cluster(), self.view().cluster());
        let theirs = theirs.map_err(|error| forged(error.to_string()))?;
        let ours = ours.map_err(ImportError::State)?;
        if ours.is_some() && theirs != ours {
            return Err(forged("the snapshot belongs to another cluster".to_owned()));
        }
        Ok(())
    }

    /// Makes all applied entries durable and returns a view of them, or `None` if the log was closed first.
    ///
    /// It freezes the changes first, and then waits for the log to be durable up to them. A node with a slower
    /// disk than its peers always has entries that are applied but not flushed, so waiting for a moment without
    /// any could take forever. Once started, a checkpoint completes even if the caller is cancelled.
    pub(crate) async fn checkpoint(&self) -> Option<View> {
        join(self.begin_checkpoint().await).await.unwrap_or_else(|error| fatal("metadata checkpoint", &error))
    }

    /// Waits for the previous checkpoint, freezes the changes and returns the task that writes them.
    async fn begin_checkpoint(&self) -> JoinHandle<Option<View>> {
        let saving = self.0.saving.clone().lock_owned().await;
        let changing = self.0.changing.lock().await;
        let state = self.state();
        let last = match state.view().and_then(|view| Ok((view.log_id()?, view.applied()?))) {
            Ok((log_id, applied)) => log_id.map(|_| applied),
            Err(error) => fatal("metadata read", &error),
        };
        let has_rows = state.freeze();
        drop(changing);
        let machine = self.clone();
        tokio::spawn(async move {
            let _saving = saving;
            if has_rows && !machine.0.planted.is(Variant::C5CheckpointAhead) {
                let mut flushed = machine.0.flushed.clone();
                flushed.wait_for(|flushed| last.is_none_or(|last| *flushed > last)).await.ok()?;
            }
            let began = Instant::now();
            let journaled = machine.clone();
            let save = move || {
                journaled.sync_journal();
                journaled.0.collected.save();
                journaled.0.terms.save();
                state.save()
            };
            let saved = join(background::run("checkpoint", save)).await;
            machine.0.meter.record_checkpoint(began.elapsed());
            match saved {
                Ok(Ok(saved)) => Some(saved),
                Ok(Err(error)) => fatal("metadata checkpoint", &error),
                Err(error) => fatal("metadata checkpoint", &error),
            }
        })
    }

    fn state(&self) -> Arc<State> {
        self.0.state.read().clone()
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let position = position(&self.view())?;
        Ok((position.last_log_id, position.last_membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        self.apply_all(entries).await
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let _saving = self.0.saving.lock().await;
        let changing = self.0.changing.lock().await;
        let machine = self.clone();
        let expected = meta.last_log_id;
        let install = move || machine.0.changes.track_snapshot(|| machine.install(snapshot, expected));
        let installed = join(tokio::task::spawn_blocking(install)).await;
        installed.map_err(io::Error::other)??;
        drop(changing);
        self.0.installed.send_modify(|count| *count += 1);
        self.0.applied.send_replace(meta.last_log_id.map_or(0, |id| id.index));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let export = self.export(0)?;
        Ok(export.map(|export| Snapshot { meta: export.meta.clone(), snapshot: SnapshotData::Rows(export) }))
    }
}

impl Machine {
    fn install(&self, snapshot: SnapshotData, expected: Option<LogId>) -> io::Result<()> {
        let path = match snapshot {
            SnapshotData::File(path) => path,
            SnapshotData::Rows(export) => {
                let taken = || io::Error::other("a snapshot is being sent to a peer");
                let (view, path) = (export.into_view().ok_or_else(taken)?, self.temp_path("export"));
                Import::copy(&view, &path).map_err(io::Error::other)?;
                path
            }
        };
        self.sync_journal();
        let state = self.0.files.install(&path, self.0.planted, |state| {
            let view = state.view().map_err(io::Error::other)?;
            if position(&view)?.last_log_id != expected {
                return Err(io::Error::other("the snapshot position does not match its header"));
            }
            self.0.collected.record_snapshot(&self.view(), &view);
            Ok(())
        })?;
        self.state().retire();
        self.0.hashes.lock().clear();
        *self.0.state.write() = Arc::new(state);
        self.notify_journal(self.journal_position(), Vec::new());
        Ok(())
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Machine {
    type SnapshotData = SnapshotData;

    /// Writes a checkpoint, which serves as the snapshot.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let closed = || io::Error::other("the log was closed");
        let view = self.checkpoint().await.ok_or_else(closed)?;
        let meta = position(&view)?;
        let export = Arc::new(self.new_export(meta.clone(), view));
        Ok(Snapshot { meta, snapshot: SnapshotData::Rows(export) })
    }
}
