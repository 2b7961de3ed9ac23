//! Counts the bytes between peers by their purpose and by zone, without the overhead of TLS.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use trow_raft_types::{Member, NodeId};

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
pub struct Traffic(Arc<Counters>);

/// A byte count for each [`Direction`].
type Bytes = [AtomicU64; 2];

#[derive(Debug, Default)]
struct Counters {
    by_kind: [Bytes; 3],
    by_zone: Mutex<ZoneCounters>,
}

#[derive(Debug, Default)]
struct ZoneCounters {
    /// The bytes of each peer that are not in `totals` yet. A connection does not know its peer's zone.
    pending: HashMap<NodeId, Arc<Bytes>>,
    totals: BTreeMap<String, [u64; 2]>,
}

impl Traffic {
    /// Returns the number of bytes of `kind` transferred in `direction`.
    pub fn bytes(&self, kind: Kind, direction: Direction) -> u64 {
        self.0.by_kind[kind as usize][direction as usize].load(Ordering::Relaxed)
    }

    /// Returns the bytes received from and sent to each zone. The bytes since the last call count towards the zones
    /// that `members` have now, so no total ever decreases.
    pub fn by_zone(&self, members: &[Member]) -> BTreeMap<String, [u64; 2]> {
        let ZoneCounters { pending, totals } = &mut *self.0.by_zone.lock();
        for member in members {
            let Some(bytes) = pending.get(&member.id) else { continue };
            for (total, bytes) in totals.entry(member.zone.clone()).or_default().iter_mut().zip(&**bytes) {
                *total += bytes.swap(0, Ordering::Relaxed);
            }
        }
        totals.clone()
    }

    /// Returns the counter for a connection of `kind` with `peer`.
    pub(super) fn meter(&self, kind: Kind, peer: NodeId) -> Meter {
        let peer = Arc::clone(self.0.by_zone.lock().pending.entry(peer).or_default());
        Meter { traffic: self.clone(), kind, peer }
    }
}

/// Counts the bytes of one connection.
pub(super) struct Meter {
    traffic: Traffic,
    kind: Kind,
    peer: Arc<Bytes>,
}

impl Meter {
    pub(super) fn add(&self, direction: Direction, bytes: usize) {
        for counter in [&self.traffic.0.by_kind[self.kind as usize], &self.peer] {
            counter[direction as usize].fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }
}
