//! The blob files that the cluster's metadata does not list, and for how long each has been unknown.
//!
//! Ages are measured by a counter that removal advances while the node runs and has a quorum, never by the wall clock. The
//! counter and the list are separate files, because only the counter changes regularly. Losing either one lengthens the
//! grace period. The list belongs to one cluster, and starts again when the node joins another.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use trow_api_admin::types::file_count::FileCount;
use trow_raft_disk::checked_file;
use trow_raft_state::View;
use trow_raft_types::{ClusterId, Digest};

use super::layout::bucket;

const LIST: &str = "unknown.list";
const CLOCK: &str = "unknown.clock";

/// The unknown files of one store.
pub struct UnknownFiles {
    /// Locked while the files are written.
    dir: Mutex<PathBuf>,
    list: Mutex<List>,
    added: Notify,
}

#[derive(Default)]
struct List {
    cluster: Option<ClusterId>,
    /// The counter, in milliseconds.
    clock: u64,
    buckets: BTreeMap<u8, BTreeMap<Digest, Entry>>,
    is_dirty: bool,
    is_failing: bool,
}

#[derive(Clone, Copy)]
struct Entry {
    /// The size of the file in `blobs/`; `None` if the blob is only in quarantine.
    size: Option<u64>,
    /// The counter when the grace began. `None` until it next advances, since that step began before the file was found.
    since: Option<u64>,
}

impl UnknownFiles {
    pub(super) fn new(dir: &Path) -> UnknownFiles {
        UnknownFiles { dir: Mutex::new(dir.to_owned()), list: Mutex::default(), added: Notify::new() }
    }

    /// Loads the list and the counter saved by earlier processes. Blocks.
    pub(super) fn load(&self) {
        let dir = self.dir.lock();
        let mut list = checked_file::read(&dir, LIST, List::parse).unwrap_or_default();
        let clock = checked_file::read(&dir, CLOCK, |text| text.trim().parse().ok());
        list.clock = list.clock.max(clock.unwrap_or(0));
        *self.list.lock() = list;
    }

    /// The cluster that the list belongs to.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.list.lock().cluster
    }

    /// Whether the list belongs to the cluster of `view`.
    pub fn belongs_to(&self, view: &View) -> bool {
        view.cluster().is_ok_and(|cluster| cluster.is_some() && cluster == self.cluster())
    }

    /// Starts a new list for `cluster` with these files and sizes, unless it already belongs to that cluster.
    /// Blocks.
    pub fn join(&self, cluster: ClusterId, files: &[(Digest, u64)]) {
        let mut list = self.list.lock();
        if list.cluster == Some(cluster) {
            return;
        }
        *list = List { cluster: Some(cluster), clock: list.clock, is_dirty: true, ..List::default() };
        files.iter().for_each(|(digest, size)| list.insert(*digest, Some(*size)));
        drop(list);
        self.added.notify_one();
        self.save();
    }

    /// Records a file as unknown. If it is recorded already, its grace continues.
    pub fn insert(&self, digest: Digest, size: Option<u64>) {
        self.list.lock().insert(digest, size);
        self.added.notify_one();
    }

    /// Drops the record of a file that was deleted or that the metadata now lists.
    pub fn remove(&self, digest: &Digest) {
        let mut list = self.list.lock();
        let Some(entries) = list.buckets.get_mut(&bucket(digest)) else { return };
        let was_there = entries.remove(digest).is_some();
        if entries.is_empty() {
            list.buckets.remove(&bucket(digest));
        }
        list.is_dirty |= was_there;
    }

    /// Whether the file is recorded as unknown.
    pub fn contains(&self, digest: &Digest) -> bool {
        self.list.lock().get(digest).is_some()
    }

    /// The unknown files in a bucket.
    pub fn in_bucket(&self, bucket: u8) -> Vec<Digest> {
        self.list.lock().buckets.get(&bucket).into_iter().flat_map(BTreeMap::keys).copied().collect()
    }

    /// Whether a bucket has any unknown file.
    pub fn any_in_bucket(&self, bucket: u8) -> bool {
        self.list.lock().buckets.contains_key(&bucket)
    }

    /// Whether the file has been unknown for `grace`.
    pub(super) fn is_expired(&self, digest: &Digest, grace: Duration) -> bool {
        let list = self.list.lock();
        list.get(digest).is_some_and(|entry| list.age(entry) >= grace)
    }

    /// The files that have been unknown for `grace`.
    pub fn expired(&self, grace: Duration) -> Vec<Digest> {
        let list = self.list.lock();
        list.entries().filter(|(_, entry)| list.age(entry) >= grace).map(|(digest, _)| *digest).collect()
    }

    /// Counts the files in `blobs/` other than `except`, and returns the age of the oldest.
    pub(super) fn count(&self, except: &BTreeSet<Digest>) -> (FileCount, Option<Duration>) {
        let list = self.list.lock();
        let files =
            || list.entries().filter(|(digest, entry)| entry.size.is_some() && !except.contains(digest));
        (
            files().filter_map(|(_, entry)| entry.size).collect(),
            files().map(|(_, entry)| list.age(entry)).max(),
        )
    }

    /// Waits until there is an unknown file, or a change to save. Returns whether it had to wait.
    pub async fn until_any(&self) -> bool {
        let is_idle = || {
            let list = self.list.lock();
            list.buckets.is_empty() && (!list.is_dirty || list.is_failing)
        };
        let waits = is_idle();
        while is_idle() {
            self.added.notified().await;
        }
        waits
    }

    /// Ages the files by `elapsed`, starts the grace of new ones, and saves. Blocks.
    pub fn advance(&self, elapsed: Duration) {
        let mut guard = self.list.lock();
        let list = &mut *guard;
        list.clock = list.clock.saturating_add(elapsed.as_millis() as u64);
        for entry in list.buckets.values_mut().flat_map(BTreeMap::values_mut).filter(|it| it.since.is_none())
        {
            entry.since = Some(list.clock);
            list.is_dirty = true;
        }
        drop(guard);
        self.save();
    }

    fn save(&self) {
        let dir = self.dir.lock();
        let mut list = self.list.lock();
        let (clock, text) = (list.clock, std::mem::take(&mut list.is_dirty).then(|| list.format()));
        drop(list);
        let saved = text.map_or(Ok(()), |text| checked_file::write(&dir, LIST, &text));
        let saved = saved.and_then(|()| checked_file::write(&dir, CLOCK, &format!("{clock}\n")));
        let mut list = self.list.lock();
        if let Err(cause) = &saved
            && !list.is_failing
        {
            tracing::warn!(%cause, "failed to save the list of unknown files");
        }
        list.is_failing = saved.is_err();
        list.is_dirty |= saved.is_err();
    }
}

