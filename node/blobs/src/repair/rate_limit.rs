//! Limits the bytes per second of background transfers and of the scrub.

use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::time::{Instant, sleep_until};

/// A rate limiter shared by several tasks. A rate of zero is unlimited.
pub struct RateLimiter {
    rate: u64,
    /// The time by which all bytes admitted so far are paid for.
    free_at: Mutex<Instant>,
    /// The number of bytes admitted.
    taken: Counter,
}

/// The burst allowance after an idle period.
const BURST: Duration = Duration::from_millis(500);

impl RateLimiter {
    /// Creates a limiter for `rate` bytes per second.
    pub fn new(rate: u64) -> RateLimiter {
        RateLimiter { rate, free_at: Mutex::new(Instant::now()), taken: Counter::default() }
    }

    /// Returns the counter of admitted bytes.
    pub fn taken(&self) -> Counter {
        self.taken.clone()
    }

    /// Waits until `bytes` more bytes are admitted.
    pub async fn take(&self, bytes: usize) {
        if self.rate > 0 {
            sleep_until(self.reserve(bytes, Instant::now())).await;
        }
        self.taken.inc_by(bytes as u64);
    }

    /// Reserves `bytes` at the time `now`, and returns the time at which they are admitted.
    fn reserve(&self, bytes: usize, now: Instant) -> Instant {
        let cost = Duration::from_secs_f64(bytes as f64 / self.rate as f64);
        let mut free_at = self.free_at.lock();
        *free_at = (*free_at).max(now.checked_sub(BURST).unwrap_or(now)) + cost;
        *free_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_holds_beyond_a_burst() {
        let limit = RateLimiter::new(1 << 20);
        let start = Instant::now() + Duration::from_secs(100);
        let free: Vec<Instant> = (0..40).map(|_| limit.reserve(256 << 10, start)).collect();
        assert!(free[0] <= start, "a pause allows a burst");
        assert_eq!(free[39] - start, Duration::from_millis(9500));
        let later = start + Duration::from_secs(60);
        assert!(limit.reserve(256 << 10, later) <= later, "a long pause allows no longer burst");
        assert!(limit.reserve(1 << 20, later) > later);
    }
}
