//! Garbage collection and retention. The leader deletes the images that the retention policy selects, and
//! collects unreferenced blobs. The server schedules these jobs.
//!
//! All changes go through the Raft log in small batches, and each item is checked again when it is applied, so
//! pushes and pulls can continue. This module deletes only metadata. Each node deletes its own files in
//! `removal`.

pub mod in_use;
mod metrics;
pub mod migration;
pub mod report;
pub mod retention;
pub mod steps;
pub mod untagged;
pub mod unused;

use std::time::Duration;

pub use metrics::GcMetrics;

/// The interval at which a node checks whether it is the leader and a task is due.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which the leader updates the list of images in use.
pub const IN_USE_INTERVAL: Duration = Duration::from_secs(5);

/// Garbage collection and retention settings.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// `gc.grace`.
    pub grace: Duration,
    /// `gc.interval`. Zero disables automatic runs.
    pub interval: Duration,
    /// The maximum lag of cluster time.
    pub tick: Duration,
    /// `retention.running`.
    pub tracks_running: bool,
    /// `registry.delete`.
    pub deletion_enabled: bool,
}

impl Settings {
    /// Returns the grace period in milliseconds of cluster time, extended so that it lasts a full `gc.grace`
    /// in real time.
    pub fn grace_millis(&self) -> u64 {
        u64::try_from(self.grace.saturating_add(self.tick).as_millis()).unwrap_or(u64::MAX)
    }
}
