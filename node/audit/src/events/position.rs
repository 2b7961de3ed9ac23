//! The delivery progress of one sink, which the leader commits so that the next leader can resume from it.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;

use super::queue::Event;
/// The JSON of events by ID.
pub(super) type Events = BTreeMap<String, String>;

/// A sink's delivery progress.
pub(super) struct Position {
    /// The log index up to which every event has been delivered, dropped or set aside.
    pub passed: AtomicU64,
    /// The last entry that produced an event or a gap for this sink.
    pub last_event: AtomicU64,
    aside: Mutex<Events>,
}

impl Position {
    pub(super) fn new(passed: u64, aside: Events) -> Position {
        Position { passed: passed.into(), last_event: 0.into(), aside: Mutex::new(aside) }
    }

    /// Returns the events that are set aside.
    pub(super) fn aside(&self) -> Events {
        self.aside.lock().clone()
    }

    /// Replaces the events that are set aside. This must happen before `passed` advances beyond them.
    pub(super) fn set_aside(&self, events: &[Event]) {
        let mut stored = self.aside.lock();
        let mut before = std::mem::take(&mut *stored);
        let entry = |event: &Event| {
            before.remove_entry(&event.id).unwrap_or_else(|| (event.id.clone(), event.json.clone()))
        };
        *stored = events.iter().map(entry).collect();
    }
}
