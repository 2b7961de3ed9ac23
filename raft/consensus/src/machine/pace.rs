//! Keeps changes from coming faster than checkpoints write them.
//!
//! A checkpoint of a large state takes many seconds, above all while the file is not in the kernel's memory. If applying
//! went on at full speed up to the limit, every write would then wait for the rest of that time. So it slows down as the
//! room gets less, and each write waits a little.
//!
//! Always holds: a batch waits only while a checkpoint is under way, and without limit only above [`PENDING_MAX`].

use std::time::Duration;

use tokio::time::timeout;

use super::Machine;

/// When this many bytes of changes wait for a checkpoint to begin, the next batch waits for that as well. Those of a
/// checkpoint that is being written are in memory besides.
pub(super) const PENDING_MAX: usize = 32 << 20;
/// Up to so many, nothing waits.
const UNPACED: usize = 12 << 20;
/// Beyond that, changes come as fast as would use up the room that is left in this time.
const HORIZON: Duration = Duration::from_secs(8);
/// The longest pause after one batch.
const LONGEST: Duration = Duration::from_secs(1);
/// How often a batch that waits looks whether there is room.
const LOOK: Duration = Duration::from_millis(50);

impl Machine {
    /// To be called before a batch.
    pub(super) async fn make_room(&self) {
        // Somebody else may begin one first, whose end is not waited for.
        while self.unsaved() > PENDING_MAX && timeout(LOOK, self.begin_checkpoint()).await.is_err() {}
    }

    /// To be called after a batch, with the bytes that waited before and after it. The pause ends with the checkpoint that
    /// is under way, if there is one.
    pub(super) async fn slow_down(&self, before: usize, after: usize) {
        if let Some(pause) = pause(before, after) {
            let _ = timeout(pause, self.0.saving.lock()).await;
        }
    }
}

fn pause(before: usize, after: usize) -> Option<Duration> {
    let (added, room) = (after.saturating_sub(before), PENDING_MAX.saturating_sub(after).max(1));
    (after > UNPACED && added > 0).then(|| HORIZON.mul_f64(added as f64 / room as f64).min(LONGEST))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_usual_load_never_waits() {
        assert_eq!(pause(0, UNPACED), None);
        assert_eq!(pause(PENDING_MAX, PENDING_MAX), None);
    }

    #[test]
    fn the_room_lasts_for_a_checkpoint_of_half_a_minute_and_no_write_waits_long() {
        // What 64 clients add with a manifest each.
        let batch = 128 << 10;
        let (mut pending, mut waited) = (0, Duration::ZERO);
        while pending <= PENDING_MAX {
            let pause = pause(pending, pending + batch).unwrap_or_default();
            assert!(pause <= LONGEST);
            (pending, waited) = (pending + batch, waited + pause);
        }
        assert!(waited >= Duration::from_secs(30), "{waited:?}");
    }
}
