//! Cluster members and partition ownership, as recorded in the metadata store.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::id::{Generation, NodeId};

/// A cluster member. A `Joining` member does not count towards any quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node ID.
    pub id: NodeId,
    /// The human-readable name, unique among members.
    pub name: String,
    /// Failure domain; empty when not configured.
    pub zone: String,
    /// Whether it is joining, a full member, or leaving.
    pub state: MemberState,
    /// The generation of its blob store. Evidence from older generations is invalid.
    pub generation: Generation,
    /// The highest feature level it supports.
    pub max_level: u32,
    /// The placement weight: the disk size in GiB, at least 1.
    pub weight: u32,
    /// The last known client address, `host:port`. Informational only: discovery finds the current address.
    pub client: String,
    /// The last known peer address, `host:port`. Informational only: discovery finds the current address.
    pub peer: String,
}

/// The lifecycle state of a member. Reachability is observed by peers and is not part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberState {
    /// A learner that has not caught up yet. It owns no partitions, and its evidence does not count.
    Joining,
    /// A full member.
    Active,
    /// Unreachable for longer than the grace period. It remains a member but owns no partitions.
    Retired,
    /// Leaving the cluster. It owns no partitions, accepts no new blobs, and is removed once no blob depends
    /// on it.
    Draining,
}

impl MemberState {
    /// Returns the numeric code used in rows and log entries.
    pub fn number(self) -> u32 {
        match self {
            MemberState::Joining => 1,
            MemberState::Active => 2,
            MemberState::Retired => 3,
            MemberState::Draining => 4,
        }
    }

    /// Returns the state with this numeric code.
    pub fn from_number(number: u32) -> Option<MemberState> {
        match number {
            1 => Some(MemberState::Joining),
            2 => Some(MemberState::Active),
            3 => Some(MemberState::Retired),
            4 => Some(MemberState::Draining),
            _ => None,
        }
    }

    /// Returns whether the member may be assigned partitions.
    pub fn may_own_partitions(self) -> bool {
        self == MemberState::Active
    }

    /// Returns whether the member has finished joining. See [`write_quorum_members`] for the members that count
    /// towards W.
    pub fn has_joined(self) -> bool {
        self != MemberState::Joining
    }
}

/// The feature level from which draining members do not count towards W.
const EXCLUDE_DRAINING_LEVEL: u32 = 4;

/// Returns the members that count towards W and may store new blobs, in a cluster at feature `level`.
///
/// Draining members are excluded, because a blob could otherwise be acknowledged with a replica that is about
/// to be removed. If all members are draining, they all count, so that the cluster stays available until
/// another node joins.
pub fn write_quorum_members(members: &[Member], level: u32) -> BTreeSet<NodeId> {
    let full = || members.iter().filter(|member| member.state.has_joined());
    let stay: BTreeSet<NodeId> =
        full().filter(|member| member.state != MemberState::Draining).map(|member| member.id).collect();
    if level < EXCLUDE_DRAINING_LEVEL || stay.is_empty() {
        full().map(|member| member.id).collect()
    } else {
        stay
    }
}

/// A node's confirmation that it has verified and fsynced a blob in this generation of its blob store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Evidence {
    /// The node that stores the blob.
    pub node: NodeId,
    /// The generation of the node's blob store.
    pub generation: Generation,
}

/// One owner of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The owning member.
    pub node: NodeId,
    /// The log index of the last change to the partition's owners. `PartitionReady` must include it.
    pub added_at: u64,
    /// Whether the owner stores every blob that the partition had at `added_at`.
    pub ready: bool,
}

/// The placement of a partition: its owners, and its previous owners until all owners are ready.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// The assigned owners, in order of preference.
    pub owners: Vec<Owner>,
    /// Previous owners, which may store blobs that an owner still lacks.
    pub sources: Vec<NodeId>,
}

impl Partition {
    /// Returns whether `node` is an owner.
    pub fn owned_by(&self, node: NodeId) -> bool {
        self.owners.iter().any(|owner| owner.node == node)
    }

    /// Returns whether all owners are ready, in which case the sources are no longer needed.
    pub fn is_ready(&self) -> bool {
        self.owners.iter().all(|owner| owner.ready)
    }
}

/// Returns W, the number of replicas that make a write durable at replication factor `rf`. `members` is the
/// number of [`write_quorum_members`].
pub fn write_quorum(rf: u32, members: usize) -> usize {
    (rf as usize).min(members) / 2 + 1
}
