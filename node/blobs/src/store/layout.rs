//! The layout of the store's files in the data directory.
//!
//! The paths under `blobs/` are documented and must not change. The others are private to the store. Paths are
//! built only from numbers and from digests, which are valid by construction.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use trow_raft_types::{Algorithm, Digest, PartitionId};

pub(super) const ALGORITHMS: [Algorithm; 2] = [Algorithm::Sha256, Algorithm::Sha512];

/// The paths of one store.
pub(super) struct Layout {
    root: PathBuf,
    /// The name of the next staged file.
    next_staged: AtomicU64,
}

impl Layout {
    pub(super) fn new(root: &Path) -> Layout {
        Layout { root: root.to_owned(), next_staged: AtomicU64::new(0) }
    }

    /// The data directory itself.
    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn staging(&self) -> PathBuf {
        self.root.join("staging")
    }

    /// Sets the number of the next staged file.
    pub(super) fn set_next_staged(&self, next: u64) {
        self.next_staged.store(next, Ordering::Relaxed);
    }

    /// Returns a new path in `staging/`.
    pub(super) fn new_staged(&self) -> PathBuf {
        self.staging().join(self.next_staged.fetch_add(1, Ordering::Relaxed).to_string())
    }

    pub(super) fn index(&self) -> PathBuf {
        self.root.join("index.sled")
    }

    pub(super) fn generation(&self) -> PathBuf {
        self.root.join("store.gen")
    }

    /// `blobs/<algorithm>/<first two hex digits>`.
    pub(super) fn blob_dir(&self, algorithm: Algorithm, bucket: u8) -> PathBuf {
        self.path(&["blobs", algorithm.as_str(), &format!("{bucket:02x}")])
    }

    /// `blobs/<algorithm>/<first two hex digits>/<hex>`.
    pub(super) fn blob(&self, digest: &Digest) -> PathBuf {
        let hex = digest.hex();
        self.path(&["blobs", digest.algorithm().as_str(), &hex[..2], &hex])
    }

    /// Builds a path in the data directory with one allocation. Each `join` takes two, and a push needs a dozen
    /// paths.
    fn path(&self, names: &[&str]) -> PathBuf {
        let length = self.root.as_os_str().len() + names.iter().map(|name| 1 + name.len()).sum::<usize>();
        let mut path = PathBuf::with_capacity(length);
        path.push(&self.root);
        path.extend(names);
        path
    }

    /// Returns the size of the blob's file, if it exists.
    pub(super) fn blob_size(&self, digest: &Digest) -> Option<u64> {
        Some(fs::metadata(self.blob(digest)).ok()?.len())
    }

    pub(super) fn sidecar_dir(&self, algorithm: Algorithm, bucket: u8) -> PathBuf {
        self.root.join("checksums").join(algorithm.as_str()).join(format!("{bucket:02x}"))
    }

    pub(super) fn sidecar(&self, digest: &Digest) -> PathBuf {
        self.sidecar_dir(digest.algorithm(), bucket(digest)).join(format!("{}.crc", digest.hex()))
    }

    /// Returns the directories that every store eventually needs. They are created at startup rather than by a push.
    pub(super) fn common_dirs(&self) -> impl Iterator<Item = PathBuf> {
        let algorithm = Algorithm::Sha256;
        (0..=u8::MAX)
            .flat_map(move |bucket| [self.blob_dir(algorithm, bucket), self.sidecar_dir(algorithm, bucket)])
    }

    pub(super) fn quarantine_dir(&self, algorithm: Algorithm) -> PathBuf {
        self.root.join("quarantine").join(algorithm.as_str())
    }

    /// Whether there is no blob at all.
    ///
    /// # Errors
    /// A directory exists but cannot be read.
    pub(super) fn is_empty(&self) -> io::Result<bool> {
        for bucket in 0..=u8::MAX {
            for algorithm in ALGORITHMS {
                let mut entries = match fs::read_dir(self.blob_dir(algorithm, bucket)) {
                    Ok(entries) => entries,
                    Err(err) if err.kind() == io::ErrorKind::NotFound => continue,
                    Err(err) => return Err(err),
                };
                if entries.next().transpose()?.is_some() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// The blobs in the directories of `bucket`, unordered.
    ///
    /// # Errors
    /// A directory exists but cannot be read.
    pub(super) fn list(&self, bucket: u8) -> io::Result<Vec<Digest>> {
        let mut found = Vec::new();
        for algorithm in ALGORITHMS {
            let entries = match fs::read_dir(self.blob_dir(algorithm, bucket)) {
                Ok(entries) => entries,
                Err(err) if err.kind() == io::ErrorKind::NotFound => continue,
                Err(err) => return Err(err),
            };
            for entry in entries {
                let name = entry?.file_name();
                let text = format!("{}:{}", algorithm.as_str(), name.to_string_lossy());
                // Ignore files whose names are not digests.
                found.extend(text.parse::<Digest>());
            }
        }
        Ok(found)
    }
}

/// Returns a blob's bucket: the first byte of its digest, which names the directory of its files.
pub(super) fn bucket(digest: &Digest) -> u8 {
    digest.as_bytes()[0]
}

/// Returns the bucket that contains a partition. A partition is the first ten bits of a digest.
pub fn bucket_of_partition(id: PartitionId) -> u8 {
    (id.index() >> 2) as u8
}

/// Returns the four partitions in a bucket.
pub fn partitions_of_bucket(bucket: u8) -> impl Iterator<Item = PartitionId> {
    (0..4).filter_map(move |low| PartitionId::new(u16::from(bucket) << 2 | low))
}
