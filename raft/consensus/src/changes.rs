//! Tracks the blobs and partitions affected by recently applied entries, so that readers can reconcile files
//! with the metadata incrementally instead of scanning everything.
//!
//! A reader saves a position, reads the metadata, and later queries the changes since that position. The
//! result includes every change that the reader has not seen, and may include false positives. While a change
//! is in progress, a read may return either the old or the new metadata, so its result must not be cached
//! under the current position.
//!
//! Nothing is persisted. After a restart, readers begin with a full scan.

use std::collections::{BTreeSet, VecDeque};

use parking_lot::Mutex;
use trow_raft_types::{Command, Digest, PartitionId};

/// The number of changes tracked individually. Older changes are tracked only per partition.
const RECENT_MAX: usize = 8192;

/// An object that an applied entry may have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Touched {
    /// The blob's row.
    Blob(Digest),
    /// The partition's owners or sources, or any of its blobs.
    Partition(PartitionId),
}

/// The changes since a position, with blob changes separated from placement changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeSet {
    /// Blobs whose rows may have changed.
    pub blobs: BTreeSet<Digest>,
    /// Partitions whose owners or sources may have changed.
    pub placements: BTreeSet<PartitionId>,
    /// Partitions in which any blob may have changed. Used when there were too many changes to list the blobs.
    pub partitions: BTreeSet<PartitionId>,
}

/// Counters that advance when pushes are applied. Only a difference between two values is meaningful.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PushCounters {
    /// Advances with each blob commit.
    pub blobs: u64,
    /// Advances with each pushed manifest.
    pub manifests: u64,
}

/// A bounded log of recent changes. See the module documentation.
#[derive(Debug)]
pub struct Changes {
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// The number of changes in progress.
    in_progress: u64,
    /// Position after the last change.
    position: u64,
    /// The most recent changes. The last one immediately precedes `position`.
    recent: VecDeque<Touched>,
    /// For each partition, the position after the last change to its placement or to one of its blobs.
    partitions: Vec<u64>,
    /// For each partition, the position after the last change to one of its blobs.
    blobs: Vec<u64>,
    /// Position after the last snapshot, which may have changed everything.
    last_snapshot: u64,
    pushes: PushCounters,
}

impl Default for Changes {
    fn default() -> Self {
        let none = vec![0; usize::from(PartitionId::COUNT)];
        let (partitions, blobs) = (none.clone(), none);
        let recent = VecDeque::new();
        Changes {
            inner: Mutex::new(Inner {
                in_progress: 0,
                position: 0,
                recent,
                partitions,
                blobs,
                last_snapshot: 0,
                pushes: PushCounters::default(),
            }),
        }
    }
}

impl Changes {
    /// Runs `change`, which makes the effects of `commands` visible. The affected objects are recorded both
    /// before and after it, so that a concurrent reader checks them again.
    pub fn track<'a, T>(
        &self,
        commands: impl Iterator<Item = &'a Command> + Clone,
        change: impl FnOnce() -> T,
    ) -> T {
        self.track_with(|inner| commands.clone().for_each(|command| inner.record(command)), change)
    }

    /// Runs `change`, a snapshot installation, which may affect any object.
    pub fn track_snapshot<T>(&self, change: impl FnOnce() -> T) -> T {
        self.track_with(Inner::record_snapshot, change)
    }

    /// Runs `change` and calls `note` before and after it. A panic leaves the change in progress, which is
    /// harmless because the process then exits.
    fn track_with<T>(&self, note: impl Fn(&mut Inner), change: impl FnOnce() -> T) -> T {
        let mut inner = self.inner.lock();
        inner.in_progress += 1;
        note(&mut inner);
        drop(inner);
        let changed = change();
        let mut inner = self.inner.lock();
        note(&mut inner);
        inner.in_progress -= 1;
        changed
    }

    /// Returns whether a change is in progress. If not, the results of later reads may be cached under a
    /// position that was obtained earlier.
    pub fn is_in_progress(&self) -> bool {
        self.inner.lock().in_progress > 0
    }

    /// Runs `look` while blocking new changes, and returns its result with the exact position that it reflects.
    /// Returns `None` if a change is in progress. `look` must be fast, because it blocks the state machine.
    pub fn read_quiescent<T>(&self, look: impl FnOnce() -> T) -> Option<(T, u64)> {
        let inner = self.inner.lock();
        (inner.in_progress == 0).then(|| (look(), inner.position))
    }

    /// Records that a blob's file arrived after the entry that made it unnecessary on this node.
    pub fn touch_blob(&self, digest: &Digest) {
        self.inner.lock().touch(Touched::Blob(*digest));
    }

    /// Returns the position after the last change.
    pub fn position(&self) -> u64 {
        self.inner.lock().position
    }

    /// Returns the counters of applied pushes.
    pub fn pushes(&self) -> PushCounters {
        self.inner.lock().pushes
    }

    /// Returns the position after the last change to the partition or one of its blobs.
    pub fn partition(&self, id: PartitionId) -> u64 {
        self.inner.lock().partitions[usize::from(id.index())]
    }

    /// Returns the objects changed since `position`, oldest first, and the position for the next call. If there
    /// were too many changes, whole partitions are reported instead of individual blobs.
    pub fn since(&self, position: u64) -> (Vec<Touched>, u64) {
        let inner = self.inner.lock();
        let new = inner.position.saturating_sub(position);
        let touched = if new <= inner.recent.len() as u64 {
            inner.recent.iter().skip(inner.recent.len() - new as usize).copied().collect()
        } else {
            let changed = |id: &PartitionId| inner.partitions[usize::from(id.index())] > position;
            PartitionId::all().filter(changed).map(Touched::Partition).collect()
        };
        (touched, inner.position)
    }

    /// Like [`Changes::since`], but distinguishes a change of owners from a change to all blobs of a partition.
    pub fn change_set_since(&self, position: u64) -> ChangeSet {
        let inner = self.inner.lock();
        let after = |positions: &[u64]| -> BTreeSet<PartitionId> {
            PartitionId::all().filter(|id| positions[usize::from(id.index())] > position).collect()
        };
        let new = inner.position.saturating_sub(position);
        let mut news = ChangeSet::default();
        if new > inner.recent.len() as u64 || inner.last_snapshot > position {
            (news.placements, news.partitions) = (after(&inner.partitions), after(&inner.blobs));
            return news;
        }
        for touched in inner.recent.iter().skip(inner.recent.len() - new as usize) {
            match touched {
                Touched::Blob(digest) => drop(news.blobs.insert(*digest)),
                Touched::Partition(id) => drop(news.placements.insert(*id)),
            }
        }
        news
    }
}

