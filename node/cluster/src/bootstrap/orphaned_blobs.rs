//! Detects blobs in a data directory without metadata. A new cluster would delete them as garbage.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

/// Returns whether the data directory has a blob file, in the store or in quarantine. An unreadable directory
/// is assumed to have one.
pub fn has_blobs(data_dir: &Path) -> bool {
    ["blobs", "quarantine"].iter().any(|name| has_file(&data_dir.join(name)).unwrap_or(true))
}

fn has_file(dir: &Path) -> io::Result<bool> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        // `blobs` may be the root of a file system.
        if entry.file_name() != "lost+found" && (!entry.file_type()?.is_dir() || has_file(&entry.path())?) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the message that explains why this node does not bootstrap, and how to proceed.
pub(super) fn advice(data_dir: &Path) -> String {
    format!(
        "the data directory {} has blobs but no metadata, so this node does not bootstrap a new cluster, which would delete \
         them; nothing was deleted. If raft/ was moved, move it back. If the cluster has other nodes, start them and name them \
         with --join. If this was the only node and there is a backup, start it with --bootstrap-with-blobs \
         (cluster.bootstrap_with_blobs) and run `trow restore`. Without a backup, copy blobs/ elsewhere first: that flag starts \
         an empty registry, which deletes the blobs that are not pushed again within gc.grace",
        data_dir.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_directories_are_no_blobs_and_a_quarantined_file_is_one() {
        let data = tempfile::tempdir().unwrap();
        assert!(!has_blobs(data.path()));
        for dir in ["blobs/sha256/00", "quarantine/sha256"] {
            fs::create_dir_all(data.path().join(dir)).unwrap();
        }
        assert!(!has_blobs(data.path()));
        fs::write(data.path().join("quarantine/sha256/00.1"), "").unwrap();
        assert!(has_blobs(data.path()));
    }
}
