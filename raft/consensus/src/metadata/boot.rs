//! Counts the starts of this node. With the node and a sequence number, the count identifies a proposal.

use std::path::Path;
use std::{fs, io};

use trow_raft_disk::atomic_file;

const FILE: &str = "boot";
/// How far a lost counter skips ahead of what the state has seen. The log may still hold proposals of later
/// starts that are not applied yet.
const SKIP: u64 = 1 << 16;

/// Counts this start, durably, and returns its number.
///
/// It is greater than that of every earlier process on this directory, so that a proposal that one of those
/// left under way is not taken for one of this process. `seen` is the latest start whose proposals the state
/// has seen. With a lower number each of our proposals would be refused.
///
/// # Errors
/// The file does not hold a number, or cannot be written.
pub(super) fn count(dir: &Path, seen: Option<u64>) -> io::Result<u64> {
    let last = match fs::read_to_string(dir.join(FILE)) {
        Ok(text) => text.trim().parse::<u64>().map_err(io::Error::other)?.max(seen.unwrap_or(0)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            seen.map_or(0, |seen| seen.saturating_add(SKIP))
        }
        Err(error) => return Err(error),
    };
    // A node must start on a full disk, or nothing can be deleted.
    atomic_file::write_or_overwrite(dir, FILE, format!("{}\n", last + 1).as_bytes())?;
    Ok(last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_or_old_counter_goes_on_beyond_what_the_state_has_seen() {
        let dir = tempfile::TempDir::new().unwrap();
        assert_eq!(count(dir.path(), None).unwrap(), 1);
        assert_eq!(count(dir.path(), Some(1)).unwrap(), 2);
        assert_eq!(count(dir.path(), Some(9)).unwrap(), 10);
        fs::remove_file(dir.path().join(FILE)).unwrap();
        assert!(count(dir.path(), Some(10)).unwrap() > 10 + 1000);
        fs::write(dir.path().join(FILE), "x").unwrap();
        assert!(count(dir.path(), Some(10)).is_err());
    }
}