impl Inner {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn record(&mut self, command: &Command) {
        match command {
            Command::CommitBlob { digest, .. } => {
                self.pushes.blobs += 1;
                self.touch(Touched::Blob(*digest));
            }
            Command::PutManifest { .. } => self.pushes.manifests += 1,
            Command::Reclaim { blobs, .. } | Command::Purge { blobs, .. } => self.touch_blobs(blobs.iter()),
            Command::SettleBlobs { blobs } => self.touch_blobs(blobs.iter().map(|(digest, _)| digest)),
            Command::SetLost { digests, .. } => self.touch_blobs(digests.iter()),
            Command::SetPartitions { owners, .. } => {
                owners.iter().for_each(|(id, _)| self.touch(Touched::Partition(*id)));
            }
            Command::PartitionReady { partitions, .. } => {
                partitions.iter().for_each(|(id, _)| self.touch(Touched::Partition(*id)));
            }
            // The member may have owned, or been a source of, any partition.
            Command::RemoveMember { .. } | Command::EndDrain { .. } => self.touch_all_partitions(),
            // These commands change neither blobs nor their placement.
            Command::Bootstrap { .. }
            | Command::ChangeMember { .. }
            | Command::SetMemberState { .. }
            | Command::SetRf { .. }
            | Command::MountBlob { .. }
            | Command::WantLinks { .. }
            | Command::DeleteLink { .. }
            | Command::DeleteManifest { .. }
            | Command::DeleteTag { .. }
            | Command::Tick { .. }
            | Command::FenceStore { .. }
            | Command::SetLevel { .. }
            | Command::PutCached { .. }
            | Command::TagCached { .. }
            | Command::DropCached { .. }
            | Command::MakeCachedPrivate { .. }
            | Command::WantCached { .. }
            | Command::ReclaimCached { .. }
            | Command::SetPins { .. }
            | Command::SetPolicy { .. }
            | Command::PutVerdict { .. }
            | Command::PutSealed { .. }
            | Command::IndexUnused { .. }
            | Command::AddForeignLayers { .. }
            | Command::DeleteMany { .. }
            | Command::Restore { .. }
            | Command::GiveUpUndo { .. }
            | Command::PurgeDone { .. }
            | Command::SetRetention { .. }
            | Command::NotePulls { .. }
            | Command::SetRunning { .. }
            | Command::SetDue { .. }
            | Command::DeleteDue { .. }
            | Command::HoldForBackup { .. }
            | Command::EndBackup { .. }
            | Command::RecordBackup
            | Command::SetRestoring { .. }
            | Command::SetAccess { .. }
            | Command::SetRoles { .. }
            | Command::PutRobot { .. }
            | Command::RemoveRobot { .. }
            | Command::LogOut
            | Command::SetDelivered { .. }
            | Command::SetEventsAside { .. }
            | Command::DeleteUnchanged { .. }
            | Command::RecordAction { .. }
            | Command::SetReplication { .. }
            | Command::Replicate { .. }
            | Command::DropRuleState
            | Command::ChangeRecords { .. }
            | Command::Probe => {}
        }
    }

