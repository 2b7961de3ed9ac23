//! Deletes old backups and their files. As on a node, deleting a file requires evidence.
//!
//! The evidence is that a backup lists the file and a later state of the same history does not, which shows that
//! the cluster has deleted it. Two cases lack that evidence, and are kept for `gc.grace` of cluster time after
//! they are first found:
//!
//! - a backup that no later state descends from, as after a recovery from a stale survivor or a rollback;
//! - a file that no readable backup lists.
//!
//! The file of a blob that the cluster has lost is needed by every backup that lists the blob. The backups of
//! another cluster are deleted only on request, even if the disk is full: see [`writers`].

use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};
use trow_api_admin::types::backup::ClusterHistory;
use trow_layout::LayoutError;
use trow_raft_types::{ClusterId, Digest};

use super::{Backup, BackupDescription, BackupDir, ClusterBackups, Contents, Lineage, writers};
use crate::backup_storage::{DESCRIPTIONS, Storage, Writer, file_state};
use crate::failure::Failure;

/// The file of running grace periods, next to the descriptions. If it is lost, every grace period restarts.
const PENDING: &str = "pending-deletion.json";
/// The number of files deleted after each check of the lock.
const BATCH: usize = 1000;

/// The parameters for pruning.
pub struct PruneOptions {
    /// The number of most recent backups to keep.
    pub keep: usize,
    /// The cluster being backed up.
    pub cluster: ClusterId,
    /// Whether the backups of other clusters count towards `keep`, and are deleted without evidence.
    pub includes_others: bool,
    /// The history of the cluster being backed up. Earlier versions do not report it, in which case nothing is
    /// deleted without evidence.
    pub history: Option<ClusterHistory>,
    /// The files that unfinished attempts of this run have listed.
    pub attempted: HashSet<Digest>,
    /// Whether this run has written its description. Until then it needs the files in `attempted`.
    pub is_finished: bool,
    /// Backups are deleted only if that frees at least this many bytes.
    pub must_free: u64,
}

/// The result of pruning.
#[derive(Debug, Default, Serialize)]
pub struct PruneResult {
    /// The backups that were deleted.
    pub removed: Vec<String>,
    /// The backups that are kept for the grace period, although they are not among the newest.
    pub retained: Vec<String>,
    /// The number of files that no backup lists and that are kept for the grace period.
    pub unknown_files: u64,
    /// The other clusters whose backups are kept.
    pub other_clusters: Vec<ClusterBackups>,
}

impl BackupDir {
    /// Deletes all but the newest `keep` backups, and the files that no remaining backup needs. `check_lock`
    /// is called before each batch of deletions, and fails if another writer may have started.
    ///
    /// # Errors
    /// Fails on an I/O error, or if one of the newest backups is unreadable. In that case nothing is deleted,
    /// because the files that it needs are unknown.
    pub async fn prune(
        &self,
        writer: &dyn Writer,
        pruning: PruneOptions,
        check_lock: &impl AsyncFn() -> Result<(), Failure>,
    ) -> Result<PruneResult, Failure> {
        let all = self.names().await?;
        let backups = self.read_all(&all).await?;
        let Selection { protected, newest, old, given_up } = select(&all, &backups, &pruning);
        let (mut needed, mut deleted_by_cluster) = (HashSet::<Digest>::new(), HashSet::<Digest>::new());
        match pruning.is_finished {
            true => deleted_by_cluster.extend(&pruning.attempted),
            false => needed.extend(&pruning.attempted),
        }
        // Only a readable backup is evidence for earlier ones.
        let mut later = Vec::new();
        for name in newest {
            let (description, files) = self.read_files(name).await?;
            needed.extend(files);
            later.push(description);
        }

        let mut grace = Grace::load(&*self.storage, pruning.history.as_ref()).await?;
        let (mut pruned, mut retains_unreadable) = (PruneResult::default(), false);
        for name in protected {
            let files = file_state(self.read_files(name).await)?.ok().map(|(_, files)| files);
            retains_unreadable |= files.is_none();
            needed.extend(files.unwrap_or_default());
        }
        for name in old.iter().copied().rev() {
            let (description, files) = file_state(self.read_files(name).await)?.ok().unzip();
            let is_continued = |backup| is_superseded(name, backup, &later, pruning.history.as_ref());
            if given_up.contains(&name)
                || description.as_ref().is_some_and(is_continued)
                || grace.has_expired(name)
            {
                deleted_by_cluster.extend(files.unwrap_or_default());
                pruned.removed.insert(0, name.clone());
            } else {
                retains_unreadable |= files.is_none();
                needed.extend(files.unwrap_or_default());
                pruned.retained.insert(0, name.clone());
            }
            later.extend(description);
        }
        // The error may be transient, and that backup may need any file.
        if retains_unreadable {
            deleted_by_cluster.clear();
        }

        let mut unneeded: Vec<Digest> = self.storage.blobs().await?.into_keys().collect();
        unneeded.retain(|digest| !needed.contains(digest));
        if !pruning.includes_others {
            pruned.other_clusters = writers::by_cluster(&backups);
            pruned.other_clusters.retain(|other| other.cluster_id != pruning.cluster);
        }
        // An unfinished backup of another cluster may need a file that no backup lists.
        let is_shared = !pruned.other_clusters.is_empty();
        let (deletable, unknown): (Vec<Digest>, _) = unneeded.into_iter().partition(|digest| {
            deleted_by_cluster.contains(digest) || (!is_shared && grace.has_expired(&digest.to_string()))
        });
        if !pruned.removed.is_empty()
            && pruning.must_free > 0
            && writer.disk_usage(&deletable) < pruning.must_free
        {
            return Box::pin(self.prune(writer, PruneOptions { keep: usize::MAX, ..pruning }, check_lock))
                .await;
        }
        pruned.unknown_files = unknown.len() as u64;
        for name in &pruned.removed {
            check_lock().await?;
            writer.remove(&format!("{name}.json")).await?;
        }
        for batch in deletable.chunks(BATCH) {
            check_lock().await?;
            self.check_alone(&all, pruning.is_finished).await?;
            writer.remove_blobs(batch).await?;
        }
        // If this fails, as on a full disk, the grace periods restart with the next run.
        if grace.save(writer).await.is_err() {
            let _ = writer.remove(PENDING).await;
        }
        Ok(pruned)
    }

