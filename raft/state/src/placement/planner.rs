//! The working state of a placement plan: each partition's owners, and each member's load and quota.

use std::collections::BTreeSet;

use trow_raft_types::{Member, NodeId, Partition, PartitionId};

/// A member that may own partitions.
pub(super) struct Node {
    pub(super) id: NodeId,
    /// The index of its zone.
    pub(super) zone: usize,
    pub(super) live: bool,
    /// Its quota, in thousandths of a partition.
    pub(super) quota: u64,
    /// Number of partitions that it owns in this plan.
    pub(super) load: u64,
}

impl Node {
    /// Returns the load below which the node is preferred for new partitions: 2% above its quota.
    pub(super) fn load_limit(&self) -> u64 {
        (self.quota * 102 / 100_000).max(self.quota.div_ceil(1000))
    }
}

/// One partition in the plan. Nodes are indexes into [`Planner::nodes`].
#[derive(Default)]
pub(super) struct PlannedPartition {
    /// The planned owners, at most `replicas` of them.
    pub(super) owners: Vec<usize>,
    /// Outgoing owners, which are kept until one of `owners` is live and ready.
    pub(super) leaving: Vec<usize>,
    /// Existing owners that are live and ready.
    pub(super) ready: Vec<usize>,
}

pub(super) struct Planner {
    pub(super) nodes: Vec<Node>,
    pub(super) partitions: Vec<PlannedPartition>,
    pub(super) replicas: usize,
    /// Whether each partition's owners should span two zones.
    pub(super) zoned: bool,
}

/// Returns the rendezvous hash of a node and a partition. It is stable across machines and versions.
pub(super) fn score(node: NodeId, partition: usize) -> u64 {
    // Apply the splitmix64 finalizer twice: IDs are already hashes, but partitions are small numbers.
    let mix = |mut x: u64| {
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    };
    mix(mix(node.0).wrapping_add((partition as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)))
}

impl Planner {
    pub(super) fn new(
        members: &[&Member],
        quotas: &[u64],
        current: &[Partition],
        copies: usize,
        live: &BTreeSet<NodeId>,
    ) -> Self {
        let zones: BTreeSet<&str> = members.iter().map(|member| member.zone.as_str()).collect();
        let nodes = members.iter().zip(quotas).map(|(member, quota)| Node {
            id: member.id,
            zone: zones.iter().position(|zone| *zone == member.zone).unwrap_or(0),
            live: live.contains(&member.id),
            quota: (*quota).max(1),
            load: 0,
        });
        let nodes: Vec<Node> = nodes.collect();
        let partitions = current.iter().map(|row| {
            let mut partition = PlannedPartition::default();
            for owner in &row.owners {
                // Skip owners that are no longer eligible.
                let Ok(node) = nodes.binary_search_by_key(&owner.node, |node| node.id) else { continue };
                partition.owners.push(node);
                if owner.ready && nodes[node].live {
                    partition.ready.push(node);
                }
            }
            partition
        });
        let partitions = partitions.collect();
        let mut board =
            Planner { nodes, partitions, replicas: copies, zoned: zones.len() >= 2 && copies >= 2 };
        board.compute_loads();
        board
    }

    /// Computes the loads. If a partition has more than `replicas` owners, unassigns the most loaded ones.
    fn compute_loads(&mut self) {
        for node in self.partitions.iter().flat_map(|partition| &partition.owners) {
            self.nodes[*node].load += 1;
        }
        for at in 0..self.partitions.len() {
            while self.partitions[at].owners.len() > self.replicas {
                let Some(out) = self.most_loaded(&self.partitions[at].owners) else { break };
                self.unassign(at, out);
            }
        }
    }

    /// Compares the loads of two nodes, each relative to its quota.
    pub(super) fn compare_load(&self, a: usize, b: usize) -> std::cmp::Ordering {
        let (a, b) = (&self.nodes[a], &self.nodes[b]);
        (u128::from(a.load) * u128::from(b.quota)).cmp(&(u128::from(b.load) * u128::from(a.quota)))
    }

    pub(super) fn most_loaded(&self, among: &[usize]) -> Option<usize> {
        among.iter().copied().max_by(|a, b| self.compare_load(*a, *b).then(a.cmp(b)))
    }

