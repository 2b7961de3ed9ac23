//! The invariant that no procedure destroys the last copy.
//!
//! If an intact copy of a blob that an undeleted image needs existed on any disk or in any backup when the operator
//! began a documented procedure, one still exists afterwards.
//!
//! Only files are examined, never what the cluster reports. A copy is any file named after the blob that has its bytes,
//! wherever it is: in `blobs/`, in quarantine or in a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use trow_raft_types::Digest;

use super::testbed::FILLER;

/// The length of a SHA-256 digest in hex.
const HEX: usize = 64;

/// The blobs that had an intact copy when a procedure began.
#[derive(Debug, Default)]
pub(super) struct LastCopies {
    /// For each blob, one such copy and the last procedure before which it was seen.
    seen: BTreeMap<Digest, (PathBuf, &'static str)>,
}

impl LastCopies {
    /// Records which of the `needed` blobs have an intact copy below `dirs`, as `procedure` begins.
    pub(super) fn before(&mut self, procedure: &'static str, needed: &BTreeSet<Digest>, dirs: &[PathBuf]) {
        self.seen
            .extend(intact_copies(needed, dirs).into_iter().map(|(blob, file)| (blob, (file, procedure))));
    }

    /// Describes the recorded blobs that are still `needed` and have no intact copy below `dirs`, if there are any.
    pub(super) fn violation(&self, needed: &BTreeSet<Digest>, dirs: &[PathBuf]) -> Option<String> {
        let mut lost: BTreeSet<Digest> =
            self.seen.keys().filter(|blob| needed.contains(blob)).copied().collect();
        // One scan can miss a copy that is being moved.
        for _ in 0..2 {
            let found = intact_copies(&lost, dirs);
            lost.retain(|blob| !found.contains_key(blob));
        }
        let first = lost.first()?;
        let (file, procedure) = &self.seen[first];
        let (count, file) = (lost.len(), file.display());
        Some(format!("{count} blobs have no intact copy left; {first} had one before {procedure}, at {file}"))
    }
}

/// Returns the files below `dir` whose content matches the digest in their name.
pub(super) fn intact_files(dir: &Path) -> Vec<PathBuf> {
    blob_files(dir).into_iter().filter(|(hex, file)| has_digest(file, hex)).map(|(_, file)| file).collect()
}

/// One intact copy of each of `blobs` that has any.
fn intact_copies(blobs: &BTreeSet<Digest>, dirs: &[PathBuf]) -> BTreeMap<Digest, PathBuf> {
    let mut wanted: BTreeMap<String, Digest> = blobs.iter().map(|blob| (blob.hex(), *blob)).collect();
    let mut found = BTreeMap::new();
    for (hex, file) in dirs.iter().flat_map(|dir| blob_files(dir)) {
        if wanted.contains_key(&hex) && has_digest(&file, &hex) {
            found.extend(wanted.remove(&hex).map(|blob| (blob, file)));
        }
    }
    found
}

fn has_digest(file: &Path, hex: &str) -> bool {
    std::fs::read(file).is_ok_and(|bytes| Digest::sha256(&bytes).hex() == hex)
}

/// Returns the files below `dir` whose names are long enough to start with a digest, each with that prefix. Unreadable
/// directories are skipped.
fn blob_files(dir: &Path) -> Vec<(String, PathBuf)> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) && name != FILLER {
            files.extend(blob_files(&entry.path()));
        } else if let Some(hex) = name.get(..HEX) {
            files.push((hex.to_owned(), entry.path()));
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::*;

    const BYTES: &[u8] = b"a layer";

    /// A node and a backup that each have a copy, as recorded before a backup.
    struct Fixture {
        root: TempDir,
        needed: BTreeSet<Digest>,
        copies: LastCopies,
    }

    impl Fixture {
        fn new() -> Fixture {
            let needed = BTreeSet::from([Digest::sha256(BYTES), Digest::sha256(b"never stored")]);
            let mut fixture =
                Fixture { root: TempDir::new().unwrap(), needed, copies: LastCopies::default() };
            for dir in ["n1/blobs", "backup/blobs"] {
                fs::write(fixture.file(dir), BYTES).unwrap();
            }
            let dirs = fixture.dirs();
            fixture.copies.before("trow backup", &fixture.needed, &dirs);
            fixture
        }

        fn file(&self, dir: &str) -> PathBuf {
            let dir = self.root.path().join(dir);
            fs::create_dir_all(&dir).unwrap();
            dir.join(Digest::sha256(BYTES).hex())
        }

        fn dirs(&self) -> Vec<PathBuf> {
            ["n1", "backup"].map(|dir| self.root.path().join(dir)).into()
        }

        fn violation(&self) -> Option<String> {
            self.copies.violation(&self.needed, &self.dirs())
        }
    }

    #[test]
    fn pruning_the_last_intact_copy_from_a_backup_is_a_violation() {
        let fixture = Fixture::new();
        fs::write(fixture.file("n1/blobs"), b"corrupt").unwrap();
        assert_eq!(fixture.violation(), None, "the backup has a copy");
        fs::remove_file(fixture.file("backup/blobs")).unwrap();
        let violation = fixture.violation().expect("only a corrupt copy is left");
        assert!(violation.starts_with("1 blobs") && violation.contains("trow backup"), "{violation}");
    }

    #[test]
    fn an_intact_file_in_quarantine_is_a_copy() {
        let fixture = Fixture::new();
        let quarantined = fixture.file("n1/quarantine").with_extension("1700000000");
        fs::rename(fixture.file("n1/blobs"), &quarantined).unwrap();
        fs::remove_file(fixture.file("backup/blobs")).unwrap();
        assert_eq!(fixture.violation(), None);
        assert_eq!(intact_files(fixture.root.path()), [quarantined]);
    }

    #[test]
    fn the_blobs_of_a_deleted_image_may_be_deleted() {
        let mut fixture = Fixture::new();
        fixture.dirs().iter().try_for_each(fs::remove_dir_all).unwrap();
        assert!(fixture.violation().is_some());
        fixture.needed.remove(&Digest::sha256(BYTES));
        assert_eq!(fixture.violation(), None);
    }
}
