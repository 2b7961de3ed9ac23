//! [`State`], the metadata store.
//!
//! Rows are stored in one redb file. Applying entries changes only an in-memory overlay, and a checkpoint
//! writes the overlay to the file. The caller must not checkpoint until the log is durable up to the applied
//! index. After a crash, changes since the last checkpoint are applied again from the log.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;

use trow_raft_types::{Applied, Digest, Envelope, Planted};

use crate::journal::Record;
use crate::overlay::{Base, Overlay};
use crate::pending::Pending;
use crate::{FileOptions, StateError, View, apply, export, file, versions};

/// The state of one node; see the module.
#[derive(Debug)]
pub struct State {
    /// Shared with the views, which may outlive the state when a snapshot replaces it.
    database: Arc<redb::Database>,
    planted: Planted,
    pub(crate) versions: Arc<versions::Versions>,
    shown: RwLock<Shown>,
    /// Held while entries are applied.
    applying: Mutex<()>,
}

/// What the next view sees.
#[derive(Debug)]
struct Shown {
    base: Arc<Base>,
    /// Rows that a checkpoint is writing to the file.
    frozen: Option<Arc<Pending>>,
    /// Rows that are newer than those.
    active: Arc<Pending>,
    /// The number of the last batch, counted from the start of the process.
    batch: u64,
}

/// A committed entry.
#[derive(Clone, Debug)]
pub struct ApplyEntry {
    /// Its log index.
    pub index: u64,
    /// Its log id, encoded by consensus. It is only stored here.
    pub log_id: Bytes,
    /// The command, if it carries one.
    pub envelope: Option<Envelope>,
    /// The membership, if it carries one, encoded by consensus. It is only stored here.
    pub membership: Option<Bytes>,
}

/// What [`State::export`] wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exported {
    /// SHA-256 of the file.
    pub digest: Digest,
    /// Its length in bytes.
    pub len: u64,
}

impl State {
    /// Opens the state in `file`, or makes an empty one there.
    ///
    /// # Errors
    /// The file is in use, damaged, or of a feature level above this build's.
    pub fn open(file: &Path, planted: Planted) -> Result<State, StateError> {
        State::open_with(file, planted, &FileOptions::default())
    }

    /// An empty state without a file.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn in_memory() -> Result<State, StateError> {
        State::on(file::in_memory()?, Planted::NONE)
    }

    /// Like [`State::open`], with a custom cache size or reserved disk space.
    pub fn open_with(file: &Path, planted: Planted, options: &FileOptions) -> Result<State, StateError> {
        let state = State::on(file::open(file, planted, options)?, planted)?;
        match state.view()?.level()? {
            level if level > trow_raft_types::command::max_level() => Err(StateError::Level { level }),
            _ => Ok(state),
        }
    }

    pub(crate) fn on(database: redb::Database, planted: Planted) -> Result<State, StateError> {
        let database = Arc::new(database);
        let base = Arc::new(Base::open(&database)?);
        let shown = Shown { base, frozen: None, active: Arc::default(), batch: 0 };
        let (versions, shown) = (Arc::default(), RwLock::new(shown));
        Ok(State { database, planted, versions, shown, applying: Mutex::new(()) })
    }

    fn shown(&self) -> RwLockReadGuard<'_, Shown> {
        self.shown.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn shown_mut(&self) -> RwLockWriteGuard<'_, Shown> {
        self.shown.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn overlay(&self) -> Overlay {
        let shown = self.shown();
        let layers = std::iter::once(&shown.active).chain(&shown.frozen).cloned().collect();
        Overlay { layers, batch: shown.batch, base: shown.base.clone() }
    }

    /// The state as it is now. The view never changes.
    pub fn view(&self) -> Result<View, StateError> {
        Ok(View::new(self.overlay(), self.versions.clone()))
    }

    /// Applies committed entries as one batch, and returns the outcome of each.
    ///
    /// The result is durable only after a checkpoint. Reads the file: call it on a thread of its own.
    ///
    /// # Errors
    /// Nothing was applied; the process must end.
    pub fn apply(&self, entries: &[ApplyEntry]) -> Result<Vec<Applied>, StateError> {
        self.apply_recorded(entries).map(|(applied, _)| applied)
    }

    /// As [`State::apply`], and says what the entries changed.
    pub fn apply_recorded(&self, entries: &[ApplyEntry]) -> Result<(Vec<Applied>, Vec<Record>), StateError> {
        let _applying = self.applying.lock().unwrap_or_else(PoisonError::into_inner);
        let (applied, changes, records) =
            apply::batch(self.overlay(), entries, &self.versions, self.planted)?;
        self.publish(changes);
        Ok((applied, records))
    }

    /// The changes become visible when the number of the last batch is raised.
    pub(crate) fn publish(&self, changes: Pending) {
        let active = self.shown().active.clone();
        active.absorb(changes);
        self.shown_mut().batch += 1;
    }

    /// About how many bytes of changes no checkpoint has begun to write.
    pub fn pending(&self) -> usize {
        self.shown().active.bytes()
    }

    /// Begins a checkpoint of everything applied so far, which [`State::save`] ends. Returns whether there is
    /// anything to write. If an earlier checkpoint has not ended, `save` ends that one.
    pub fn freeze(&self) -> bool {
        let _applying = self.applying.lock().unwrap_or_else(PoisonError::into_inner);
        let mut shown = self.shown_mut();
        if shown.frozen.is_none() && shown.active.bytes() > 0 {
            shown.frozen = Some(std::mem::take(&mut shown.active));
        }
        shown.frozen.is_some()
    }

    /// Makes durable what was frozen, and returns the state as it was then. Entries may be applied meanwhile.
    /// Blocks: call it on a thread of its own.
    ///
    /// # Errors
    /// The process must end. An fsync that failed is never tried again.
    pub fn save(&self) -> Result<View, StateError> {
        let frozen = self.shown().frozen.clone();
        if let Some(frozen) = frozen {
            file::write(&self.database, &frozen)?;
            let base = Arc::new(Base::open(&self.database)?);
            let mut shown = self.shown_mut();
            (shown.base, shown.frozen) = (base, None);
        }
        Ok(self.saved())
    }

    /// The state as it is on disk.
    pub fn saved(&self) -> View {
        let shown = self.shown();
        let saved = Overlay { layers: Vec::new(), batch: shown.batch, base: shown.base.clone() };
        View::new(saved, self.versions.clone())
    }

    /// Makes everything applied so far durable, and returns the index of its last entry. For callers that
    /// apply nothing meanwhile.
    ///
    /// # Errors
    /// The process must end. An fsync that failed is never tried again.
    pub fn checkpoint(&self) -> Result<u64, StateError> {
        self.freeze();
        self.save()?.applied()
    }

    /// To be called before another state replaces this one: it makes all [`Stamp`]s of this one void.
    pub fn retire(&self) {
        self.versions.retire();
    }

    /// Writes all rows of `view` to a new file at `to`, in the format in which they are sent. The file is not
    /// durable. `go_on` is called now and then with the number of bytes written so far, and can end the
    /// export by an error.
    ///
    /// # Errors
    /// `to` exists, or cannot be written, or `go_on` returned an error. The file is incomplete then.
    pub fn export(
        view: &View,
        to: &Path,
        go_on: &mut dyn FnMut(u64) -> std::io::Result<()>,
    ) -> Result<Exported, StateError> {
        export::to_file(view, to, go_on)
    }
}
