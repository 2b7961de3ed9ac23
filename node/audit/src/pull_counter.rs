//! Counts this node's pulls from each hosted repository over the last 7 days.
//!
//! The counts are kept in memory and reset on restart. As in the audit log, a pull is a served manifest.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use trow_api_oci::audit::{RequestEvent, RequestKind};
use trow_raft_types::RepoKind;

/// The width of a bucket. Pulls expire one bucket at a time, and therefore up to 6 hours early.
const PERIOD_SECONDS: u64 = 6 * 3600;
const PERIODS: u64 = 28;
/// The maximum number of repositories, which then use about 30 MiB.
const REPOS_MAX: usize = 100_000;
/// The number of low bits of a slot that hold its count. The high bits hold its period.
const COUNT_BITS: u32 = 40;

/// One node's pull counts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PullCounts {
    /// The length of the counted period in seconds, at most 7 days.
    pub seconds: u64,
    /// The number of pulls by repository. Repositories without pulls are omitted.
    pub repos: BTreeMap<String, u64>,
    /// Whether the limit on the number of repositories was reached.
    pub is_full: bool,
}

pub(crate) struct PullCounter {
    began: Instant,
    /// Only the first pull from a repository takes the write lock.
    repos: RwLock<HashMap<Box<str>, Box<Slots>>>,
}

#[derive(Default)]
struct Slots([AtomicU64; PERIODS as usize]);

impl PullCounter {
    pub(crate) fn new() -> PullCounter {
        PullCounter { began: Instant::now(), repos: RwLock::default() }
    }

    /// Counts the event, if it is a pull.
    pub(crate) fn record(&self, event: &RequestEvent<'_>) {
        let pulled = event.repository.filter(|_| event.kind == RequestKind::Pulled);
        if let Some(repo) = pulled.filter(|repo| RepoKind::of(repo).is_listed()) {
            self.add(repo, self.began.elapsed().as_secs());
        }
    }

    pub(crate) fn read(&self) -> PullCounts {
        self.read_at(self.began.elapsed().as_secs())
    }

    fn add(&self, repo: &str, second: u64) {
        let (period, repos) = (second / PERIOD_SECONDS, self.repos.read());
        if let Some(slots) = repos.get(repo) {
            return slots.add(period);
        }
        if repos.len() < REPOS_MAX {
            drop(repos);
            self.repos.write().entry(repo.into()).or_default().add(period);
        }
    }

    fn read_at(&self, second: u64) -> PullCounts {
        let (period, repos) = (second / PERIOD_SECONDS, self.repos.read());
        let counts = repos.iter().map(|(repo, slots)| (repo.to_string(), slots.sum(period)));
        let counts: BTreeMap<String, u64> = counts.filter(|(_, count)| *count > 0).collect();
        let (is_full, has_idle) = (repos.len() >= REPOS_MAX, counts.len() < repos.len());
        drop(repos);
        if has_idle {
            self.repos.write().retain(|_, slots| slots.sum(period) > 0);
        }
        PullCounts { seconds: second.min(PERIODS * PERIOD_SECONDS), repos: counts, is_full }
    }
}

impl Slots {
    fn add(&self, period: u64) {
        let slot = &self.0[(period % PERIODS) as usize];
        if slot.load(Ordering::Relaxed) >> COUNT_BITS != period {
            slot.fetch_max(period << COUNT_BITS, Ordering::Relaxed);
        }
        slot.fetch_add(1, Ordering::Relaxed);
    }

    fn sum(&self, period: u64) -> u64 {
        let slots = self.0.iter().map(|slot| slot.load(Ordering::Relaxed));
        let recent = slots.filter(|slot| (slot >> COUNT_BITS) + PERIODS > period);
        recent.map(|slot| slot & ((1 << COUNT_BITS) - 1)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pull_counts_for_seven_days() {
        const DAY: u64 = 24 * 3600;
        let tally = PullCounter::new();
        for (repo, second) in [("a", 0), ("a", 1), ("b", 1), ("a", 3 * DAY)] {
            tally.add(repo, second);
        }
        assert_eq!(tally.read_at(7 * DAY - 1).repos, [("a".into(), 3), ("b".into(), 1)].into());
        tally.add("a", 7 * DAY);
        assert_eq!(tally.read_at(7 * DAY).repos, [("a".into(), 2)].into());
        assert_eq!(tally.read_at(20 * DAY).repos, [].into());
    }
}
