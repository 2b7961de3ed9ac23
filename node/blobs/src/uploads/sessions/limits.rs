//! Limits on open sessions and staged bytes, and each session's share of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::peers::wire::Fault;

/// The upload limits of a node.
#[derive(Clone, Copy, Debug)]
pub struct UploadLimits {
    /// How long a session lives after its last acknowledgement.
    pub expiry: Duration,
    /// The maximum number of open sessions.
    pub max_sessions: usize,
    /// The maximum number of staged bytes.
    pub max_bytes: u64,
}

/// The combined usage of all sessions on this node.
pub(super) struct Usage {
    limits: UploadLimits,
    sessions: AtomicU64,
    bytes: AtomicU64,
}

/// A session's share of the limits, released on drop.
pub struct Reservation {
    usage: Arc<Usage>,
    bytes: u64,
}

impl Usage {
    pub(super) fn new(limits: UploadLimits) -> Arc<Usage> {
        Arc::new(Usage { limits, sessions: AtomicU64::new(0), bytes: AtomicU64::new(0) })
    }

    /// Bytes staged now.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Reserves capacity for one more session.
    ///
    /// # Errors
    /// [`Fault::TooMany`].
    pub(super) fn reserve(self: &Arc<Self>) -> Result<Reservation, Fault> {
        let reservation = Reservation { usage: Arc::clone(self), bytes: 0 };
        let before = self.sessions.fetch_add(1, Ordering::Relaxed);
        // The reservation is created first, so that dropping it undoes the increment on rejection.
        if before >= self.limits.max_sessions as u64 || self.is_full(1) {
            return Err(Fault::TooMany);
        }
        Ok(reservation)
    }

    /// Whether another session would exceed a limit.
    pub(super) fn is_exhausted(&self) -> bool {
        self.sessions.load(Ordering::Relaxed) >= self.limits.max_sessions as u64 || self.is_full(1)
    }

    pub(super) fn is_full(&self, more: u64) -> bool {
        self.bytes().saturating_add(more) > self.limits.max_bytes
    }
}

impl Reservation {
    /// Checks that the upload with `more` bytes would fit if it were the only one.
    ///
    /// # Errors
    /// [`Fault::TooLarge`].
    pub(super) fn check_size(&self, more: u64) -> Result<(), Fault> {
        let limit = self.usage.limits.max_bytes;
        if self.bytes.saturating_add(more) > limit { Err(Fault::TooLarge { limit }) } else { Ok(()) }
    }

    /// Adds `bytes` to the reservation.
    ///
    /// # Errors
    /// [`Fault::TooMany`] if the node's staged bytes would exceed the limit.
    pub(super) fn charge(&mut self, bytes: u64) -> Result<(), Fault> {
        if self.usage.is_full(bytes) {
            return Err(Fault::TooMany);
        }
        self.usage.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.usage.sessions.fetch_sub(1, Ordering::Relaxed);
        self.usage.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
