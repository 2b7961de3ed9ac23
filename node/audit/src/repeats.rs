//! Deduplicates repeated denials, so that a client in a retry loop produces two records per ten seconds.

use std::collections::HashMap;

/// The time in milliseconds after a denial during which identical ones are only counted.
pub(crate) const WINDOW: u64 = 10_000;
/// The maximum number of tracked denials, each of a few KiB at most. Further denials are not deduplicated.
pub(crate) const TRACKED_MAX: usize = 1024;

/// Recent denials, keyed by their record without its ID, time and request ID.
#[derive(Default)]
pub(crate) struct Repeats(HashMap<String, Window>);

struct Window {
    began: u64,
    repeats: u64,
}

impl Repeats {
    /// Counts the denial if it is a repeat, and returns whether it is.
    pub(crate) fn count(&mut self, record: String, now: u64) -> bool {
        if let Some(window) = self.0.get_mut(&record) {
            window.repeats += 1;
            return true;
        }
        if self.0.len() < TRACKED_MAX {
            self.0.insert(record, Window { began: now, repeats: 0 });
        }
        false
    }

    /// Removes expired windows. Returns the denials that were repeated in them, with their counts.
    pub(crate) fn expire(&mut self, now: u64) -> Vec<(String, u64)> {
        // The clock may have been set back.
        let over = self.0.extract_if(|_, window| now.abs_diff(window.began) >= WINDOW);
        over.map(|(record, window)| (record, window.repeats)).filter(|(_, repeats)| *repeats > 0).collect()
    }
}