    fn touch(&mut self, touched: Touched) {
        let partition = match touched {
            Touched::Blob(digest) => digest.partition(),
            Touched::Partition(id) => id,
        };
        self.position += 1;
        self.partitions[usize::from(partition.index())] = self.position;
        if matches!(touched, Touched::Blob(_)) {
            self.blobs[usize::from(partition.index())] = self.position;
        }
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(touched);
    }

    fn touch_blobs<'a>(&mut self, digests: impl Iterator<Item = &'a Digest>) {
        digests.for_each(|digest| self.touch(Touched::Blob(*digest)));
    }

    fn touch_all_partitions(&mut self) {
        PartitionId::all().for_each(|id| self.touch(Touched::Partition(id)));
    }

    fn record_snapshot(&mut self) {
        self.touch_all_partitions();
        self.blobs.clone_from(&self.partitions);
        self.last_snapshot = self.position;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(changes: &Changes, command: &Command) {
        changes.track(std::iter::once(command), || ());
    }

    fn lost(text: &str) -> (Command, Digest) {
        let digest = Digest::sha256(text.as_bytes());
        (Command::SetLost { digests: vec![digest], seen: 0 }, digest)
    }

    #[test]
    fn a_reader_hears_of_each_change_after_its_position() {
        let changes = Changes::default();
        let (first, first_digest) = lost("1");
        let (second, second_digest) = lost("2");
        note(&changes, &first);
        let (touched, position) = changes.since(0);
        assert_eq!(touched, [Touched::Blob(first_digest); 2]);
        assert_eq!(changes.since(position), (Vec::new(), position));
        note(&changes, &Command::Tick { elapsed: 1 });
        note(&changes, &second);
        assert_eq!(changes.since(position).0, [Touched::Blob(second_digest); 2]);
        assert!(changes.partition(second_digest.partition()) > position);
    }

    #[test]
    fn a_late_reader_hears_of_partitions_instead() {
        let changes = Changes::default();
        let (first, digest) = lost("1");
        for _ in 0..=RECENT_MAX {
            note(&changes, &first);
        }
        let (touched, position) = changes.since(0);
        assert_eq!(touched, [Touched::Partition(digest.partition())]);
        changes.track_snapshot(|| ());
        assert_eq!(changes.since(position).0.len(), 2 * usize::from(PartitionId::COUNT));
    }

    #[test]
    fn what_is_seen_during_a_change_is_not_of_its_position() {
        let changes = Changes::default();
        let (lost, digest) = lost("1");
        let at = || (changes.partition(digest.partition()), changes.is_in_progress());
        let (before, during) = (at(), changes.track(std::iter::once(&lost), at));
        let after = at();
        assert!(before.0 < during.0 && during.0 < after.0, "{before:?} {during:?} {after:?}");
        assert_eq!((before.1, during.1, after.1), (false, true, false));
        assert!(changes.track_snapshot(at).1 && !changes.is_in_progress());
    }

    fn member() -> Command {
        Command::RemoveMember { node: trow_raft_types::NodeId(1) }
    }

    #[test]
    fn owners_that_change_are_told_apart_from_blobs_that_do() {
        let changes = Changes::default();
        let (first, digest) = lost("1");
        note(&changes, &first);
        note(&changes, &member());
        let news = changes.change_set_since(0);
        assert_eq!((news.blobs, news.partitions), (BTreeSet::from([digest]), BTreeSet::new()));
        assert_eq!(news.placements.len(), usize::from(PartitionId::COUNT));
        // More than is remembered: the partitions of the blobs stand for them, and no others.
        for _ in 0..=RECENT_MAX / 2048 {
            note(&changes, &member());
        }
        let news = changes.change_set_since(0);
        assert_eq!((news.blobs, news.partitions), (BTreeSet::new(), BTreeSet::from([digest.partition()])));
        let position = changes.position();
        changes.track_snapshot(|| ());
        assert_eq!(changes.change_set_since(position).partitions.len(), usize::from(PartitionId::COUNT));
        assert_eq!(changes.change_set_since(changes.position()), ChangeSet::default());
    }

    #[test]
    fn what_is_seen_at_rest_is_of_its_position() {
        let changes = Changes::default();
        let (first, _) = lost("1");
        note(&changes, &first);
        assert_eq!(changes.read_quiescent(|| 7), Some((7, changes.position())));
        let during = changes.track(std::iter::once(&first), || changes.read_quiescent(|| 7));
        assert_eq!(during, None);
    }
}
