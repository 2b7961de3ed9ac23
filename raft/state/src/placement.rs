//! Assigns partitions to members.
//!
//! Rendezvous hashing ranks the members for each partition, and quotas determine how many partitions each
//! member should own. Existing assignments are kept unless a quota is missed by more than a few percent.
//!
//! Only the leader plans, and its plan takes effect through `SetPartitions`, so different versions need not
//! produce the same plan.
//!
//! - **Invariant:** a live, ready owner loses a partition only if another live, ready owner remains, or if it
//!   is no longer eligible to own partitions. In that case it remains a source until the new owners are ready.
//! - **Invariant:** if the members span two zones, so do the owners of each partition, even if the members of
//!   a small zone then own more than their share.

mod balance;
mod planner;
mod quota;
pub mod readiness;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use trow_raft_types::{Member, NodeId, Partition, PartitionId};

use planner::Planner;

/// Returns the partitions whose owners should change, each with its new owners in order of preference. The
/// result is empty if no change is needed.
///
/// `current` is indexed by partition, and only its partitions are planned. `live` is the set of members that
/// are up. Other members keep their partitions, and receive new ones only if no live member is available.
///
/// Call this again whenever `members`, `live` or the partitions change, including their `ready` flags. A
/// partition may have one owner more than `rf` until its new owners are ready.
pub fn plan(
    members: &[Member],
    current: &[Partition],
    rf: u32,
    live: &BTreeSet<NodeId>,
) -> Vec<(PartitionId, Vec<NodeId>)> {
    let mut eligible: Vec<&Member> =
        members.iter().filter(|member| member.state.may_own_partitions()).collect();
    eligible.sort_by_key(|member| member.id);
    let copies = (rf as usize).min(eligible.len());
    if copies == 0 {
        return Vec::new();
    }
    let quotas = quota::quotas(&eligible, copies, current.len());
    let mut board = Planner::new(&eligible, &quotas, current, copies, live);
    board.fill();
    board.spread();
    balance::balance(&mut board);
    board.changes(current)
}
