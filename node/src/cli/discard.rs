//! `trow discard`: deletes a directory left by a recovery or a salvage. The container image has no `rm`.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use trow_cli::failure::Failure;
use trow_cli::output::print_line;
use trow_cluster::previous;

use crate::salvage;

const EXAMPLES: &str = "\
Examples:

  trow discard data/raft.before
  kubectl exec trow-1 -- trow discard /data/raft.before

Run it on the node, which may keep running. It cannot be undone, so run `trow salvage` and
follow its output first. See docs/operations/lost-quorum.md.";

/// `trow discard`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Discard {
    /// A raft.before directory in a data directory, or a directory that `trow salvage` wrote
    dir: PathBuf,
}

impl Discard {
    pub(super) fn run(self) -> Result<(), Failure> {
        discard(&self.dir)?;
        print_line(&format!("Deleted {}.", self.dir.display()))
    }
}

fn discard(named: &Path) -> Result<(), Failure> {
    let failed = |why| Failure::Failed(format!("failed to delete {}: {why}", named.display()));
    let dir = named.canonicalize().map_err(failed)?;
    let is_previous =
        dir.parent().is_some_and(|parent| previous::list(parent).is_ok_and(|all| all.contains(&dir)));
    if !is_previous && !dir.join(salvage::MARKER).exists() {
        return Err(Failure::Usage(format!(
            "{} was not deleted: specify raft.before in a data directory, or a directory that `trow salvage` wrote",
            named.display()
        )));
    }
    if !is_previous {
        for entry in fs::read_dir(&dir).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            if !name.to_str().is_some_and(is_salvage_output) {
                return Err(Failure::Failed(format!(
                    "{} was not deleted, because `trow salvage` did not write {name:?}: move that out first",
                    named.display()
                )));
            }
        }
    }
    fs::remove_dir_all(&dir).map_err(failed)
}

/// Returns whether `trow salvage` writes this name, including the temporary files of an interrupted run.
fn is_salvage_output(name: &str) -> bool {
    let prefixes = ["oci-layout", "index.json", "trow-", ".tmp"];
    name == "blobs" || (name != "trow-backups" && prefixes.iter().any(|prefix| name.starts_with(prefix)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_previous_metadata_and_salvaged_layouts_are_deleted() {
        let data = tempfile::tempdir().unwrap();
        let path = |name: &str| data.path().join(name);
        for name in ["raft", "blobs", "raft.before", "raft.before.2", "salvaged"] {
            fs::create_dir_all(path(name).join("state")).unwrap();
        }
        fs::write(path("salvaged").join(salvage::MARKER), "").unwrap();
        std::os::unix::fs::symlink("raft", path("raft.before.1")).unwrap();
        for name in ["", "raft", "blobs", "raft.before/..", "raft.before/state", "raft.before.1/"] {
            assert!(matches!(discard(&path(name)), Err(Failure::Usage(_))) && path(name).exists(), "{name}");
        }
        for other in ["salvaged/state", "salvaged/trow-backups"] {
            fs::create_dir_all(path(other)).unwrap();
            assert!(discard(&path("salvaged")).is_err(), "{other}");
            fs::remove_dir(path(other)).unwrap();
        }
        for name in ["raft.before/", "raft.before.2", "salvaged"] {
            assert!(discard(&path(name)).is_ok() && !path(name).exists(), "{name}");
        }
    }
}
