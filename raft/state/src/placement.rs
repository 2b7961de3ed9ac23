//! Decides which members own which partition.
//!
//! Rendezvous hashing decides which members a partition prefers, and quotas how many partitions each member
//! should own. What is in place stays, unless a quota is missed by more than a few percent.
//!
//! Only the leader plans, and its plan takes effect through `SetPartitions`. So it does not matter if other
//! versions would plan differently.
//!
//! - **Invariant:** a live and ready owner loses a partition only if another live and ready owner stays, or
//!   if it may own nothing any more. In that case it stays as a source until the new owners are ready.
//! - **Invariant:** the owners of a partition are in two zones if there are members in two zones, even if the
//!   members of a small zone then own more than their share.

mod balance;
mod board;
pub mod newcomer;
mod quota;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use trow_raft_types::{Member, NodeId, Partition, PartitionId};

use board::Board;

/// The partitions whose owners should change, each with its new owners, preferred first. Empty when all is
/// well.
///
/// `current` is indexed by partition, and only those in it are planned. `live` are the members that are up. The
/// others keep what they own, and get nothing new as long as a live one can take it.
///
/// To be called again whenever members, partitions (also their `ready`) or `live` have changed: a partition
/// may have one owner more than `rf` until the new owners are ready.
pub fn plan(
    members: &[Member],
    current: &[Partition],
    rf: u32,
    live: &BTreeSet<NodeId>,
) -> Vec<(PartitionId, Vec<NodeId>)> {
    let mut eligible: Vec<&Member> = members.iter().filter(|member| member.state.may_own()).collect();
    eligible.sort_by_key(|member| member.id);
    let copies = (rf as usize).min(eligible.len());
    if copies == 0 {
        return Vec::new();
    }
    let quotas = quota::quotas(&eligible, copies, current.len());
    let mut board = Board::new(&eligible, &quotas, current, copies, live);
    board.fill();
    board.spread();
    balance::balance(&mut board);
    board.changes(current)
}
