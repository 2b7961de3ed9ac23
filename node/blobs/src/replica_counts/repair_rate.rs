//! Measures how fast missing replicas arrive, to estimate the remaining time.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::ReplicaTotals;

/// The window over which the rate is measured.
const WINDOW: Duration = Duration::from_secs(60);
/// The minimum interval between samples, and the minimum duration needed for an estimate.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// Counts the replicas that have arrived.
#[derive(Debug, Default)]
pub(super) struct RepairRate {
    blobs: u64,
    bytes: u64,
    samples: VecDeque<(Instant, u64, u64)>,
}

impl RepairRate {
    /// Records the arrival of missing replicas.
    pub(super) fn record(&mut self, blobs: u64, bytes: u64) {
        self.blobs += blobs;
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Estimates the remaining time. Returns `None` if nothing is missing or nothing has arrived recently.
    pub(super) fn remaining(&mut self, missing: &ReplicaTotals, now: Instant) -> Option<Duration> {
        if missing.missing == 0 {
            self.samples.clear();
            return None;
        }
        while self.samples.front().is_some_and(|(at, ..)| now.duration_since(*at) > WINDOW) {
            self.samples.pop_front();
        }
        if self.samples.back().is_none_or(|(at, ..)| now.duration_since(*at) >= SAMPLE_INTERVAL) {
            self.samples.push_back((now, self.blobs, self.bytes));
        }
        let (at, blobs, bytes) = *self.samples.front()?;
        let took = now.duration_since(at);
        let (blobs, bytes) = (self.blobs - blobs, self.bytes - bytes);
        if took < SAMPLE_INTERVAL || blobs == 0 {
            return None;
        }
        // The time depends on the count for small blobs, and on the size for large ones.
        let by_number = missing.missing as f64 / blobs as f64;
        let by_bytes = missing.missing_bytes as f64 / bytes.max(1) as f64;
        Duration::try_from_secs_f64(took.as_secs_f64() * by_number.max(by_bytes)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_takes_as_long_as_it_did_lately() {
        let missing =
            |missing, missing_bytes| ReplicaTotals { missing, missing_bytes, ..ReplicaTotals::default() };
        let (mut pace, start) = (RepairRate::default(), Instant::now());
        assert_eq!(pace.remaining(&missing(100, 1000), start), None);
        pace.record(10, 100);
        assert_eq!(
            pace.remaining(&missing(90, 900), start + Duration::from_secs(1)),
            None,
            "too early to say"
        );
        let ten = start + Duration::from_secs(10);
        assert_eq!(pace.remaining(&missing(90, 900), ten), Some(Duration::from_secs(90)));
        assert_eq!(
            pace.remaining(&missing(90, 9000), ten),
            Some(Duration::from_secs(900)),
            "what is left is bigger"
        );
        // Nothing came in the last minute.
        let late = ten + WINDOW + Duration::from_secs(1);
        assert_eq!(pace.remaining(&missing(90, 900), late), None);
        assert_eq!(pace.remaining(&missing(90, 900), late + Duration::from_secs(9)), None);
        assert_eq!(pace.remaining(&missing(0, 0), late), None);
    }
}
