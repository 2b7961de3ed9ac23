//! Counts refusals that are repeated, so that a client in a loop takes two lines in ten seconds.

use std::collections::HashMap;

/// How long after a refusal the same one is only counted, in milliseconds.
pub(super) const WINDOW: u64 = 10_000;
/// The most refusals that are remembered, each with at most some KiB. Further ones get a line each.
pub(super) const REMEMBERED: usize = 1024;

/// Refusals by their line without id, time and request.
#[derive(Default)]
pub(super) struct Repeats(HashMap<String, Window>);

struct Window {
    began: u64,
    repeats: u64,
}

impl Repeats {
    /// Counts the refusal if it is a repeat, and says whether it is.
    pub(super) fn count(&mut self, refusal: String, now: u64) -> bool {
        if let Some(window) = self.0.get_mut(&refusal) {
            window.repeats += 1;
            return true;
        }
        if self.0.len() < REMEMBERED {
            self.0.insert(refusal, Window { began: now, repeats: 0 });
        }
        false
    }

    /// Forgets those whose time is over. Returns the ones that were repeated, and how often.
    pub(super) fn end(&mut self, now: u64) -> Vec<(String, u64)> {
        // The clock may have been set back.
        let over = self.0.extract_if(|_, window| now.abs_diff(window.began) >= WINDOW);
        over.map(|(refusal, window)| (refusal, window.repeats)).filter(|(_, repeats)| *repeats > 0).collect()
    }
}