    /// Fails if a backup has appeared besides the `known` ones, or one has started since this run's `is_finished`.
    async fn check_alone(&self, known: &[String], is_finished: bool) -> Result<(), Failure> {
        let is_running = is_finished && self.storage.unfinished().await?.is_some();
        if is_running || self.names().await?.iter().any(|name| !known.contains(name)) {
            return Err(Failure::Failed("another backup is writing to this destination".to_owned()));
        }
        Ok(())
    }

    /// Returns a backup's description, and every file that restoring it would use if present.
    async fn read_files(&self, name: &str) -> Result<(BackupDescription, Vec<Digest>), LayoutError> {
        let description = self.read(name).await?.description;
        let contents = Contents::read(&*self.storage, description.metadata).await?;
        let files = contents.files().chain(contents.lost_blobs()).chain([description.metadata]);
        Ok((description, files.map(|file| file.digest).collect()))
    }
}

/// The names of the backups, oldest first, by what pruning may do with them.
struct Selection<'n> {
    /// Those of other clusters, which are kept.
    protected: Vec<&'n String>,
    /// The backups that count towards `keep`.
    newest: Vec<&'n String>,
    /// The rest.
    old: Vec<&'n String>,
    /// The backups that need no evidence once they are among the old ones.
    given_up: Vec<&'n String>,
}

fn select<'n>(all: &'n [String], readable: &'n [Backup], pruning: &PruneOptions) -> Selection<'n> {
    let (own, foreign): (Vec<&Backup>, Vec<_>) =
        readable.iter().partition(|backup| backup.description.cluster_id == pruning.cluster);
    // An unreadable backup may belong to any cluster that has written here.
    let is_prunable = |name: &&String| {
        pruning.includes_others || foreign.is_empty() || own.iter().any(|backup| backup.name == **name)
    };
    let (mut old, protected): (Vec<_>, Vec<_>) = all.iter().partition(is_prunable);
    let newest = old.split_off(old.len().saturating_sub(pruning.keep));
    // An ancestor's backup may have the images that a recovery has left out.
    let lineage = pruning.history.as_ref().map(Lineage::new).unwrap_or_default();
    let unrelated =
        foreign.iter().filter(|backup| lineage.inherited_from(backup.description.cluster_id).is_none());
    let given_up = unrelated.map(|backup| &backup.name).collect();
    Selection { protected, newest, old, given_up }
}

/// Returns whether one of the `later` backups, or the cluster itself, has every log entry that `backup` has.
fn is_superseded(
    name: &String,
    backup: &BackupDescription,
    later: &[BackupDescription],
    history: Option<&ClusterHistory>,
) -> bool {
    let replaced = history.into_iter().flat_map(|history| history.replaced.iter().copied());
    let mut positions = later.iter().map(|later| (later.cluster_id, later.log_id)).chain(replaced);
    let is_rolled_back = later.iter().any(|later| later.rolled_back.contains(name));
    (!is_rolled_back
        && positions.any(|(cluster, log_id)| cluster == backup.cluster_id && log_id >= backup.log_id))
        || history.is_some_and(|history| history.restored_from == Some(backup.id))
}

/// The cluster time at which each backup or file was first found without evidence, by name or digest.
#[derive(Default, Serialize, Deserialize)]
struct Pending {
    cluster_id: ClusterId,
    since_ms: BTreeMap<String, u64>,
}

/// The grace periods that earlier runs started, and those that are still running after this one.
struct Grace<'h> {
    history: Option<&'h ClusterHistory>,
    earlier: BTreeMap<String, u64>,
    running: BTreeMap<String, u64>,
}

impl<'h> Grace<'h> {
    async fn load(
        storage: &dyn Storage,
        history: Option<&'h ClusterHistory>,
    ) -> Result<Grace<'h>, LayoutError> {
        let json = file_state(storage.read(&format!("{DESCRIPTIONS}/{PENDING}")).await)?.unwrap_or_default();
        let pending: Pending = serde_json::from_slice(&json).unwrap_or_default();
        let has_same_clock = history.is_some_and(|history| history.cluster_id == pending.cluster_id);
        let earlier = if has_same_clock { pending.since_ms } else { BTreeMap::new() };
        Ok(Grace { history, earlier, running: BTreeMap::new() })
    }

    /// Returns whether the grace period of `item` has expired. Starts it now if no earlier run has.
    fn has_expired(&mut self, item: &str) -> bool {
        let Some(ClusterHistory { time_ms, grace_ms, .. }) = self.history else { return false };
        let since = self.earlier.get(item).copied();
        let is_over = since.is_some_and(|since| time_ms.saturating_sub(since) > *grace_ms);
        if !is_over {
            self.running.insert(item.to_owned(), since.unwrap_or(*time_ms));
        }
        is_over
    }

    async fn save(self, writer: &dyn Writer) -> Result<(), LayoutError> {
        match self.history.filter(|_| !self.running.is_empty()) {
            Some(history) => {
                let pending = Pending { cluster_id: history.cluster_id, since_ms: self.running };
                writer.write(PENDING, serde_json::to_vec(&pending).expect("all keys are strings")).await
            }
            None => writer.remove(PENDING).await,
        }
    }
}
