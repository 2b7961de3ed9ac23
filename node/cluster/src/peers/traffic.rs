//! Counts the bytes between peers by their purpose, without the overhead of TLS.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The purpose of a peer connection. Each kind has its own connections, so that a large blob transfer never
/// delays a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// Consensus, over gRPC.
    Raft,
    /// Hello, join and status, over gRPC.
    Control,
    /// Blob bytes and uploads, over HTTP/1.1.
    Blob,
}

/// The direction of traffic, relative to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Received.
    In,
    /// Sent.
    Out,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Kind; 3] = [Kind::Raft, Kind::Control, Kind::Blob];

    /// Returns the name used in metrics and in the handshake.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Raft => "raft",
            Kind::Control => "control",
            Kind::Blob => "blob",
        }
    }
}

/// Counters since the start of the process. Cheap to clone; clones share them.
#[derive(Clone, Debug, Default)]
pub struct Traffic(Arc<[[AtomicU64; 2]; 3]>);

impl Traffic {
    /// Returns the number of bytes of `kind` transferred in `direction`.
    pub fn bytes(&self, kind: Kind, direction: Direction) -> u64 {
        self.0[kind as usize][direction as usize].load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, kind: Kind, direction: Direction, bytes: usize) {
        self.0[kind as usize][direction as usize].fetch_add(bytes as u64, Ordering::Relaxed);
    }
}
