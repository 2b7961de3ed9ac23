//! Applies backpressure when changes arrive faster than checkpoints can write them.
//!
//! Checkpointing a large state takes many seconds. Accepting writes at full speed up to the memory limit would then
//! stall all of them until the checkpoint ends. Instead, the leader delays each new write slightly.
//!
//! Committed entries are applied without delay, because reads wait for them. The only exception is a node with more
//! than [`PENDING_MAX`] of pending changes.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::Machine;

/// The size of pending changes above which the next batch waits for a checkpoint to start. The changes of
/// a running checkpoint use additional memory.
pub(super) const PENDING_MAX: usize = 32 << 20;
/// The size of pending changes above which writes are delayed.
const THROTTLE_THRESHOLD: usize = 8 << 20;
/// The size of pending changes at which writes are slowest. The distance to [`PENDING_MAX`] is for
/// followers whose checkpoints are slower than the leader's.
const THROTTLE_LIMIT: usize = 20 << 20;
/// The smallest distance to [`THROTTLE_LIMIT`] that is assumed, so that a single small write is never delayed long.
const REMAINING_MIN: usize = 1 << 20;
/// Writes are accepted at the rate that would reach [`THROTTLE_LIMIT`] in this time.
const HORIZON: Duration = Duration::from_secs(8);
/// The longest delay of a write.
const MAX_DELAY: Duration = Duration::from_secs(1);
/// How often a blocked batch checks for capacity.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time until which new writes wait. Each applied batch moves it forward by the batch's cost.
#[derive(Default)]
pub(super) struct WriteThrottle(Mutex<Option<Instant>>);

impl WriteThrottle {
    /// Records a batch that grew the pending changes from `before` to `after` bytes.
    fn charge(&self, now: Instant, before: usize, after: usize) {
        if after <= THROTTLE_THRESHOLD {
            return;
        }
        let (added, remaining) =
            (after.saturating_sub(before), THROTTLE_LIMIT.saturating_sub(after).max(REMAINING_MIN));
        let cost = HORIZON.mul_f64(added as f64 / remaining as f64);
        let mut resume_at = self.0.lock();
        *resume_at = Some((resume_at.unwrap_or(now).max(now) + cost).min(now + MAX_DELAY));
    }

    /// Returns how long a write that arrives at `now` must wait.
    fn delay(&self, now: Instant) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |resume_at| resume_at.saturating_duration_since(now))
    }
}

impl Machine {
    /// Delays a new write if checkpoints are falling behind. The leader calls this before it appends an entry.
    pub(crate) async fn throttle_write(&self) {
        let delay = self.0.throttle.delay(Instant::now());
        if !delay.is_zero() {
            sleep(delay).await;
        }
    }

    /// Waits until the pending changes are within the limit. Must be called before each batch.
    pub(super) async fn wait_for_capacity(&self) {
        // Another task may start a checkpoint first. The timeout avoids waiting for it to finish.
        while self.pending_bytes() > PENDING_MAX
            && timeout(POLL_INTERVAL, self.begin_checkpoint()).await.is_err()
        {}
    }

    /// Records the pending bytes `before` and `after` a batch. It delays later writes only if a checkpoint is
    /// running, because otherwise the next one is about to take these changes.
    pub(super) fn charge_batch(&self, before: usize, after: usize) {
        if self.0.saving.try_lock().is_err() {
            self.0.throttle.charge(Instant::now(), before, after);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The changes of 64 concurrent manifest pushes.
    const BATCH: usize = 128 << 10;

    #[test]
    fn writes_are_not_delayed_below_the_threshold() {
        let (throttle, now) = (WriteThrottle::default(), Instant::now());
        throttle.charge(now, 0, THROTTLE_THRESHOLD);
        assert_eq!(throttle.delay(now), Duration::ZERO);
    }

    #[test]
    fn the_costs_of_concurrent_batches_add_up_and_idle_time_earns_no_credit() {
        let (throttle, now) = (WriteThrottle::default(), Instant::now());
        let charge = |at| {
            throttle.charge(at, THROTTLE_THRESHOLD, THROTTLE_THRESHOLD + BATCH);
            throttle.delay(at)
        };
        let one = charge(now);
        assert!(one > Duration::ZERO);
        assert_eq!(charge(now), 2 * one);
        assert_eq!(charge(now + Duration::from_secs(60)), one);
    }

    #[test]
    fn a_single_client_is_hardly_delayed_after_a_burst() {
        let (throttle, now) = (WriteThrottle::default(), Instant::now());
        throttle.charge(now, THROTTLE_LIMIT, THROTTLE_LIMIT + 2048);
        assert!(throttle.delay(now) < Duration::from_millis(20));
    }

    #[test]
    fn capacity_lasts_for_a_checkpoint_of_a_minute_and_no_write_waits_long() {
        let (throttle, began) = (WriteThrottle::default(), Instant::now());
        let mut now = began;
        for pending in (0..PENDING_MAX).step_by(BATCH) {
            throttle.charge(now, pending, pending + BATCH);
            assert!(throttle.delay(now) <= MAX_DELAY);
            now += throttle.delay(now);
        }
        assert!(now - began >= Duration::from_secs(60), "{:?}", now - began);
    }
}
