//! Tracks the blobs that this store has promised to keep, by generation.
//!
//! A node acknowledges a blob with evidence that includes the store's generation. A fence commits a new
//! generation and invalidates all earlier evidence. After a fence, a blob may therefore be unlinked unless it
//! was acknowledged again. A blob that the metadata does not list yet is kept for two fences, because its
//! evidence may be about to be renewed.
//!
//! Invariant: every digest with evidence from the current generation is in the ledger. Acknowledgements and
//! lookups both happen under the digest's lock.
//!
//! `store.gen` contains the highest generation that this store may ever have proposed, and is written before the
//! proposal. Otherwise, a process that starts with stale metadata could propose a generation in which an earlier
//! process acknowledged blobs, and then unlink them.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use trow_raft_types::{Digest, Generation};

use super::error::StoreError;
use super::sync;

/// How long after an acknowledgement the blob's commit may be in flight. Uploads retry it for 15 s.
const IN_FLIGHT: Duration = Duration::from_secs(60);

/// Whether a blob was acknowledged in the last two generations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Acknowledged {
    /// Acknowledged in the current generation, so valid evidence may exist.
    pub current: bool,
    /// Acknowledged in the previous generation, so new evidence may be about to be requested.
    pub previous: bool,
}

/// The acknowledgements of this process.
pub struct Ledger {
    root: PathBuf,
    file: PathBuf,
    inner: Mutex<Inner>,
}

struct Inner {
    /// The highest generation in which an earlier process can have acknowledged anything.
    at_start: Generation,
    current: Generation,
    /// The generation in `store.gen`.
    reserved: Generation,
    now: HashSet<Digest>,
    before: HashSet<Digest>,
    /// When blobs were last acknowledged. Entries older than [`IN_FLIGHT`] are dropped at each fence.
    recent: HashMap<Digest, Instant>,
}

impl Ledger {
    /// Reads `file`, which is in the directory `root`, or starts at generation 1.
    pub(super) fn open(root: &Path, file: &Path) -> Result<Ledger, StoreError> {
        let damaged = |why| StoreError::Corrupt { path: file.to_owned(), why };
        let generation = match fs::read_to_string(file) {
            Ok(text) => {
                let number = text.trim_end().parse().map(Generation);
                number.map_err(|_| damaged("not a number"))?
            }
            Err(err) if err.kind() == io::ErrorKind::InvalidData => return Err(damaged("not a text file")),
            Err(err) if err.kind() == io::ErrorKind::NotFound => {
                write(root, file, Generation(1))?;
                Generation(1)
            }
            Err(err) => return Err(StoreError::io("read", file, err)),
        };
        let inner = Inner {
            at_start: generation,
            current: generation,
            reserved: generation,
            now: HashSet::new(),
            before: HashSet::new(),
            recent: HashMap::new(),
        };
        Ok(Ledger { root: root.to_owned(), file: file.to_owned(), inner: Mutex::new(inner) })
    }

    /// Returns the current generation.
    pub(super) fn generation(&self) -> Generation {
        self.inner.lock().current
    }

    /// Returns whether the acknowledgements of earlier processes are invalidated, so that this ledger contains every
    /// valid one.
    pub fn is_fenced(&self) -> bool {
        let inner = self.inner.lock();
        inner.current > inner.at_start
    }

    /// Returns the number of blobs acknowledged in the current generation.
    pub fn count(&self) -> usize {
        self.inner.lock().now.len()
    }

    /// Returns the blob's acknowledgements. The result may be stale immediately unless the digest's lock is held,
    /// as in [`Store::delete`](super::Store::delete).
    pub fn acknowledged(&self, digest: &Digest) -> Acknowledged {
        let inner = self.inner.lock();
        Acknowledged { current: inner.now.contains(digest), previous: inner.before.contains(digest) }
    }

    /// Returns whether the blob was acknowledged so recently that its commit may be in flight, regardless of fences.
    pub(super) fn is_recent(&self, digest: &Digest) -> bool {
        self.inner.lock().recent.get(digest).is_some_and(|at| at.elapsed() < IN_FLIGHT)
    }

    /// All blobs for which [`Ledger::is_recent`] holds.
    pub(super) fn recent(&self) -> BTreeSet<Digest> {
        self.inner
            .lock()
            .recent
            .iter()
            .filter(|(_, at)| at.elapsed() < IN_FLIGHT)
            .map(|(digest, _)| *digest)
            .collect()
    }

