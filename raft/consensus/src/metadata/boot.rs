//! The node's boot counter. A proposal is identified by its node ID, boot number and sequence number.

use std::path::Path;
use std::{fs, io};

use trow_raft_disk::atomic_file;

const FILE: &str = "boot";
/// The margin added to the last applied boot number if the counter file is lost. The log may still contain
/// unapplied proposals from later boots.
const LOST_COUNTER_MARGIN: u64 = 1 << 16;

/// Durably increments the boot counter and returns the new value.
///
/// The value exceeds that of every earlier process in this directory, so their in-flight proposals cannot
/// be mistaken for ours. It also exceeds `seen`, the latest boot whose proposals were applied. With a lower
/// number, all our proposals would be rejected.
///
/// # Errors
/// Fails if the file does not contain a number or cannot be written.
pub(super) fn increment(dir: &Path, seen: Option<u64>) -> io::Result<u64> {
    let last = match fs::read_to_string(dir.join(FILE)) {
        Ok(text) => text.trim().parse::<u64>().map_err(io::Error::other)?.max(seen.unwrap_or(0)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            seen.map_or(0, |seen| seen.saturating_add(LOST_COUNTER_MARGIN))
        }
        Err(error) => return Err(error),
    };
    // A node must be able to start on a full disk, or nothing could be deleted to free space.
    atomic_file::write_or_overwrite(dir, FILE, format!("{}\n", last + 1).as_bytes())?;
    Ok(last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_or_old_counter_goes_on_beyond_what_the_state_has_seen() {
        let dir = tempfile::TempDir::new().unwrap();
        assert_eq!(increment(dir.path(), None).unwrap(), 1);
        assert_eq!(increment(dir.path(), Some(1)).unwrap(), 2);
        assert_eq!(increment(dir.path(), Some(9)).unwrap(), 10);
        fs::remove_file(dir.path().join(FILE)).unwrap();
        assert!(increment(dir.path(), Some(10)).unwrap() > 10 + 1000);
        fs::write(dir.path().join(FILE), "x").unwrap();
        assert!(increment(dir.path(), Some(10)).is_err());
    }
}
