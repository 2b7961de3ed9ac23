//! The read cache's admission and eviction policy, a segmented LRU. It does not access files.
//!
//! A blob is *popular* if clients recently requested at least twice its size. Counting bytes makes one pull in
//! many ranges count once. Only a popular blob may evict another popular one, so a one-off pull cannot.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quick_cache::unsync::Cache;
use trow_raft_types::{Digest, RepoName};

use super::CopyFile;
use crate::store::checksum::Checksums;

/// Demand for a blob is forgotten after this long without a request.
const DEMAND_TTL: Duration = Duration::from_secs(24 * 3600);
/// The number of uncached blobs whose demand is remembered.
const HISTORY_MAX: usize = 8192;
/// The maximum number of copies. Each needs about 600 bytes of memory, plus 16 per MiB for its checksums.
const ENTRIES_MAX: usize = 20_000;

/// The recent requests for a blob.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// The total number of bytes requested.
    pub bytes: u64,
    is_popular: bool,
    last: Instant,
}

impl Demand {
    fn none(now: Instant) -> Demand {
        Demand { bytes: 0, is_popular: false, last: now }
    }

    fn add(self, size: u64, Range { start, end }: Range<u64>, now: Instant) -> Demand {
        let before = if is_expired(self.last, now) { 0 } else { self.bytes };
        // For each chunk, containerd requests all the rest and disconnects early. The bytes sent would include full socket
        // buffers. So a request for the rest can only complete a pull.
        let to_complete = before.checked_next_multiple_of(size).map_or(0, |whole| whole - before);
        let requested = if start > 0 && end == size { to_complete.min(end - start) } else { end - start };
        let bytes = before.saturating_add(requested);
        Demand { bytes, is_popular: bytes / 2 >= size, last: now }
    }

    /// Returns the time since the last request.
    pub(super) fn age(&self) -> Duration {
        self.last.elapsed()
    }
}

fn is_expired(last: Instant, now: Instant) -> bool {
    now.saturating_duration_since(last) >= DEMAND_TTL
}

/// A complete copy.
pub(super) struct Entry {
    pub file: Arc<CopyFile>,
    pub sums: Arc<Checksums>,
    pub origin: Option<RepoName>,
    pub demand: Demand,
}

impl Entry {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.file) > 1
    }
}

/// The permission to add a copy.
pub(super) struct Admission {
    pub is_popular: bool,
    /// The copies that were removed from the table to free space. The caller deletes their files.
    pub victims: Vec<Arc<CopyFile>>,
}

pub(super) struct Table {
    /// The limit for the size of all copies, including incomplete ones.
    pub capacity: u64,
    entries: HashMap<Digest, Entry>,
    /// The total size of `entries`.
    bytes: u64,
    /// The unpopular and the popular entries, each by the time of their last request.
    segments: [BTreeSet<(Instant, Digest)>; 2],
    /// The incomplete copies, oldest first.
    pending: Vec<Arc<CopyFile>>,
    /// The demand for blobs without an entry.
    history: Cache<Digest, Demand>,
}

impl Default for Table {
    fn default() -> Table {
        Table {
            capacity: 0,
            entries: HashMap::new(),
            bytes: 0,
            segments: Default::default(),
            pending: Vec::new(),
            history: Cache::new(HISTORY_MAX),
        }
    }
}

impl Table {
    pub fn get(&self, digest: &Digest) -> Option<&Entry> {
        self.entries.get(digest)
    }

    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    /// Returns the number and the size of the complete copies.
    pub fn totals(&self) -> (u64, u64) {
        (self.entries.len() as u64, self.bytes)
    }

    pub fn record_request(&mut self, digest: &Digest, size: u64, range: Range<u64>, now: Instant) -> Demand {
        let entry = self.take(digest);
        let before = entry.as_ref().map_or_else(|| self.past_demand(digest, now), |entry| entry.demand);
        let demand = before.add(size, range, now);
        match entry {
            Some(entry) => self.insert(Entry { demand, ..entry }),
            None => self.history.insert(*digest, demand),
        }
        demand
    }

