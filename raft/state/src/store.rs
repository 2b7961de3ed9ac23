//! [`State`], the metadata store.
//!
//! Rows are stored in one redb file. Applying entries changes only an in-memory overlay, and a checkpoint
//! writes the overlay to the file. The caller must not checkpoint until the log is durable up to the applied
//! index. After a crash, changes since the last checkpoint are applied again from the log.

use std::path::Path;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use trow_raft_types::{Applied, Planted};

use crate::journal::Record;
use crate::overlay::{Base, Overlay};
use crate::pending::Pending;
use crate::{ApplyEntry, Exported, FileOptions, StateError, View, apply, export, file, versions};

/// A node's metadata store. See the module documentation.
#[derive(Debug)]
pub struct State {
    /// Shared with views, which may outlive the store when a snapshot replaces it.
    database: Arc<redb::Database>,
    planted: Planted,
    pub(crate) versions: Arc<versions::Versions>,
    published: RwLock<Published>,
    /// Held while entries are applied.
    applying: Mutex<()>,
}

/// The layers from which new views are created.
#[derive(Debug)]
struct Published {
    base: Arc<Base>,
    /// Changes that a checkpoint is flushing to the file.
    frozen: Option<Arc<Pending>>,
    /// Changes newer than `frozen`.
    active: Arc<Pending>,
    /// The number of the last published batch, counted from process start.
    batch: u64,
}

impl State {
    /// Opens the store at `file`, creating an empty one if it does not exist.
    ///
    /// # Errors
    /// Fails if the file is in use, corrupt, or at a feature level that this build does not support.
    pub fn open(file: &Path, planted: Planted) -> Result<State, StateError> {
        State::open_with(file, planted, &FileOptions::default())
    }

    /// Creates an empty in-memory store.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn in_memory() -> Result<State, StateError> {
        State::from_database(file::in_memory()?, Planted::NONE)
    }

    /// Like [`State::open`], with a custom cache size or reserved disk space.
    pub fn open_with(file: &Path, planted: Planted, options: &FileOptions) -> Result<State, StateError> {
        let state = State::from_database(file::open(file, planted, options)?, planted)?;
        match state.view()?.level()? {
            level if level > trow_raft_types::command::max_level() => Err(StateError::Level { level }),
            _ => Ok(state),
        }
    }

    pub(crate) fn from_database(database: redb::Database, planted: Planted) -> Result<State, StateError> {
        let database = Arc::new(database);
        let base = Arc::new(Base::open(&database)?);
        let shown = Published { base, frozen: None, active: Arc::default(), batch: 0 };
        let (versions, shown) = (Arc::default(), RwLock::new(shown));
        Ok(State { database, planted, versions, published: shown, applying: Mutex::new(()) })
    }

    pub(crate) fn overlay(&self) -> Overlay {
        let shown = self.published.read();
        let layers = std::iter::once(&shown.active).chain(&shown.frozen).cloned().collect();
        Overlay { layers, batch: shown.batch, base: shown.base.clone() }
    }

    /// Returns an immutable view of the current state.
    pub fn view(&self) -> Result<View, StateError> {
        Ok(View::new(self.overlay(), self.versions.clone()))
    }

    /// Applies committed entries as one batch and returns the outcome of each.
    ///
    /// The changes are durable only after a checkpoint. Performs blocking reads, so call it on a dedicated
    /// thread.
    ///
    /// # Errors
    /// On error, nothing was applied and the process must exit.
    pub fn apply(&self, entries: &[ApplyEntry]) -> Result<Vec<Applied>, StateError> {
        self.apply_recorded(entries).map(|(applied, _)| applied)
    }

    /// Like [`State::apply`], but also returns the journal records of the changes.
    pub fn apply_recorded(&self, entries: &[ApplyEntry]) -> Result<(Vec<Applied>, Vec<Record>), StateError> {
        let _applying = self.applying.lock();
        let (applied, changes, records) =
            apply::batch(self.overlay(), entries, &self.versions, self.planted)?;
        self.publish(changes);
        Ok((applied, records))
    }

    /// Adds `changes` to the overlay. They become visible when the batch number is incremented.
    pub(crate) fn publish(&self, changes: Pending) {
        let active = self.published.read().active.clone();
        active.absorb(changes);
        self.published.write().batch += 1;
    }

    /// Returns the approximate size in bytes of the changes not yet frozen for a checkpoint.
    pub fn pending_bytes(&self) -> usize {
        self.published.read().active.bytes()
    }

    /// Starts a checkpoint of all applied changes, which [`State::save`] completes. Returns whether there is
    /// anything to write. If an earlier checkpoint is unfinished, `save` completes that one instead.
    pub fn freeze(&self) -> bool {
        let _applying = self.applying.lock();
        let mut shown = self.published.write();
        if shown.frozen.is_none() && shown.active.bytes() > 0 {
            shown.frozen = Some(std::mem::take(&mut shown.active));
        }
        shown.frozen.is_some()
    }

    /// Durably writes the frozen changes and returns a view of the checkpoint. Entries may be applied
    /// concurrently. Blocks, so call it on a dedicated thread.
    ///
    /// # Errors
    /// On error, the process must exit. A failed fsync is never retried.
    pub fn save(&self) -> Result<View, StateError> {
        let frozen = self.published.read().frozen.clone();
        if let Some(frozen) = frozen {
            file::write(&self.database, &frozen)?;
            let base = Arc::new(Base::open(&self.database)?);
            let mut shown = self.published.write();
            (shown.base, shown.frozen) = (base, None);
        }
        Ok(self.saved())
    }

    /// Returns a view of the last checkpoint on disk.
    pub fn saved(&self) -> View {
        let shown = self.published.read();
        let saved = Overlay { layers: Vec::new(), batch: shown.batch, base: shown.base.clone() };
        View::new(saved, self.versions.clone())
    }

    /// Makes all applied changes durable and returns the applied index. The caller must not apply entries
    /// concurrently.
    ///
    /// # Errors
    /// On error, the process must exit. A failed fsync is never retried.
    pub fn checkpoint(&self) -> Result<u64, StateError> {
        self.freeze();
        self.save()?.applied()
    }

    /// Invalidates all [`Stamp`](crate::Stamp)s of this store. Must be called before another store replaces it.
    pub fn retire(&self) {
        self.versions.retire();
    }

    /// Writes all rows of `view` to a new file at `to` in the snapshot format, without syncing it. `go_on` is
    /// called periodically with the number of bytes written, and can abort the export by returning an error.
    ///
    /// # Errors
    /// Fails if `to` exists or cannot be written, or if `go_on` fails. The file is then incomplete.
    pub fn export(
        view: &View,
        to: &Path,
        go_on: &mut dyn FnMut(u64) -> std::io::Result<()>,
    ) -> Result<Exported, StateError> {
        export::to_file(view, to, go_on)
    }
}