impl List {
    fn get(&self, digest: &Digest) -> Option<&Entry> {
        self.buckets.get(&bucket(digest))?.get(digest)
    }

    fn entries(&self) -> impl Iterator<Item = (&Digest, &Entry)> {
        self.buckets.values().flatten()
    }

    fn insert(&mut self, digest: Digest, size: Option<u64>) {
        let entries = self.buckets.entry(bucket(&digest)).or_default();
        entries.entry(digest).or_insert(Entry { size, since: None }).size = size;
    }

    fn age(&self, entry: &Entry) -> Duration {
        Duration::from_millis(entry.since.map_or(0, |since| self.clock.saturating_sub(since)))
    }

    /// A line with the cluster and the counter, then one for each file with its digest, `since` and size.
    fn format(&self) -> String {
        let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());
        let files =
            self.entries().map(|(digest, it)| format!("{digest} {} {}\n", number(it.since), number(it.size)));
        std::iter::once(format!("{} {}\n", self.cluster.unwrap_or_default(), self.clock))
            .chain(files)
            .collect()
    }

    fn parse(text: &str) -> Option<List> {
        let mut lines = text.lines();
        let (cluster, clock) = lines.next()?.split_once(' ')?;
        let mut list =
            List { cluster: Some(cluster.parse().ok()?), clock: clock.parse().ok()?, ..List::default() };
        for line in lines {
            let mut fields = line.split(' ');
            let digest: Digest = fields.next()?.parse().ok()?;
            let entry = Entry { since: fields.next()?.parse().ok(), size: fields.next()?.parse().ok() };
            list.buckets.entry(bucket(&digest)).or_default().insert(digest, entry);
        }
        Some(list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn open(dir: &Path, cluster: u64) -> UnknownFiles {
        let unknown = UnknownFiles::new(dir);
        unknown.load();
        unknown.join(ClusterId(cluster), &[]);
        unknown
    }

    #[test]
    fn the_age_of_a_file_adds_up_across_restarts_and_excludes_the_step_in_which_it_was_found() {
        let (dir, digest) = (tempfile::tempdir().unwrap(), Digest::sha256(b"x"));
        for step in 0..4 {
            let unknown = open(dir.path(), 1);
            unknown.insert(digest, Some(1));
            unknown.advance(HOUR);
            assert_eq!(unknown.is_expired(&digest, 3 * HOUR), step == 3, "step {step}");
        }
    }

    #[test]
    fn another_cluster_or_a_lost_record_starts_the_grace_again() {
        let digest = Digest::sha256(b"x");
        for (lost, cluster) in [(None, 2), (Some(LIST), 1), (Some(CLOCK), 1)] {
            let dir = tempfile::tempdir().unwrap();
            let before = open(dir.path(), 1);
            before.insert(digest, Some(1));
            (0..3).for_each(|_| before.advance(HOUR));
            assert!(before.is_expired(&digest, HOUR));
            lost.into_iter().for_each(|name| std::fs::write(dir.path().join(name), "99999999999").unwrap());
            let after = open(dir.path(), cluster);
            after.insert(digest, Some(1));
            after.advance(Duration::from_secs(1));
            assert!(!after.is_expired(&digest, HOUR), "{lost:?}");
        }
    }
}
