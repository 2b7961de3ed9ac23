//! The metadata of the clusters that this node belonged to before a recovery or a restore.
//!
//! The newest is in `raft.before`, older ones in `raft.before.1` and so on. Switching clusters never deletes
//! one. A purge deletes only the metadata that the current cluster is known to contain.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use trow_raft_disk::atomic_file;
use trow_raft_state::lineage::{Ancestor, Divergence, History};

const NEWEST: &str = "raft.before";
const SUMMARY: &str = "history.json";

/// A summary of a directory of previous metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The cluster and its log.
    pub history: History,
    /// When this node left that cluster.
    pub left_at: SystemTime,
    /// The comparison with the cluster that this node joined. `None` until this node has that cluster's metadata.
    pub comparison: Option<Comparison>,
}

/// Whether previous metadata is still needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Comparison {
    /// The new cluster has every change in it.
    Contained,
    /// It may be the only copy of these changes.
    Diverged(Divergence),
}

impl Summary {
    /// Reads the summary in `dir`. Earlier versions wrote none.
    ///
    /// # Errors
    /// The summary exists but cannot be read.
    pub fn read(dir: &Path) -> io::Result<Option<Summary>> {
        match fs::read(dir.join(SUMMARY)) {
            Ok(text) => Ok(Some(serde_json::from_slice(&text)?)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes it to `dir`, durably.
    ///
    /// # Errors
    /// The disk failed.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        atomic_file::write(dir, SUMMARY, &serde_json::to_vec_pretty(self)?)
    }

    /// Compares the metadata with a cluster that has these `ancestors`. The first result is saved in `dir`.
    pub fn compare(&self, dir: &Path, ancestors: &[Ancestor]) -> Comparison {
        self.comparison.unwrap_or_else(|| {
            let found =
                self.history.divergence(ancestors).map_or(Comparison::Contained, Comparison::Diverged);
            if let Err(error) = (Summary { comparison: Some(found), ..self.clone() }).write(dir) {
                tracing::debug!(dir = %dir.display(), cause = %error, "failed to save the comparison");
            }
            found
        })
    }
}

/// Lists the directories of previous metadata, sorted by name.
///
/// # Errors
/// The data directory cannot be listed.
pub fn list(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(data_dir)? {
        let name = entry?.file_name();
        let suffix = name.to_str().and_then(|name| name.strip_prefix(NEWEST));
        let is_number =
            |suffix: &str| suffix.strip_prefix('.').is_some_and(|rest| rest.parse::<u32>().is_ok());
        if suffix.is_some_and(|suffix| suffix.is_empty() || is_number(suffix)) {
            found.push(data_dir.join(name));
        }
    }
    found.sort();
    Ok(found)
}

/// Renames `raft` to `raft.before`. An existing one gets the first free number.
///
/// # Errors
/// A directory cannot be renamed.
pub fn set_aside(data_dir: &Path, raft: &Path) -> io::Result<()> {
    let newest = data_dir.join(NEWEST);
    if newest.try_exists()? {
        let mut names = (1..u32::MAX).map(|number| data_dir.join(format!("{NEWEST}.{number}")));
        fs::rename(&newest, names.find(|name| !name.exists()).ok_or(ErrorKind::AlreadyExists)?)?;
    }
    atomic_file::remove(raft, "reserve")?;
    fs::rename(raft, newest)
}

/// For a purge: deletes the previous metadata that a cluster with these `ancestors` contains.
///
/// # Errors
/// Some of it may still be there.
pub fn discard_contained(data_dir: &Path, ancestors: &[Ancestor]) -> io::Result<()> {
    for dir in list(data_dir)? {
        let comparison = Summary::read(&dir).map(|summary| Some(summary?.compare(&dir, ancestors)));
        if let Ok(Some(Comparison::Contained)) = comparison {
            fs::remove_dir_all(&dir)?;
        } else {
            tracing::warn!(dir = %dir.display(), "purge skipped previous metadata that may have unrecovered changes");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use trow_raft_state::lineage::LogEnd;
    use trow_raft_types::ClusterId;

    use super::*;

    #[test]
    fn neither_a_second_changeover_nor_a_purge_deletes_changes_that_the_cluster_lacks() {
        let data = tempfile::tempdir().unwrap();
        let (raft, at) = (data.path().join("raft"), |index| LogEnd { index, ..LogEnd::default() });
        for (cluster, last) in [(1, 30), (2, 50), (3, 90)] {
            fs::create_dir(&raft).unwrap();
            let (end, cluster) = (at(last), ClusterId(cluster));
            let history = History { cluster, ancestors: Vec::new(), end, last_change: end };
            Summary { history, left_at: SystemTime::now(), comparison: None }.write(&raft).unwrap();
            set_aside(data.path(), &raft).unwrap();
        }
        let clusters = || -> Vec<u64> {
            let of = |dir: PathBuf| Summary::read(&dir).unwrap().unwrap().history.cluster.0;
            list(data.path()).unwrap().into_iter().map(of).collect()
        };
        assert_eq!(clusters(), [3, 1, 2]);
        let ancestor =
            |(cluster, last)| Ancestor { cluster: ClusterId(cluster), end: at(last), committed: last };
        discard_contained(data.path(), &[(1, 20), (2, 50), (3, 90)].map(ancestor)).unwrap();
        assert_eq!(clusters(), [1]);
    }

    #[test]
    fn a_purge_keeps_previous_metadata_without_a_summary() {
        let data = tempfile::tempdir().unwrap();
        fs::create_dir(data.path().join(NEWEST)).unwrap();
        discard_contained(data.path(), &[]).unwrap();
        assert!(data.path().join(NEWEST).exists());
    }
}