    /// Adds an incomplete copy if it fits, evicting others if necessary. Copies in use are not evicted for it.
    pub fn admit(&mut self, file: &Arc<CopyFile>, now: Instant) -> Option<Admission> {
        let is_popular = self.past_demand(&file.digest, now).is_popular;
        let pending: u64 = self.pending.iter().map(|file| file.size).sum();
        let available = self.capacity.checked_sub(pending)?.checked_sub(file.size)?;
        let (mut bytes, mut count) = (self.bytes, self.entries.len() + self.pending.len());
        let mut candidates = self.eviction_order(is_popular, now).filter(|entry| !entry.is_in_use());
        let mut victims = Vec::new();
        while bytes > available || count >= ENTRIES_MAX {
            let victim = &candidates.next()?.file;
            (bytes, count) = (bytes - victim.size, count - 1);
            victims.push(victim.digest);
        }
        drop(candidates);
        self.pending.push(Arc::clone(file));
        Some(Admission {
            is_popular,
            victims: victims.iter().filter_map(|digest| self.evict(digest)).collect(),
        })
    }

    /// Turns an incomplete copy into an entry. Returns false if it was evicted, or if the blob has an entry. That
    /// entry then takes over `origin`.
    pub fn complete(
        &mut self,
        file: &Arc<CopyFile>,
        sums: Checksums,
        origin: Option<RepoName>,
        now: Instant,
    ) -> bool {
        if !self.release(file) {
            return false;
        }
        if let Some(entry) = self.entries.get_mut(&file.digest) {
            entry.origin = origin.or(entry.origin.take());
            return false;
        }
        let demand = self.past_demand(&file.digest, now);
        self.insert(Entry { file: Arc::clone(file), sums: Arc::new(sums), origin, demand });
        true
    }

    /// Removes this complete or incomplete copy. Returns whether it was in the table.
    pub fn release(&mut self, file: &Arc<CopyFile>) -> bool {
        if let Some(index) = self.pending.iter().position(|pending| Arc::ptr_eq(pending, file)) {
            self.pending.remove(index);
            return true;
        }
        self.get(&file.digest).is_some_and(|entry| Arc::ptr_eq(&entry.file, file))
            && self.evict(&file.digest).is_some()
    }

    /// Removes all copies of a blob.
    pub fn remove(&mut self, digest: &Digest) -> Vec<Arc<CopyFile>> {
        let complete = self.evict(digest);
        self.pending.extract_if(.., |file| file.digest == *digest).chain(complete).collect()
    }

    /// Removes the complete copy of a blob, unless it is in use.
    pub fn remove_unused(&mut self, digest: &Digest) -> Option<Arc<CopyFile>> {
        self.get(digest).filter(|entry| !entry.is_in_use())?;
        self.evict(digest)
    }

    /// Removes the least valuable copy that is not in use.
    pub fn pop_unused(&mut self, now: Instant) -> Option<Arc<CopyFile>> {
        let digest = self.eviction_order(true, now).find(|entry| !entry.is_in_use())?.file.digest;
        self.evict(&digest)
    }

    /// Removes the least valuable copy. Incomplete copies are the last.
    pub fn pop_any(&mut self, now: Instant) -> Option<Arc<CopyFile>> {
        let first = self.eviction_order(true, now).next().map(|entry| entry.file.digest);
        match first {
            Some(digest) => self.evict(&digest),
            None => self.pending.pop(),
        }
    }

    /// Returns formerly popular entries, then unpopular ones, and then popular ones if `include_popular`.
    fn eviction_order(&self, include_popular: bool, now: Instant) -> impl Iterator<Item = &Entry> {
        let [unpopular, popular] = &self.segments;
        let expired = move |(last, _): &&(Instant, Digest)| is_expired(*last, now);
        let current = popular.iter().skip_while(expired).take_while(move |_| include_popular);
        let order = popular.iter().take_while(expired).chain(unpopular).chain(current);
        order.filter_map(|(_, digest)| self.entries.get(digest))
    }

    fn past_demand(&self, digest: &Digest, now: Instant) -> Demand {
        self.history.peek(digest).copied().unwrap_or_else(|| Demand::none(now))
    }

    /// Removes an entry, and remembers the demand for it.
    fn evict(&mut self, digest: &Digest) -> Option<Arc<CopyFile>> {
        let entry = self.take(digest)?;
        self.history.insert(*digest, entry.demand);
        Some(entry.file)
    }

    fn insert(&mut self, entry: Entry) {
        self.bytes += entry.file.size;
        self.segments[usize::from(entry.demand.is_popular)].insert((entry.demand.last, entry.file.digest));
        self.entries.insert(entry.file.digest, entry);
    }

    fn take(&mut self, digest: &Digest) -> Option<Entry> {
        let entry = self.entries.remove(digest)?;
        self.bytes -= entry.file.size;
        self.segments[usize::from(entry.demand.is_popular)].remove(&(entry.demand.last, *digest));
        Some(entry)
    }
}
