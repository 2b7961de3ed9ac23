//! The images that the validating webhook was asked about lately. A new policy can be tried on them before it is set.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// The most pairs of namespace and image that a node remembers.
pub const SEEN_MAX: usize = 10_000;
const KEEP: Duration = Duration::from_secs(7 * 24 * 3600);
/// No valid namespace and image have more bytes together.
const TEXT_MAX: usize = 1024;

/// An image as a Pod named it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SeenImage {
    /// That of the Pod.
    pub namespace: String,
    /// As it was written.
    pub image: String,
}

/// What one node remembers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SeenList {
    /// In no order.
    pub images: Vec<SeenImage>,
    /// Whether some of the last 7 days were dropped for lack of room.
    pub has_dropped: bool,
}

/// Remembers them for 7 days, in memory. Cheap to clone; clones are the same.
#[derive(Clone, Default)]
pub struct SeenImages(Arc<Mutex<Memory>>);

#[derive(Default)]
struct Memory {
    last_seen: HashMap<SeenImage, Instant>,
    /// When the newest of those that found no room was seen.
    dropped: Option<Instant>,
}

impl SeenImages {
    /// Notes the images of a review.
    pub(super) fn note<'a>(&self, namespace: &str, images: impl Iterator<Item = &'a str>, now: Instant) {
        let mut memory = self.memory();
        for image in images.filter(|image| namespace.len() + image.len() <= TEXT_MAX).take(SEEN_MAX) {
            let seen = SeenImage { namespace: namespace.to_owned(), image: image.to_owned() };
            if memory.last_seen.len() >= SEEN_MAX && !memory.last_seen.contains_key(&seen) {
                memory.drop_oldest();
            }
            memory.last_seen.insert(seen, now);
        }
    }

    /// Those of the 7 days before `now`.
    pub fn list(&self, now: Instant) -> SeenList {
        let is_recent = |at: &Instant| now.saturating_duration_since(*at) < KEEP;
        let memory = self.memory();
        let recent = memory.last_seen.iter().filter(|(_, at)| is_recent(at));
        SeenList {
            images: recent.map(|(seen, _)| seen.clone()).collect(),
            has_dropped: memory.dropped.as_ref().is_some_and(is_recent),
        }
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Memory {
    /// Drops a tenth at once, so that few reviews have to look at all.
    fn drop_oldest(&mut self) {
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
        seen.note("a", ["twice", "twice", &"x".repeat(TEXT_MAX)].into_iter(), start);
        let list = seen.list(start);
        assert_eq!((list.images.len(), list.has_dropped), (1, false));
        for number in 1..=SEEN_MAX {
            seen.note("a", [number.to_string().as_str()].into_iter(), at(number));
        }
        let list = seen.list(at(SEEN_MAX));
        let has = |image: &str| list.images.iter().any(|seen| seen.image == image);
        assert!(list.has_dropped && list.images.len() <= SEEN_MAX);
        assert!(has(&SEEN_MAX.to_string()) && !has("twice"));
        let list = seen.list(at(SEEN_MAX - 1) + KEEP);
        assert_eq!((list.images.len(), list.has_dropped), (1, false));
    }
}
