//! Members and placement, as the state has them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::id::{Generation, NodeId};

/// One member. While it is `Joining` it counts for nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Who it is.
    pub id: NodeId,
    /// What people call it; unique among members.
    pub name: String,
    /// Failure domain; empty when not configured.
    pub zone: String,
    /// Whether it is joining, a full member, or leaving.
    pub state: MemberState,
    /// The generation of its store. Evidence of an older one is void.
    pub generation: Generation,
    /// The highest feature level it supports.
    pub max_level: u32,
    /// Its weight in placement: GiB of its disk, at least 1.
    pub weight: u32,
    /// The last address for clients, `host:port`. For information only: discovery finds the real one.
    pub client: String,
    /// The last address for peers, `host:port`. For information only: discovery finds the real one.
    pub peer: String,
}

/// The state of a member. That it is down is only observed by others, and not part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberState {
    /// Added as a learner, and not caught up yet: it has no partitions, and its evidence does not count.
    Joining,
    /// A full member.
    Active,
    /// Silent for longer than the grace period. It stays a member, but owns no partitions.
    Retired,
    /// Leaving. It owns no partitions and takes no new blobs, and is removed once no blob depends on it.
    Draining,
}

impl MemberState {
    /// The number that stands for it in rows and log entries.
    pub fn number(self) -> u32 {
        match self {
            MemberState::Joining => 1,
            MemberState::Active => 2,
            MemberState::Retired => 3,
            MemberState::Draining => 4,
        }
    }

    /// The state that `number` stands for.
    pub fn from_number(number: u32) -> Option<MemberState> {
        match number {
            1 => Some(MemberState::Joining),
            2 => Some(MemberState::Active),
            3 => Some(MemberState::Retired),
            4 => Some(MemberState::Draining),
            _ => None,
        }
    }

    /// Whether the member may be given partitions.
    pub fn may_own(self) -> bool {
        self == MemberState::Active
    }

    /// Whether it is more than a joining member. See [`counted`] for who counts toward W.
    pub fn counts(self) -> bool {
        self != MemberState::Joining
    }
}

/// From this feature level on, members that leave do not count.
const LEAVERS: u32 = 4;

/// The members that count toward W and may hold new blobs, in a cluster at feature `level`.
///
/// A member that leaves does not count: a blob could be acknowledged on a copy that is about to go. If all
/// members are leaving they all count, so that the cluster goes on until another node joins.
pub fn counted(members: &[Member], level: u32) -> BTreeSet<NodeId> {
    let full = || members.iter().filter(|member| member.state.counts());
    let stay: BTreeSet<NodeId> =
        full().filter(|member| member.state != MemberState::Draining).map(|member| member.id).collect();
    if level < LEAVERS || stay.is_empty() { full().map(|member| member.id).collect() } else { stay }
}

/// The statement of a node that it holds a blob, verified and fsynced, in this generation of its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Evidence {
    /// Who holds it.
    pub node: NodeId,
    /// The generation of its store.
    pub generation: Generation,
}

/// One owner of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The owning member.
    pub node: NodeId,
    /// Log index of the last change of the partition's owners. `PartitionReady` must name it.
    pub added_at: u64,
    /// Whether it has every blob of the partition that the state knew at `added_at`.
    pub ready: bool,
}

/// Who has a partition's blobs: its owners, and the former owners until all owners are ready.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// The agreed owners, preferred first.
    pub owners: Vec<Owner>,
    /// Former owners, which may have what an owner still lacks.
    pub sources: Vec<NodeId>,
}

impl Partition {
    /// Whether `node` is an owner.
    pub fn owned_by(&self, node: NodeId) -> bool {
        self.owners.iter().any(|owner| owner.node == node)
    }

    /// Whether all owners are ready, and so no source is needed.
    pub fn is_ready(&self) -> bool {
        self.owners.iter().all(|owner| owner.ready)
    }
}

/// W: how many copies make a write durable, of `members` [`counted`] members at factor `rf`.
pub fn write_quorum(rf: u32, members: usize) -> usize {
    (rf as usize).min(members) / 2 + 1
}
