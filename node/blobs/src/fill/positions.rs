//! The position of each reader of a fill, so that the memory window can wait for slow readers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The current offset of each reader.
#[derive(Default)]
pub struct Positions {
    all: Mutex<BTreeMap<u64, u64>>,
    next_id: AtomicU64,
    /// Signalled when a reader advances or is removed.
    changed: Notify,
}

impl Positions {
    /// Adds a reader at offset `at` and returns its ID.
    pub fn add(&self, at: u64) -> u64 {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        self.all.lock().insert(id, at);
        id
    }

    /// Updates a reader's offset.
    pub fn advance(&self, id: u64, at: u64) {
        self.all.lock().insert(id, at);
        self.changed.notify_one();
    }

    /// Removes a reader.
    pub fn remove(&self, id: u64) {
        self.all.lock().remove(&id);
        self.changed.notify_one();
    }

    /// Returns whether any reader's offset is within `bytes`.
    pub fn any_in(&self, bytes: &Range<u64>) -> bool {
        self.all.lock().values().any(|at| bytes.contains(at))
    }

    /// Returns whether any reader's offset is `at` or later.
    pub fn any_from(&self, at: u64) -> bool {
        self.all.lock().values().any(|next| *next >= at)
    }

    /// Waits until a reader advances or is removed.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}
