//! Applies backpressure when changes arrive faster than checkpoints can write them.
//!
//! Checkpointing a large state takes many seconds, especially if the file is not in the page cache.
//! Applying at full speed up to the limit would then stall every write until the checkpoint ends. Instead,
//! applying slows down as the limit approaches, which delays each write slightly.
//!
//! A batch waits only while a checkpoint is running, and waits indefinitely only above [`PENDING_MAX`].

use std::time::Duration;

use tokio::time::timeout;

use super::Machine;

/// The size of pending changes above which the next batch waits for a checkpoint to start. The changes of
/// a running checkpoint use additional memory.
pub(super) const PENDING_MAX: usize = 32 << 20;
/// The size of pending changes above which batches are throttled.
const THROTTLE_THRESHOLD: usize = 12 << 20;
/// Throttled changes are applied at the rate that would use up the remaining capacity in this time.
const HORIZON: Duration = Duration::from_secs(8);
/// The longest pause after one batch.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// How often a blocked batch checks for capacity.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Machine {
    /// Waits until the pending changes are within the limit. Must be called before each batch.
    pub(super) async fn wait_for_capacity(&self) {
        // Another task may start a checkpoint first. The timeout avoids waiting for it to finish.
        while self.pending_bytes() > PENDING_MAX
            && timeout(POLL_INTERVAL, self.begin_checkpoint()).await.is_err()
        {}
    }

    /// Pauses after a batch, given the pending bytes `before` and `after` it. The pause lasts only as long as a
    /// checkpoint is running.
    pub(super) async fn throttle(&self, before: usize, after: usize) {
        if let Some(pause) = pause(before, after) {
            let _ = timeout(pause, self.0.saving.lock()).await;
        }
    }
}

fn pause(before: usize, after: usize) -> Option<Duration> {
    let (added, room) = (after.saturating_sub(before), PENDING_MAX.saturating_sub(after).max(1));
    (after > THROTTLE_THRESHOLD && added > 0)
        .then(|| HORIZON.mul_f64(added as f64 / room as f64).min(MAX_PAUSE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_usual_load_never_waits() {
        assert_eq!(pause(0, THROTTLE_THRESHOLD), None);
        assert_eq!(pause(PENDING_MAX, PENDING_MAX), None);
    }

    #[test]
    fn the_room_lasts_for_a_checkpoint_of_half_a_minute_and_no_write_waits_long() {
        // What 64 clients add with a manifest each.
        let batch = 128 << 10;
        let (mut pending, mut waited) = (0, Duration::ZERO);
        while pending <= PENDING_MAX {
            let pause = pause(pending, pending + batch).unwrap_or_default();
            assert!(pause <= MAX_PAUSE);
            (pending, waited) = (pending + batch, waited + pause);
        }
        assert!(waited >= Duration::from_secs(30), "{waited:?}");
    }
}
