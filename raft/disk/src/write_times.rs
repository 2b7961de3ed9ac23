//! Disk write latency, including writes that are still in progress.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

/// The number of recent writes to track. Using their median ignores one or two outliers.
const RECENT: usize = 5;

/// Latency statistics for one kind of write. Clones share them.
#[derive(Clone, Default)]
pub struct WriteTimes(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    started: u64,
    /// The start time of each write in progress, by sequence number.
    in_progress: BTreeMap<u64, Instant>,
    recent: VecDeque<Duration>,
    last_ended: Option<Instant>,
}

impl WriteTimes {
    /// Runs `write` and records its duration.
    pub fn time<T>(&self, write: impl FnOnce() -> T) -> T {
        let (mut inner, began) = (self.lock(), Instant::now());
        inner.started += 1;
        let number = inner.started;
        inner.in_progress.insert(number, began);
        drop(inner);
        let written = write();
        let mut inner = self.lock();
        inner.in_progress.remove(&number);
        if inner.recent.len() == RECENT {
            inner.recent.pop_front();
        }
        inner.recent.push_back(began.elapsed());
        inner.last_ended = Some(Instant::now());
        written
    }

    /// Returns the median duration of recent writes, or zero if there are none.
    pub fn median(&self) -> Duration {
        let mut recent: Vec<Duration> = self.lock().recent.iter().copied().collect();
        recent.sort_unstable();
        recent.get(recent.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }

    /// Returns the elapsed time of the oldest write in progress, or zero if there is none.
    pub fn longest_in_progress(&self) -> Duration {
        self.lock().in_progress.values().next().map_or(Duration::ZERO, Instant::elapsed)
    }

    /// Returns whether no write is in progress and none has finished within `time`.
    pub fn is_idle_for(&self, time: Duration) -> bool {
        let inner = self.lock();
        inner.in_progress.is_empty() && inner.last_ended.is_none_or(|ended| ended.elapsed() >= time)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_millis(20);

    #[test]
    fn a_write_counts_before_it_has_ended() {
        let times = WriteTimes::default();
        times.time(|| {
            std::thread::sleep(LONG);
            times.time(|| assert!(times.longest_in_progress() >= LONG, "the oldest counts"));
            assert!(!times.is_idle_for(Duration::ZERO));
        });
        assert_eq!(times.longest_in_progress(), Duration::ZERO);
        assert!(times.is_idle_for(Duration::ZERO) && !times.is_idle_for(Duration::MAX));
    }

    #[test]
    fn it_takes_most_of_the_last_writes_to_change_what_is_usual() {
        let (times, hour) = (WriteTimes::default(), Duration::from_secs(3600));
        times.lock().recent = [hour; RECENT].into();
        (0..2).for_each(|_| times.time(|| ()));
        assert_eq!(times.median(), hour);
        times.time(|| ());
        assert!(times.median() < hour);
    }
}
