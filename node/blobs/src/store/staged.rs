//! A blob that is still being received.
//!
//! Data is collected into batches, see [`BATCH`]. While one batch is hashed and written, each on a blocking
//! thread, the next is collected. An upload therefore uses two batches of memory and runs at the speed of the
//! slowest step.

mod file;
mod write_back;

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use tokio::task::JoinHandle;
use trow_raft_types::{Algorithm, Digest, RepoName};

use super::Inner;
use super::blocking::{blocking, join_blocking};
use super::checksum::Checksums;
use super::copies::{CopyFile, PendingCopy};
use super::error::{PersistError, StoreError};
use super::hash::{StreamHasher, hash_file};
use super::opening::OpeningStage;
use super::persist::{self, PersistedBlob};
use super::space::SpaceReservation;
use file::StagedFile;
pub use file::StagedReader;
use write_back::WriteBack;

/// The minimum number of bytes hashed and written at a time.
const BATCH: usize = 256 << 10;
/// The maximum batch size. Batches grow to a sixteenth of the blob, because each costs two thread switches.
const BATCH_MAX: usize = 1 << 20;
/// The maximum size of a blob that may stay in memory until it is persisted. See [`Staged::retain`].
const IN_MEMORY_MAX: u64 = 8 << 10;

/// Data in memory or in a file in `staging/`, with its running hashes. The file is deleted on drop and does not
/// outlive the process. The value is unusable after an error.
pub struct Staged {
    inner: Arc<Inner>,
    /// `None` while all data is in memory. A small blob then needs only one thread switch, when it is persisted.
    file: Option<StagedFile>,
    /// Bytes appended.
    len: u64,
    /// The number of bytes in the file, and in the batch being written.
    written: u64,
    writing: u64,
    buffered: Vec<Bytes>,
    buffered_len: usize,
    state: State,
    write_back: WriteBack,
    /// Whether the file is read while it is being written.
    has_reader: bool,
    reserved: Option<SpaceReservation>,
    origin: Option<RepoName>,
    /// Set if the data is for the read cache.
    copy: Option<PendingCopy>,
}

/// The running hashes, which are either idle or owned by the batch in progress.
enum State {
    Idle(Box<StreamHasher>),
    Busy(JoinHandle<Box<StreamHasher>>, JoinHandle<io::Result<()>>),
    /// The batch is written and still being hashed.
    Hashing(JoinHandle<Box<StreamHasher>>),
    Broken,
}

impl Staged {
    /// Creates an empty staged blob. `reserved` is the space reserved for it.
    pub(super) fn new(
        inner: Arc<Inner>,
        expected: Option<Algorithm>,
        reserved: Option<SpaceReservation>,
    ) -> Result<Staged, StoreError> {
        inner.space.require(BATCH as u64)?;
        Ok(Staged {
            file: None,
            inner,
            len: 0,
            written: 0,
            writing: 0,
            buffered: Vec::new(),
            buffered_len: 0,
            state: State::Idle(Box::new(StreamHasher::new(expected))),
            write_back: WriteBack::default(),
            has_reader: false,
            reserved,
            origin: None,
            copy: None,
        })
    }

    /// Directs the data to the file of `copy`.
    pub(super) fn for_copy(self, copy: PendingCopy) -> Staged {
        Staged { copy: Some(copy), ..self }
    }

    /// Sets the upstream repository that all the data came from, for a blob that will be cached.
    pub fn set_origin(&mut self, origin: Option<RepoName>) {
        self.origin = origin;
    }

