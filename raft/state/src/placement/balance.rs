//! Rebalances partitions from overloaded to underloaded members.
//!
//! Nothing moves while all members are within 8% of their quota. A member outside that range is brought within
//! 2%, so that the next small change does not trigger another rebalance.

use super::planner::{Node, Planner, score};

/// Returns the load below which a member receives more partitions.
fn low_watermark(node: &Node) -> u64 {
    (node.quota * 92).div_ceil(100_000).min(node.quota / 1000)
}

/// Returns the load up to which an underloaded member is filled.
fn target_load(node: &Node) -> u64 {
    (node.quota * 98 / 100_000).max(low_watermark(node))
}

/// Returns the load above which a member loses partitions.
fn high_watermark(node: &Node) -> u64 {
    (node.quota * 108 / 100_000).max(node.quota.div_ceil(1000))
}

/// Brings every live member near its quota.
pub(super) fn balance(board: &mut Planner) {
    for node in 0..board.nodes.len() {
        if board.nodes[node].live && board.nodes[node].load < low_watermark(&board.nodes[node]) {
            // Take first from members above their quota, then from any member with a higher relative load.
            add_load(board, node, true);
            add_load(board, node, false);
        }
    }
    for node in 0..board.nodes.len() {
        if board.nodes[node].live && board.nodes[node].load > high_watermark(&board.nodes[node]) {
            shed_load(board, node);
        }
    }
}

/// Assigns `node` the partitions for which it scores highest, until it reaches its target load.
fn add_load(board: &mut Planner, node: usize, only_surplus: bool) {
    let mut order: Vec<usize> = (0..board.partitions.len()).collect();
    order.sort_by_key(|at| std::cmp::Reverse(score(board.nodes[node].id, *at)));
    for at in order {
        if board.nodes[node].load >= target_load(&board.nodes[node]) {
            return;
        }
        if board.partitions[at].owners.contains(&node) {
            continue;
        }
        let givers = board.partitions[at].owners.iter().copied().filter(|giver| {
            let surplus = board.nodes[*giver].load * 1000 > board.nodes[*giver].quota;
            board.nodes[*giver].live && (surplus || !only_surplus) && may_swap(board, at, *giver, node)
        });
        let Some(giver) = board.most_loaded(&givers.collect::<Vec<_>>()) else { continue };
        if improves_balance(board, giver, node) {
            board.unassign(at, giver);
            board.assign(at, node);
        }
    }
}

/// Reassigns the partitions for which `node` scores lowest, until it is at most 2% above its quota.
fn shed_load(board: &mut Planner, node: usize) {
    let mut order: Vec<usize> =
        (0..board.partitions.len()).filter(|at| board.partitions[*at].owners.contains(&node)).collect();
    order.sort_by_key(|at| score(board.nodes[node].id, *at));
    for at in order {
        if board.nodes[node].load <= board.nodes[node].load_limit() {
            return;
        }
        let takers = (0..board.nodes.len()).filter(|taker| {
            let free = board.nodes[*taker].live && !board.partitions[at].owners.contains(taker);
            let room = board.nodes[*taker].load < board.nodes[*taker].load_limit();
            free && room && may_swap(board, at, node, *taker) && improves_balance(board, node, *taker)
        });
        let best = takers.max_by_key(|taker| score(board.nodes[*taker].id, at));
        if let Some(taker) = best {
            board.unassign(at, node);
            board.assign(at, taker);
        }
    }
}

/// Returns whether replacing `out` with `into` preserves the partition's zone spread.
fn may_swap(board: &Planner, at: usize, out: usize, into: usize) -> bool {
    let stay = board.partitions[at].owners.iter().copied().filter(|owner| *owner != out);
    board.is_spread(&stay.chain([into]).collect::<Vec<_>>()) || !board.is_spread(&board.partitions[at].owners)
}

/// Returns whether `giver` has a higher load than `taker`, relative to their quotas, and would not have a
/// clearly lower one after the move.
fn improves_balance(board: &Planner, giver: usize, taker: usize) -> bool {
    let (giver, taker) = (&board.nodes[giver], &board.nodes[taker]);
    u128::from(giver.load) * u128::from(taker.quota) > u128::from(taker.load) * u128::from(giver.quota)
        && u128::from(giver.load - 1) * u128::from(taker.quota) + u128::from(giver.quota.max(taker.quota))
            >= u128::from(taker.load + 1) * u128::from(giver.quota)
}
