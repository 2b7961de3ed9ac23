//! Moves partitions from members that own too many to members that own too few.
//!
//! Nothing moves while all members are within 8% of their quota. A member that is not is brought within 2%,
//! so that the next small change moves nothing.

use super::board::{Board, Node, score};

/// Below this a member gets more partitions.
fn lowest(node: &Node) -> u64 {
    (node.quota * 92).div_ceil(100_000).min(node.quota / 1000)
}

/// A member that gets more partitions gets them up to this number.
fn enough(node: &Node) -> u64 {
    (node.quota * 98 / 100_000).max(lowest(node))
}

/// Above this a member loses partitions.
fn highest(node: &Node) -> u64 {
    (node.quota * 108 / 100_000).max(node.quota.div_ceil(1000))
}

/// Brings every live member near its quota.
pub(super) fn balance(board: &mut Board) {
    for node in 0..board.nodes.len() {
        if board.nodes[node].live && board.nodes[node].load < lowest(&board.nodes[node]) {
            // First from members above their own quota, then from any that is fuller.
            raise(board, node, true);
            raise(board, node, false);
        }
    }
    for node in 0..board.nodes.len() {
        if board.nodes[node].live && board.nodes[node].load > highest(&board.nodes[node]) {
            lower(board, node);
        }
    }
}

/// Gives `node` the partitions that prefer it most, until it has enough.
fn raise(board: &mut Board, node: usize, only_surplus: bool) {
    let mut order: Vec<usize> = (0..board.partitions.len()).collect();
    order.sort_by_key(|at| std::cmp::Reverse(score(board.nodes[node].id, *at)));
    for at in order {
        if board.nodes[node].load >= enough(&board.nodes[node]) {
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
        if still_fuller(board, giver, node) {
            board.vacate(at, giver);
            board.occupy(at, node);
        }
    }
}

/// Takes from `node` the partitions that prefer it least, until it is no longer above its quota.
fn lower(board: &mut Board, node: usize) {
    let mut order: Vec<usize> =
        (0..board.partitions.len()).filter(|at| board.partitions[*at].owners.contains(&node)).collect();
    order.sort_by_key(|at| score(board.nodes[node].id, *at));
    for at in order {
        if board.nodes[node].load <= board.nodes[node].fill_below() {
            return;
        }
        let takers = (0..board.nodes.len()).filter(|taker| {
            let free = board.nodes[*taker].live && !board.partitions[at].owners.contains(taker);
            let room = board.nodes[*taker].load < board.nodes[*taker].fill_below();
            free && room && may_swap(board, at, node, *taker) && still_fuller(board, node, *taker)
        });
        let best = takers.max_by_key(|taker| score(board.nodes[*taker].id, at));
        if let Some(taker) = best {
            board.vacate(at, node);
            board.occupy(at, taker);
        }
    }
}

/// Whether the owners would still be in two zones.
fn may_swap(board: &Board, at: usize, out: usize, into: usize) -> bool {
    let stay = board.partitions[at].owners.iter().copied().filter(|owner| *owner != out);
    board.is_spread(&stay.chain([into]).collect::<Vec<_>>()) || !board.is_spread(&board.partitions[at].owners)
}

/// Whether `giver` is fuller than `taker`, and would not end up with clearly less, each relative to its
/// quota.
fn still_fuller(board: &Board, giver: usize, taker: usize) -> bool {
    let (giver, taker) = (&board.nodes[giver], &board.nodes[taker]);
    u128::from(giver.load) * u128::from(taker.quota) > u128::from(taker.load) * u128::from(giver.quota)
        && u128::from(giver.load - 1) * u128::from(taker.quota) + u128::from(giver.quota.max(taker.quota))
            >= u128::from(taker.load + 1) * u128::from(giver.quota)
}