    /// Appends data. If the call is cancelled, it has appended all of it or none.
    ///
    /// # Errors
    /// [`StoreError::NoSpace`] if only the headroom is free.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        if bytes.is_empty() {
            return Ok(());
        }
        if self.buffered_len >= self.batch() {
            self.start_batch().await?;
        }
        self.len += bytes.len() as u64;
        self.buffered_len += bytes.len();
        self.buffered.push(bytes);
        Ok(())
    }

    fn batch(&self) -> usize {
        // A concurrent reader waits for each batch.
        let most = if self.has_reader { BATCH } else { BATCH_MAX };
        (self.written / 16).clamp(BATCH as u64, most as u64) as usize
    }

    /// Waits until all appended bytes are in the file, though not fsynced.
    ///
    /// # Errors
    /// As [`Staged::write`].
    pub async fn flush(&mut self) -> Result<(), StoreError> {
        if !self.buffered.is_empty() {
            self.start_batch().await?;
        }
        self.finish_batch().await
    }

    /// Waits until all appended data is retained for the lifetime of this value and has disk space. Small amounts
    /// stay in memory, because a staged file does not outlive the process either. Most such blobs are then written
    /// and persisted in one step.
    ///
    /// # Errors
    /// See [`Staged::write`].
    pub async fn retain(&mut self) -> Result<(), StoreError> {
        if self.len > IN_MEMORY_MAX {
            return self.flush().await;
        }
        self.finish_batch().await?;
        if self.buffered.is_empty() {
            return Ok(());
        }
        // Copy the data, because the pieces keep a connection's whole buffer alive.
        self.buffered = vec![self.buffered.concat().into()];
        self.inner.space.require(self.len)
    }

    /// Waits for the sync that is under way, so that a test does not depend on the disk's speed.
    #[cfg(test)]
    pub(super) async fn wait_for_write_back(&mut self) {
        self.write_back.finish().await;
    }

    /// Frees its disk space before returning, whereas dropping it does so in the background. Blocks.
    pub fn discard(self) {
        if let Some(staged) = &self.file {
            let _ = staged.file.set_len(0);
        }
    }

    /// Bytes appended so far.
    #[allow(clippy::len_without_is_empty, reason = "this is a file size")]
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Returns all data so far, if it is still entirely in memory.
    pub fn in_memory(&self) -> Option<&[Bytes]> {
        (self.buffered_len as u64 == self.len).then_some(&self.buffered)
    }

    /// Returns the number of bytes that can be read from the file.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Returns a reader for the file while it is being written.
    ///
    /// # Errors
    /// The file cannot be created.
    pub async fn reader(&mut self) -> Result<StagedReader, StoreError> {
        self.has_reader = true;
        Ok(self.file().await?.reader())
    }

    /// Returns the file, creating it if necessary.
    async fn file(&mut self) -> Result<&StagedFile, StoreError> {
        let file = match self.file.take() {
            Some(file) => file,
            None => {
                let (inner, copy) =
                    (Arc::clone(&self.inner), self.copy.as_ref().map(|copy| copy.file.clone()));
                blocking(move || create_file(&inner, copy)).await?
            }
        };
        Ok(self.file.insert(file))
    }

    /// Reads at most `max` bytes at `offset`. The result is empty at the end.
    ///
    /// # Errors
    /// The file cannot be read, or see [`Staged::write`].
    pub async fn read(&mut self, offset: u64, max: usize) -> Result<Bytes, StoreError> {
        self.flush().await?;
        let len = self.len.saturating_sub(offset).min(max as u64) as usize;
        self.file().await?.reader().read(offset, len).await
    }

    /// Returns whether the data so far matches the digest. [`Staged::persist`] and [`Staged::cache`] also check
    /// this.
    ///
    /// # Errors
    /// See [`Staged::write`].
    pub async fn matches_digest(&mut self, digest: &Digest) -> Result<bool, StoreError> {
        self.flush().await?;
        let State::Idle(hasher) = &self.state else { return Err(self.broken()) };
        let algorithm = digest.algorithm();
        let computed = match hasher.digest(algorithm) {
            Some(computed) => computed,
            None => {
                let path = self.file().await?.path.clone();
                blocking(move || digest_of(&path, algorithm)).await?
            }
        };
        Ok(computed == *digest)
    }

    /// Verifies the data, stores it durably as a blob and acknowledges it.
    ///
    /// # Errors
    /// [`PersistError::DigestMismatch`]. The staged data is discarded.
    pub async fn persist(self, digest: &Digest) -> Result<PersistedBlob, PersistError> {
        let digest = *digest;
        self.inner.opening.wait(OpeningStage::Synced).await;
        let install = move |inner: &Inner, file: &StagedFile, sums: &Checksums| {
            persist::persist(inner, &file.path, &file.file, &digest, sums)
        };
        self.install(digest, install).await
    }

    /// Verifies the data, stores it durably as a cached blob and returns its size. It may be evicted immediately.
    ///
    /// # Errors
    /// See [`Staged::persist`].
    pub async fn cache(mut self, digest: &Digest) -> Result<u64, PersistError> {
        let (digest, origin) = (*digest, self.origin.take());
        // The cache mark is written to the index, so the index must be open.
        self.inner.opening.wait(OpeningStage::Indexed).await;
        let install = move |inner: &Inner, file: &StagedFile, sums: &Checksums| {
            persist::cache(inner, &file.path, &file.file, &digest, sums, origin)
        };
        self.install(digest, install).await
    }

    /// Completes a copy from [`Store::stage_copy`](super::Store::stage_copy). Discards the data unless all of it is
    /// flushed and matches the copy's digest.
    pub fn keep_copy(self) {
        if let (State::Idle(hasher), Some(copy)) = (self.state, self.copy)
            && hasher.digest(copy.file.digest.algorithm()) == Some(copy.file.digest)
        {
            copy.complete(hasher.checksums(), self.origin);
        }
    }

    /// Writes the last batch and verifies the digest, then calls `install`, all on one thread.
    async fn install<T: Send + 'static>(
        mut self,
        digest: Digest,
        install: impl FnOnce(&Inner, &StagedFile, &Checksums) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, PersistError> {
        self.finish_batch().await?;
        let State::Idle(mut hasher) = std::mem::replace(&mut self.state, State::Broken) else {
            return Err(self.broken().into());
        };
        let Staged { inner, file, buffered: gathered, buffered_len: gathered_len, mut write_back, .. } = self;
        write_back.finish().await;
        let work = move || {
            inner.space.require(gathered_len as u64)?;
            let file = file.map_or_else(|| create_file(&inner, None), Ok)?;
            let failed = |error: &StoreError| inner.write_failures.record(error);
            file::append(&file.file, &gathered)
                .map_err(|err| StoreError::io("write", &file.path, err))
                .inspect_err(failed)?;
            hasher.update(&gathered);
            let computed = match hasher.digest(digest.algorithm()) {
                Some(computed) => computed,
                None => digest_of(&file.path, digest.algorithm())?,
            };
            if computed != digest {
                return Err(PersistError::DigestMismatch {
                    claimed: digest.into(),
                    computed: computed.into(),
                });
            }
            let sums = hasher.checksums();
            let installed = inner.write_times.time(|| install(&inner, &file, &sums)).inspect_err(failed)?;
            inner.write_failures.clear();
            file.mark_renamed();
            Ok(installed)
        };
        blocking(work).await
    }

    /// Starts hashing and writing the buffered data, after the previous batch has finished.
    async fn start_batch(&mut self) -> Result<(), StoreError> {
        self.finish_batch().await?;
        let file = Arc::clone(&self.file().await?.file);
        let State::Idle(mut hasher) = std::mem::replace(&mut self.state, State::Broken) else {
            return Err(self.broken());
        };
        self.inner.space.require(self.buffered_len as u64)?;
        if self.copy.as_ref().is_some_and(|copy| copy.file.is_revoked()) {
            return Err(StoreError::NoSpace);
        }
        if let Some(reserved) = &mut self.reserved {
            reserved.wrote(self.buffered_len as u64);
        }
        let batch = Arc::new(std::mem::take(&mut self.buffered));
        self.writing = std::mem::take(&mut self.buffered_len) as u64;
        let (times, pieces) = (self.inner.write_times.clone(), Arc::clone(&batch));
        let writing = tokio::task::spawn_blocking(move || times.time(|| file::append(&file, &pieces)));
        let hashing = tokio::task::spawn_blocking(move || {
            hasher.update(&batch);
            hasher
        });
        self.state = State::Busy(hashing, writing);
        Ok(())
    }

    /// Waits for the batch in progress. Cancel-safe: a task's result is stored before its handle is dropped.
    async fn finish_batch(&mut self) -> Result<(), StoreError> {
        if let (State::Busy(_, writing), Some(file)) = (&mut self.state, &self.file) {
            let written = join_blocking(writing).await;
            let busy = std::mem::replace(&mut self.state, State::Broken);
            let written = written.map_err(|err| StoreError::io("write", &file.path, err));
            written.inspect_err(|error| self.inner.write_failures.record(error))?;
            self.written += std::mem::take(&mut self.writing);
            self.write_back.wrote(file, self.written, self.has_reader);
            if let State::Busy(hashing, _) = busy {
                self.state = State::Hashing(hashing);
            }
        }
        if let State::Hashing(hashing) = &mut self.state {
            self.state = State::Idle(join_blocking(hashing).await);
        }
        match self.state {
            State::Idle(_) => Ok(()),
            _ => Err(self.broken()),
        }
    }

    fn broken(&self) -> StoreError {
        let why = io::Error::other("an earlier write failed");
        let path = self.file.as_ref().map_or_else(|| self.inner.layout.staging(), |file| file.path.clone());
        StoreError::io("continue writing", &path, why)
    }
}

/// Creates a new staged file. Blocks.
fn create_file(inner: &Inner, copy: Option<Arc<CopyFile>>) -> Result<StagedFile, StoreError> {
    let path = copy.as_ref().map_or_else(|| inner.layout.new_staged(), |copy| copy.path.clone());
    let created = inner.write_times.time(|| StagedFile::create(path, copy));
    created.inspect_err(|error| inner.write_failures.record(error))
}

/// Hashes a file with an algorithm other than the expected one. Blocks.
fn digest_of(path: &Path, algorithm: Algorithm) -> Result<Digest, StoreError> {
    let file = File::open(path).map_err(|err| StoreError::io("open", path, err))?;
    let (digest, _) = hash_file(&file, algorithm).map_err(|err| StoreError::io("read", path, err))?;
    Ok(digest)
}
