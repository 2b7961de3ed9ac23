//! Removes the files that a DaemonSet wrote.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::cli::node_config::config_file::{ConfigFile, Existing, managed_by};
use crate::cli::node_config::{containerd, containers};

/// Removes the files under `dir` that `daemonset` manages, except those in `kept`, and directories that become
/// empty. Failures are logged.
pub(super) fn remove(dir: &Path, daemonset: &str, kept: &BTreeSet<PathBuf>) {
    let folders = match fs::read_dir(dir) {
        Ok(entries) => entries.filter_map(|entry| Some(entry.ok()?.path())),
        Err(error) if error.kind() == ErrorKind::NotFound => return,
        Err(error) => {
            tracing::warn!(dir = %dir.display(), cause = %error, "failed to list mirror configuration files");
            return;
        }
    };
    for folder in folders {
        for name in [containerd::HOSTS, containers::CONF] {
            let file = folder.join(name);
            let is_own = |text: String| managed_by(&text) == Some(daemonset);
            if kept.contains(&file) || !fs::read_to_string(&file).is_ok_and(is_own) {
                continue;
            }
            remove_file(&file);
            if name == containerd::HOSTS {
                remove_file(&folder.join(containerd::CA));
                // This fails if the directory is not empty.
                let _ = fs::remove_dir(&folder);
            }
        }
    }
}

/// Removes CA files that are in their own directories, as for CRI-O.
pub(super) fn remove_cas(dir: &Path, files: &[ConfigFile]) {
    for file in files.iter().filter(|file| file.existing == Existing::Replace) {
        let path = dir.join(&file.path);
        // The CA belongs to an unmanaged hosts.toml.
        if path.with_file_name(containerd::HOSTS).exists() {
            continue;
        }
        remove_file(&path);
        let _ = path.parent().map(fs::remove_dir);
    }
}

fn remove_file(file: &Path) {
    match fs::remove_file(file) {
        Ok(()) => tracing::info!(file = %file.display(), "removed"),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(file = %file.display(), cause = %error, "failed to remove mirror configuration file")
        }
    }
}
