//! The state machine: applies committed entries to the [`State`], in batches.
//!
//! Entries are applied while a checkpoint is written, but not while a snapshot is installed. Invariants:
//!
//! - The state on disk is never ahead of the durable log. Followers apply entries before they have flushed
//!   them, so a checkpoint waits for the log.
//! - What consensus takes for the latest snapshot is on disk, because it cuts the log up to there.
//!
//! An entry that cannot be decoded, or a state that cannot be written, ends the process.

mod apply;
mod hashes;
mod journal;
mod pace;
mod replace;

use pace::PENDING_MAX;
pub(super) use replace::replay;

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock, RwLock};
use std::time::{Duration, Instant};

use futures::Stream;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;
use trow_raft_disk::fatal;
use trow_raft_state::journal::Journal;
use trow_raft_state::{FileOptions, Import, ImportError, State, View};
use trow_raft_types::{NodeId, Planted, Variant};

use super::background;
use super::export::{Export, SharedExport};
use super::fork::Terms;
use super::meter::{ApplyCost, Meter};
use super::snapshot::{SnapshotData, position};
use super::state_files::{FilesError, StateFiles};
use super::task::join;
use super::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig};
use crate::changes::Changes;
use crate::collected::Collected;

type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// The state machine of one node. Clones share it.
#[derive(Clone)]
pub(crate) struct Machine(Arc<Inner>);

struct Inner {
    files: Arc<StateFiles>,
    state: RwLock<Arc<State>>,
    planted: Planted,
    /// Held while the state is changed or replaced.
    changing: Mutex<()>,
    /// Held while the state is made durable or replaced. Taken before `changing`.
    saving: Arc<Mutex<()>>,
    applied: watch::Sender<u64>,
    installed: watch::Sender<u64>,
    changes: Arc<Changes>,
    collected: Arc<Collected>,
    terms: Arc<Terms>,
    /// One past the index that the log has flushed.
    flushed: watch::Receiver<u64>,
    cost: ApplyCost,
    meter: Meter,
    export: SharedExport,
    hashes: hashes::RecentHashes,
    journal: OnceLock<Arc<dyn Journal>>,
}

impl Machine {
    /// Whether a state was ever made in `dir`.
    pub(crate) fn exists(dir: &Path) -> bool {
        StateFiles::exist(dir)
    }

    /// Whether the state holds any entry.
    pub(crate) fn applied_any(&self) -> bool {
        match self.view().log_id() {
            Ok(log_id) => log_id.is_some(),
            Err(error) => fatal("metadata read", &error),
        }
    }

    /// The latest start of `node` whose proposals were applied.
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

    /// The state as it is now.
    pub(crate) fn view(&self) -> View {
        match self.state().view() {
            Ok(view) => view,
            Err(error) => fatal("metadata read", &error),
        }
    }

    /// Gives the state as it is at each call, and none once nobody else uses the machine.
    pub(super) fn views(&self) -> impl Fn() -> Option<View> + Send + use<> {
        let inner = Arc::downgrade(&self.0);
        move || inner.upgrade().map(|inner| Machine(inner).view())
    }

