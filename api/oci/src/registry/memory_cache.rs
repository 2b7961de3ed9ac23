//! A bounded in-memory cache with hit and miss counters.
//!
//! The caller decides whether a value is still valid, and invalid values count as misses. The cache is
//! scan-resistant: entries that are read once do not evict frequently read ones.

use std::hash::{BuildHasher as _, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder};
pub use quick_cache::{Equivalent, Weighter};

/// The number of maximum-size values that each shard must fit.
const LARGEST_PER_SHARD: usize = 16;
/// All values are admitted while the cache is below its capacity divided by this. See [`MemoryCache::admit`].
const ADMIT_ALL_DIVISOR: u64 = 4;

/// A bounded in-memory cache. Cheap to clone; clones share the entries.
pub struct MemoryCache<K, V, W> {
    inner: Arc<Inner<K, V, W>>,
}

struct Inner<K, V, W> {
    cache: Cache<K, V, W>,
    /// Hashes of keys that were recently denied admission. The hash also selects the slot.
    recent_misses: Box<[AtomicU32]>,
    hasher: DefaultHashBuilder,
    hits: AtomicU64,
    misses: AtomicU64,
}

/// Hits and misses since the start of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Lookups that found a valid value.
    pub hits: u64,
    /// Lookups that found no value or a stale one.
    pub misses: u64,
    /// The total weight of the cached values.
    pub bytes: u64,
}

impl<K, V, W> Clone for MemoryCache<K, V, W> {
    fn clone(&self) -> Self {
        MemoryCache { inner: self.inner.clone() }
    }
}

impl<K: Eq + Hash, V: Clone, W: Weighter<K, V> + Clone> MemoryCache<K, V, W> {
    /// Creates a cache of at most `limit` bytes, as measured by `weigh`. `typical` and `largest` are the typical
    /// and maximum weight of a value. `limit` must fit a few dozen of the largest values.
    pub fn new(limit: u64, typical: u64, largest: u64, weigh: W) -> Self {
        let count = |part: u64| usize::try_from(limit / part.max(1)).unwrap_or(usize::MAX);
        let mut options = OptionsBuilder::new();
        options.weight_capacity(limit).estimated_items_capacity(count(typical));
        // Each shard gets an equal share of the limit, which must be big enough for large values. The default shard
        // count grows with the number of cores.
        options.shards((count(largest) / LARGEST_PER_SHARD).clamp(1, 64));
        let options = options.build().expect("limit and items are set");
        let cache =
            Cache::with_options(options, weigh, DefaultHashBuilder::default(), DefaultLifecycle::default());
        let turned_away = (0..count(typical).max(1)).map(|_| AtomicU32::new(0)).collect();
        let (hasher, hits, misses) = Default::default();
        MemoryCache { inner: Arc::new(Inner { cache, recent_misses: turned_away, hasher, hits, misses }) }
    }

    /// Returns the value for `key`, if `good` still considers it valid.
    pub fn get<Q>(&self, key: &Q, good: impl Fn(&V) -> bool) -> Option<V>
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        let found = self.inner.cache.get(key);
        let stale = found.as_ref().is_some_and(|value| !good(value));
        if stale {
            // Another reader may have replaced it in between.
            self.inner.cache.remove_if(key, |value| !good(value));
        }
        let found = found.filter(|_| !stale);
        let counter = if found.is_some() { &self.inner.hits } else { &self.inner.misses };
        counter.fetch_add(1, Ordering::Relaxed);
        found
    }

    /// Records a miss and returns whether the value should be cached: either the cache is nearly empty, or the key
    /// also missed recently. A full scan, as by a backup or a mirror, neither fills the cache nor evicts anything.
    pub fn admit<Q: Hash + ?Sized>(&self, key: &Q) -> bool {
        let Inner { cache, recent_misses: turned_away, hasher, .. } = &*self.inner;
        if cache.weight() < cache.capacity() / ADMIT_ALL_DIVISOR {
            return true;
        }
        let hash = hasher.hash_one(key);
        let (place, mark) = (&turned_away[hash as u32 as usize % turned_away.len()], (hash >> 32) as u32);
        let is_repeated = place.load(Ordering::Relaxed) == mark;
        // Update the slot only at random. Otherwise two alternating keys that share it would never be admitted.
        if rand::random() {
            place.store(mark, Ordering::Relaxed);
        }
        is_repeated
    }

    /// Inserts `value` for `key`, replacing any existing value.
    pub fn put(&self, key: K, value: V) {
        self.inner.cache.insert(key, value);
    }

    /// Removes the value for `key`.
    pub fn remove<Q>(&self, key: &Q)
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        self.inner.cache.remove(key);
    }

    /// Removes the values for which `good` returns false.
    pub fn retain(&self, good: impl Fn(&V) -> bool) {
        self.inner.cache.retain(|_, value| good(value));
    }

    /// Returns the hits, misses and current weight.
    pub fn stats(&self) -> CacheStats {
        CacheStats {
            hits: self.inner.hits.load(Ordering::Relaxed),
            misses: self.inner.misses.load(Ordering::Relaxed),
            bytes: self.inner.cache.weight(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone)]
    struct Length;

    impl Weighter<u32, Vec<u8>> for Length {
        fn weight(&self, _: &u32, value: &Vec<u8>) -> u64 {
            value.len() as u64
        }
    }

    #[test]
    fn what_is_kept_stays_within_the_limit() {
        let cache = MemoryCache::new(100_000, 1_000, 1_500, Length);
        for key in 0..5_000u32 {
            cache.put(key, vec![0; 500 + key as usize % 1_000]);
            assert!(cache.stats().bytes <= 100_000);
        }
        assert!(cache.stats().bytes > 50_000, "it keeps next to nothing");
    }

    #[test]
    fn reading_everything_once_leaves_it_mostly_empty_and_what_is_read_in_turn_gets_in() {
        let cache = MemoryCache::new(100_000, 1_000, 1_500, Length);
        let read = |key: u32| {
            if cache.get(&key, |_| true).is_none() && cache.admit(&key) {
                cache.put(key, vec![0; 1_000]);
            }
        };
        (0..5_000).for_each(read);
        assert_eq!(cache.stats().bytes, 25_000);
        // So many that some share a place.
        let in_turn = 5_000..5_040;
        (0..500).flat_map(|_| in_turn.clone()).for_each(read);
        assert!(in_turn.into_iter().all(|key| cache.get(&key, |_| true).is_some()));
    }

    #[test]
    fn the_largest_have_room() {
        let cache = MemoryCache::new(64 << 20, 4 << 10, 256 << 10, Length);
        for key in 0..128u32 {
            cache.put(key, vec![0; 256 << 10]);
        }
        let kept = (0..128).filter(|key| cache.get(key, |_| true).is_some()).count();
        assert!(kept >= 120, "{kept} of 128, which are half of the limit");
    }

    #[test]
    fn what_is_not_good_any_more_is_not_given_and_not_kept() {
        let cache = MemoryCache::new(100_000, 1_000, 1_500, Length);
        cache.put(1, vec![1; 10]);
        assert_eq!(cache.get(&1, |_| true), Some(vec![1; 10]));
        assert_eq!(cache.get(&1, |_| false), None);
        assert_eq!(cache.stats(), CacheStats { hits: 1, misses: 1, bytes: 0 });
        cache.put(2, vec![2; 10]);
        cache.remove(&2);
        assert_eq!(cache.get(&2, |_| true), None);
    }
}