    /// Removes `node` from a partition's owners.
    pub(super) fn unassign(&mut self, at: usize, node: usize) {
        let partition = &mut self.partitions[at];
        partition.owners.retain(|owner| *owner != node);
        partition.leaving.push(node);
        self.nodes[node].load -= 1;
    }

    /// Assigns a partition to a node that does not own it yet.
    pub(super) fn assign(&mut self, at: usize, node: usize) {
        let partition = &mut self.partitions[at];
        partition.leaving.retain(|leaving| *leaving != node);
        partition.owners.push(node);
        self.nodes[node].load += 1;
    }

    /// Returns whether `owners` span two zones, or need not.
    pub(super) fn is_spread(&self, owners: &[usize]) -> bool {
        let zone = |node: &usize| self.nodes[*node].zone;
        !self.zoned || owners.iter().any(|owner| zone(owner) != zone(&owners[0]))
    }

    /// Assigns owners to every partition that has too few.
    pub(super) fn fill(&mut self) {
        for at in 0..self.partitions.len() {
            while self.partitions[at].owners.len() < self.replicas {
                let Some(node) = self.candidate(at) else { break };
                self.assign(at, node);
            }
        }
    }

    /// Returns the best new owner. In order of priority, it prefers a live node, a node in a second zone (for
    /// the last owner), and a node below its quota. The score breaks ties.
    fn candidate(&self, at: usize) -> Option<usize> {
        let owners = &self.partitions[at].owners;
        let last = owners.len() + 1 == self.replicas;
        let free = (0..self.nodes.len()).filter(|node| !owners.contains(node));
        free.min_by(|a, b| {
            let class = |node: usize| {
                let spread = !last || owners.is_empty() || {
                    let mut then = owners.clone();
                    then.push(node);
                    self.is_spread(&then)
                };
                (!self.nodes[node].live, !spread, self.nodes[node].load >= self.nodes[node].load_limit())
            };
            let (class_a, class_b) = (class(*a), class(*b));
            let preferred = || score(self.nodes[*b].id, at).cmp(&score(self.nodes[*a].id, at));
            // If both are above their quota, the less loaded one wins.
            let full =
                if class_a.2 && class_b.2 { self.compare_load(*a, *b) } else { std::cmp::Ordering::Equal };
            class_a.cmp(&class_b).then(full).then_with(preferred)
        })
    }

    /// Replaces one owner of each single-zone partition with a live node from another zone.
    pub(super) fn spread(&mut self) {
        for at in 0..self.partitions.len() {
            let owners = &self.partitions[at].owners;
            if owners.len() < self.replicas || self.is_spread(owners) {
                continue;
            }
            let Some(out) = self.most_loaded(owners) else { continue };
            let zone = self.nodes[owners[0]].zone;
            let others =
                (0..self.nodes.len()).filter(|node| self.nodes[*node].live && self.nodes[*node].zone != zone);
            let Some(into) = others.min_by(|a, b| self.compare_load(*a, *b)) else { continue };
            self.unassign(at, out);
            self.assign(at, into);
        }
    }

    /// Returns the partitions whose owners differ from `current`.
    pub(super) fn changes(mut self, current: &[Partition]) -> Vec<(PartitionId, Vec<NodeId>)> {
        let mut changes = Vec::new();
        for (at, id) in PartitionId::all().take(current.len()).enumerate() {
            let partition = &mut self.partitions[at];
            partition.owners.sort_by_key(|node| std::cmp::Reverse(score(self.nodes[*node].id, at)));
            if !partition.owners.iter().any(|owner| partition.ready.contains(owner)) {
                let stay = partition.leaving.iter().filter(|node| self.nodes[**node].live);
                partition.owners.extend(stay.copied().collect::<Vec<_>>());
            }
            let owners: Vec<NodeId> = partition.owners.iter().map(|node| self.nodes[*node].id).collect();
            let before = &current[at].owners;
            let same =
                before.len() == owners.len() && before.iter().all(|owner| owners.contains(&owner.node));
            if !same && !owners.is_empty() {
                changes.push((id, owners));
            }
        }
        changes
    }
}
