//! Tracks the images that the validating webhook recently reviewed, so that a new policy can be tested against
//! them before it is set.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Maximum number of namespace and image pairs that a node tracks.
pub const SEEN_MAX: usize = 10_000;
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// Upper bound on the combined length of a valid namespace and image reference, in bytes.
const TEXT_MAX: usize = 1024;

/// An image that a Pod referenced.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SeenImage {
    /// The Pod's namespace.
    pub namespace: String,
    /// The image reference as written.
    pub image: String,
}

/// The images that one node recently reviewed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SeenList {
    /// The images, in no particular order.
    pub images: Vec<SeenImage>,
    /// Whether any entry from the last 7 days was evicted because the list was full.
    pub has_dropped: bool,
}

/// An in-memory record of the images reviewed in the last 7 days. Cheap to clone; clones share the record.
#[derive(Clone, Default)]
pub struct SeenImages(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    last_seen: HashMap<SeenImage, Instant>,
    /// When the most recent of the evicted entries was last seen.
    dropped: Option<Instant>,
}

impl SeenImages {
    /// Records the images of a review.
    pub(super) fn record<'a>(&self, namespace: &str, images: impl Iterator<Item = &'a str>, now: Instant) {
        let mut memory = self.0.lock();
        for image in images.filter(|image| namespace.len() + image.len() <= TEXT_MAX).take(SEEN_MAX) {
            let seen = SeenImage { namespace: namespace.to_owned(), image: image.to_owned() };
            if memory.last_seen.len() >= SEEN_MAX && !memory.last_seen.contains_key(&seen) {
                memory.evict_oldest();
            }
            memory.last_seen.insert(seen, now);
        }
    }

    /// Returns the images seen in the 7 days before `now`.
    pub fn list(&self, now: Instant) -> SeenList {
        let is_recent = |at: &Instant| now.saturating_duration_since(*at) < RETENTION;
        let memory = self.0.lock();
        let recent = memory.last_seen.iter().filter(|(_, at)| is_recent(at));
        SeenList {
            images: recent.map(|(seen, _)| seen.clone()).collect(),
            has_dropped: memory.dropped.as_ref().is_some_and(is_recent),
        }
    }
}

impl Inner {
    /// Evicts the oldest tenth of the entries in one batch, so that few reviews pay for a full scan.
    fn evict_oldest(&mut self) {
        let mut times: Vec<Instant> = self.last_seen.values().copied().collect();
        let (_, newest_to_go, _) = times.select_nth_unstable(SEEN_MAX / 10);
        self.last_seen.retain(|_, at| at > newest_to_go);
        self.dropped = Some(*newest_to_go);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_images_of_a_week_are_kept_and_a_loss_is_told() {
        let (seen, start) = (SeenImages::default(), Instant::now());
        let at = |seconds: usize| start + Duration::from_secs(seconds as u64);
        seen.record("a", ["twice", "twice", &"x".repeat(TEXT_MAX)].into_iter(), start);
        let list = seen.list(start);
        assert_eq!((list.images.len(), list.has_dropped), (1, false));
        for number in 1..=SEEN_MAX {
            seen.record("a", [number.to_string().as_str()].into_iter(), at(number));
        }
        let list = seen.list(at(SEEN_MAX));
        let has = |image: &str| list.images.iter().any(|seen| seen.image == image);
        assert!(list.has_dropped && list.images.len() <= SEEN_MAX);
        assert!(has(&SEEN_MAX.to_string()) && !has("twice"));
        let list = seen.list(at(SEEN_MAX - 1) + RETENTION);
        assert_eq!((list.images.len(), list.has_dropped), (1, false));
    }
}
