//! Starts, updates, ends and schedules scrub passes.

use std::time::Duration;

use trow_api_admin::types::scrub::{ScrubPass, ScrubPasses};
use trow_raft_types::clock;

/// The maximum time between the start of an aborted pass and the next pass.
const ABORT_RETRY: Duration = Duration::from_secs(3600);

/// Starts a pass if none is running. A requested pass also replaces a scheduled one, which may have read its
/// first blobs weeks ago.
pub(super) fn begin(passes: &mut ScrubPasses, asked: bool) {
    if passes.running.as_ref().is_none_or(|running| asked && !running.asked) {
        let number = passes.number().wrapping_add(1);
        passes.running = Some(ScrubPass { number, asked, began_at_ms: clock::now(), ..ScrubPass::default() });
    }
}

/// Updates the pass `number`, if it is still running.
pub(super) fn update(passes: &mut ScrubPasses, number: u64, change: impl FnOnce(&mut ScrubPass)) {
    if let Some(pass) = passes.running.as_mut().filter(|pass| pass.number == number) {
        change(pass);
    }
}

/// Ends the pass `number`, if it is still running.
pub(super) fn end(passes: &mut ScrubPasses, number: u64) {
    if let Some(pass) = passes.running.take_if(|pass| pass.number == number) {
        let ScrubPass { blobs, bytes, damaged, unchecked, .. } = pass;
        match pass.aborted {
            true => {
                tracing::error!(blobs, bytes, damaged, unchecked, "scrub aborted after repeated read errors")
            }
            false => {
                tracing::info!(blobs, bytes, damaged, unchecked, "blob scrub finished")
            }
        }
        passes.completed_at_ms = passes.completed_at().filter(|_| pass.aborted);
        passes.last = Some(ScrubPass { ended_at_ms: Some(clock::now()), after: None, ..pass });
    }
}

/// Returns the time until the next pass is due, or zero if a wrong clock put this pass's start in the future.
pub(super) fn next_in(pass: &ScrubPass, interval: Duration, now_ms: u64) -> Duration {
    let interval = if pass.aborted { interval.min(ABORT_RETRY) } else { interval };
    let age = now_ms.checked_sub(pass.began_at_ms).map(Duration::from_millis);
    age.map_or(Duration::ZERO, |age| interval.saturating_sub(age))
}