    /// The index applied; changes with each batch.
    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.0.applied.subscribe()
    }

    /// Waits until `index` is applied; whether it was before `limit` was over.
    pub(crate) async fn applied_within(&self, index: u64, limit: Duration) -> bool {
        let mut applied = self.applied();
        let reached = applied.wait_for(|applied| *applied >= index);
        matches!(tokio::time::timeout(limit, reached).await, Ok(Ok(_)))
    }

    /// How many snapshots were installed. After each, everything derived from the state is void.
    pub(crate) fn installed(&self) -> watch::Receiver<u64> {
        self.0.installed.subscribe()
    }

    /// How many snapshots were installed so far.
    pub(crate) fn installs(&self) -> u64 {
        *self.0.installed.borrow()
    }

    /// What applied entries touched.
    pub(crate) fn changes(&self) -> &Arc<Changes> {
        &self.0.changes
    }

    /// Where recent terms began, and whether this node's log has diverged.
    pub(crate) fn terms(&self) -> &Arc<Terms> {
        &self.0.terms
    }

    /// The blobs that were garbage-collected.
    pub(crate) fn collected(&self) -> &Arc<Collected> {
        &self.0.collected
    }

    /// About how many bytes of changes no checkpoint has begun to write.
    pub(crate) fn unsaved(&self) -> usize {
        self.state().pending()
    }

    /// Entries applied since the start of the process, and the time that it took.
    pub(crate) fn apply_cost(&self) -> (u64, Duration) {
        self.0.cost.total()
    }

    /// The counters of snapshots and checkpoints.
    pub(crate) fn meter(&self) -> &Meter {
        &self.0.meter
    }

    /// A path for a file under construction.
    pub(crate) fn scratch(&self, kind: &str) -> std::path::PathBuf {
        self.0.files.scratch(kind)
    }

    /// The state as it is on disk.
    pub(crate) fn saved_view(&self) -> View {
        self.state().saved()
    }

    /// The last entry that the state on disk has.
    pub(crate) fn saved(&self) -> io::Result<u64> {
        self.state().saved().applied().map_err(io::Error::other)
    }

    /// To be called before the log is cut: returns up to where it may be.
    ///
    /// That is `index`, or, if the cut `may_wait`, the end of a state that is being sent to a member. The
    /// member would otherwise find itself behind the log again.
    pub(crate) fn cut(&self, index: u64, may_wait: bool) -> u64 {
        self.0.export.cut(index, may_wait)
    }

    /// The state on disk, to be sent to a member that needs the entry `at_least`. None before anything was
    /// saved.
    ///
    /// Members that need it at about the same time get the same export, as long as the log reaches back to
    /// it.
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

    /// Gives up the exports that do not have the entry `index`, which the state on disk must have. Blocks.
    pub(crate) fn drop_exports_before(&self, index: u64) -> io::Result<()> {
        self.0.export.drop_before(index)
    }

    fn new_export(&self, meta: SnapshotMeta, view: View) -> Export {
        Export::new(meta, view, self.0.files.clone(), self.0.meter.clone())
    }

    /// Whether the disk has room for `bytes` more and for what the log may need.
    pub(crate) fn has_room(&self, bytes: u64) -> bool {
        self.0.files.has_room(bytes)
    }

    /// Checks that a received file is a state of this cluster that stands where `claimed` says.
    ///
    /// # Errors
    /// [`ImportError::State`] if its feature level is above this build's. Everything else is the sender's
    /// fault.
    pub(crate) fn check(&self, path: &Path, claimed: &SnapshotMeta) -> Result<(), ImportError> {
        let forged = |why: String| ImportError::Forged(why);
        let state = self.0.files.open_at(path, self.0.planted).map_err(|error| match error.is_too_old() {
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

    /// Makes everything durable that is applied now, and returns it. None if the log was closed before.
    ///
    /// It freezes the changes first, and then waits until the log is durable up to them. On a disk that is
    /// slower than those of the other members there are always entries that are applied and not flushed: a
    /// checkpoint that waited for a moment without any might wait for ever. Once begun, it completes even if
    /// the caller goes away.
    pub(crate) async fn checkpoint(&self) -> Option<View> {
        join(self.begin_checkpoint().await).await.unwrap_or_else(|error| fatal("metadata checkpoint", &error))
    }

    /// Waits for the checkpoint before, freezes the changes, and returns the task that writes them.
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
            machine.0.meter.checkpoint(began.elapsed());
            match saved {
                Ok(Ok(saved)) => Some(saved),
                Ok(Err(error)) => fatal("metadata checkpoint", &error),
                Err(error) => fatal("metadata checkpoint", &error),
            }
        })
    }

    fn state(&self) -> Arc<State> {
        self.0.state.read().unwrap_or_else(|poisoned| poisoned.into_inner()).clone()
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
        let install = move || machine.0.changes.during_everything(|| machine.install(snapshot, expected));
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
                let (view, path) = (export.into_view().ok_or_else(taken)?, self.scratch("export"));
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
            self.0.collected.note_snapshot(&self.view(), &view);
            Ok(())
        })?;
        self.state().retire();
        self.0.hashes.lock().clear();
        *self.0.state.write().unwrap_or_else(|poisoned| poisoned.into_inner()) = Arc::new(state);
        self.tell_journal(self.journal_position(), Vec::new());
        Ok(())
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Machine {
    type SnapshotData = SnapshotData;

    /// Makes a checkpoint: the state on disk is the snapshot.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let closed = || io::Error::other("the log was closed");
        let view = self.checkpoint().await.ok_or_else(closed)?;
        let meta = position(&view)?;
        let export = Arc::new(self.new_export(meta.clone(), view));
        Ok(Snapshot { meta, snapshot: SnapshotData::Rows(export) })
    }
}
