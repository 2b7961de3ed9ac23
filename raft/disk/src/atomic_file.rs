//! Atomic replacement of small files.
//!
//! Once a call returns successfully, its effect survives a power failure. After an error, a crash or a power
//! failure during the call, the file has either its old or its new content. There is no locking, so a file
//! must have only one writer at a time. An interrupted call leaves `<name>.tmp`, which the next call removes.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Creates or atomically replaces the file `name` in `dir`. Blocks.
///
/// # Errors
/// After an error, the file has either its old or its new content.
pub fn write(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    write_with_mode(dir, name, bytes, 0o666)
}

/// Like [`write()`], but the file is readable only by its owner.
///
/// # Errors
/// See [`write()`].
pub fn write_secret(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    write_with_mode(dir, name, bytes, 0o600)
}

/// Like [`write()`], but overwrites an existing file in place if the disk has no free block or inode.
///
/// An overwrite is atomic only within one sector, so longer content needs a checksum.
///
/// # Errors
/// See [`write()`].
pub fn write_or_overwrite(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let full = match write(dir, name, bytes) {
        Err(error) if is_disk_full(&error) => error,
        written => return written,
    };
    let _ = fs::remove_file(dir.join(format!("{name}.tmp")));
    let mut file = OpenOptions::new().write(true).open(dir.join(name)).map_err(|_| full)?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_all()
}

/// Returns whether the error means that no block or inode is free, or that a quota is exhausted.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Removes the file `name` from `dir` if it exists. Blocks.
///
/// # Errors
/// After an error, the file may still exist.
pub fn remove(dir: &Path, name: &str) -> io::Result<()> {
    match fs::remove_file(dir.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_dir(dir)),
    }
}

fn write_with_mode(dir: &Path, name: &str, bytes: &[u8], mode: u32) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    // A temporary file left by an interrupted call would keep its old mode.
    match fs::remove_file(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
    file.write_all(bytes)?;
    // Sync before the rename, or a power failure could leave the new name without its content.
    file.sync_all()?;
    fs::rename(&temporary, dir.join(name))?;
    sync_dir(dir)
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn a_reader_sees_each_content_whole_and_never_none() {
        let dir = tempfile::tempdir().unwrap();
        let contents = [vec![b'a'; 300_000], vec![b'b'; 5]];
        write(dir.path(), "f", &contents[0]).unwrap();
        let (done, mut reads) = (AtomicBool::new(false), 0);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for round in 0..100 {
                    write(dir.path(), "f", &contents[round % 2]).unwrap();
                }
                done.store(true, Ordering::Relaxed);
            });
            while !done.load(Ordering::Relaxed) {
                let read = fs::read(dir.path().join("f")).unwrap();
                assert!(contents.contains(&read), "{} bytes, neither of the two contents", read.len());
                reads += 1;
            }
        });
        assert!(reads > 0);
    }

    #[test]
    fn an_attempt_that_fails_leaves_the_file_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), "f", b"old").unwrap();
        fs::create_dir(dir.path().join("f.tmp")).unwrap();
        write(dir.path(), "f", b"new").unwrap_err();
        assert_eq!(fs::read(dir.path().join("f")).unwrap(), b"old");
    }

    #[test]
    fn what_a_killed_attempt_left_is_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("f.tmp"), b"longer than what comes").unwrap();
        write(dir.path(), "f", b"new").unwrap();
        assert_eq!(fs::read(dir.path().join("f")).unwrap(), b"new");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left beside the file");
    }

    #[test]
    fn a_secret_is_for_its_owner_alone() {
        let dir = tempfile::tempdir().unwrap();
        write_secret(dir.path(), "key", b"secret").unwrap();
        let found = fs::metadata(dir.path().join("key")).unwrap().permissions().mode();
        assert_eq!(found & 0o777, 0o600);
    }

    #[test]
    fn what_is_removed_or_never_was_is_not_there() {
        let dir = tempfile::tempdir().unwrap();
        remove(dir.path(), "f").unwrap();
        write(dir.path(), "f", b"x").unwrap();
        remove(dir.path(), "f").unwrap();
        assert!(!dir.path().join("f").exists());
        write(dir.path(), "d/f", b"x").unwrap_err();
        fs::create_dir(dir.path().join("d")).unwrap();
        remove(dir.path(), "d").unwrap_err();
    }
}