    /// Acknowledges a blob. The caller holds the digest's lock.
    pub(super) fn acknowledge(&self, digest: &Digest) -> Generation {
        let mut inner = self.inner.lock();
        inner.now.insert(*digest);
        inner.recent.insert(*digest, Instant::now());
        inner.current
    }

    /// Durably reserves a generation that this store has never used, for one fence. `committed` is the store's
    /// generation in the metadata. Blocks.
    pub(super) fn reserve(&self, committed: Generation) -> Result<Generation, StoreError> {
        let mut inner = self.inner.lock();
        let next = Generation(inner.reserved.max(inner.current).max(committed).0 + 1);
        write(&self.root, &self.file, next)?;
        inner.reserved = next;
        Ok(next)
    }

    /// Switches to the committed generation `committed`. Older generations are ignored.
    pub fn adopt(&self, committed: Generation) {
        let mut inner = self.inner.lock();
        if committed > inner.current {
            inner.current = committed;
            inner.before = std::mem::take(&mut inner.now);
            inner.recent.retain(|_, at| at.elapsed() < IN_FLIGHT);
        }
    }
}

/// Replaces the file. It does not use `atomic_file`, because a failed fsync must terminate the process.
fn write(root: &Path, file: &Path, generation: Generation) -> Result<(), StoreError> {
    let (new, text) = (file.with_extension("gen.new"), format!("{generation}\n"));
    let write_to = |path: &Path, create| {
        let out = fs::File::options().write(true).create(create).truncate(create).open(path);
        let mut out = out.map_err(|err| StoreError::io("open", path, err))?;
        out.write_all(text.as_bytes()).map_err(|err| StoreError::io("write", path, err))?;
        sync::file(&out, path);
        Ok(())
    };
    let rename = |()| fs::rename(&new, file).map_err(|err| StoreError::io("rename", &new, err));
    match write_to(&new, true).and_then(rename) {
        // Deletion needs a fence, so this must work on a full disk. The number fits in one sector and never shrinks.
        Err(StoreError::NoSpace) if file.exists() => write_to(file, false),
        replaced => replaced.and_then(|()| sync::directory(root)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(dir: &Path) -> Ledger {
        Ledger::open(dir, &dir.join("store.gen")).unwrap()
    }

    #[test]
    fn no_generation_is_ever_reserved_twice() {
        let dir = tempfile::tempdir().unwrap();
        let first = open(dir.path());
        assert_eq!(first.generation(), Generation(1));
        let fence = first.reserve(Generation(1)).unwrap();
        assert_eq!(fence, Generation(2));
        // It died before it heard what became of the fence; the state still says 1.
        let second = open(dir.path());
        assert_eq!(second.reserve(Generation(1)).unwrap(), Generation(3));
        assert_eq!(second.reserve(Generation(9)).unwrap(), Generation(10));
    }

    #[test]
    fn a_damaged_generation_is_named_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("store.gen");
        for damage in [b"\xff\xfe".as_slice(), b"many"] {
            fs::write(&file, damage).unwrap();
            let refused = Ledger::open(dir.path(), &file).err().unwrap().to_string();
            assert!(refused.contains("store.gen is corrupt") && refused.contains("restore it"), "{refused}");
            assert_eq!(fs::read(&file).unwrap(), damage);
        }
    }

    #[test]
    fn a_fence_moves_what_was_acknowledged_one_generation_back() {
        let dir = tempfile::tempdir().unwrap();
        let ledger = open(dir.path());
        let digest = Digest::sha256(b"x");
        assert_eq!(ledger.acknowledge(&digest), Generation(1));
        assert_eq!(ledger.acknowledged(&digest), Acknowledged { current: true, previous: false });
        ledger.adopt(Generation(1));
        assert!(!ledger.is_fenced(), "an earlier process acknowledged in it");
        ledger.adopt(Generation(2));
        assert!(ledger.is_fenced());
        ledger.adopt(Generation(2));
        assert_eq!(ledger.acknowledged(&digest), Acknowledged { current: false, previous: true });
        ledger.adopt(Generation(3));
        assert_eq!(ledger.acknowledged(&digest), Acknowledged::default());
    }
}
