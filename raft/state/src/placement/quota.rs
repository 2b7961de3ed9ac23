//! Computes each member's quota, in thousandths of a partition.

use std::collections::BTreeMap;

use trow_raft_types::Member;

/// Returns quotas in proportion to weight, subject to two constraints: a member can own each partition only
/// once, and each partition needs an owner outside the largest zone.
pub(super) fn quotas(members: &[&Member], copies: usize, partitions: usize) -> Vec<u64> {
    let all = partitions as u64 * 1000;
    let total = all * copies as u64;
    let everyone: Vec<usize> = (0..members.len()).collect();
    let mut quotas = vec![0; members.len()];
    distribute(members, &everyone, total, all, &mut quotas);
    let mut zones: BTreeMap<&str, u64> = BTreeMap::new();
    for (member, quota) in members.iter().zip(&quotas) {
        *zones.entry(&member.zone).or_default() += quota;
    }
    let Some((largest, inside)) = zones.iter().max_by_key(|(_, quota)| **quota) else {
        return quotas;
    };
    if copies >= 2 && zones.len() >= 2 && total - inside < all {
        let (inside, outside) = everyone.iter().partition::<Vec<_>, _>(|at| members[**at].zone == **largest);
        distribute(members, &outside, all, all, &mut quotas);
        distribute(members, &inside, total - all, all, &mut quotas);
    }
    quotas
}

/// Divides `amount` among `who` by weight. Each share is capped at `all`, the most that one member can own,
/// and the excess is redistributed to the others.
fn distribute(members: &[&Member], who: &[usize], amount: u64, all: u64, quotas: &mut [u64]) {
    let mut open = who.to_vec();
    let mut left = amount;
    loop {
        let weights: u64 = open.iter().map(|at| u64::from(members[*at].weight.max(1))).sum();
        let share = |at: usize| {
            let share = u128::from(left) * u128::from(members[at].weight.max(1)) / u128::from(weights.max(1));
            u64::try_from(share).unwrap_or(all)
        };
        let (full, rest): (Vec<usize>, Vec<usize>) = open.iter().partition(|at| share(**at) >= all);
        if full.is_empty() {
            for at in rest {
                quotas[at] = share(at);
            }
            return;
        }
        for at in full {
            quotas[at] = all;
            left = left.saturating_sub(all);
        }
        open = rest;
    }
}
