//! The nodes that have or are receiving a blob, and the choice of a source among them.
//!
//! The source is in the receiver's zone if possible, so that a blob enters a zone once. Among those candidates, it
//! is the one that sends the blob to the fewest others. Transfers therefore form chains, in which each
//! node forwards the data as it arrives and spends only one transfer of its link on peers. Each hop adds latency,
//! so a chain has at most [`DEPTH_MAX`] hops. Beyond that, the chains branch into a tree.

use std::collections::BTreeMap;

use trow_raft_types::NodeId;

/// With this many hops, a binary tree reaches about 500 nodes.
const DEPTH_MAX: usize = 8;

/// The zone of each node that is usable as a source.
pub(super) type Nodes<'a> = BTreeMap<NodeId, &'a str>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Peer {
    /// The node is receiving the blob from this source, or from one that it chose itself.
    Receiving(Option<NodeId>),
    Complete,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Swarm(BTreeMap<NodeId, Peer>);

impl Swarm {
    /// Adds `node` as a receiver and returns its source, which is a usable seed or peer that has not `failed`.
    /// The source never depends on `node`.
    pub(super) fn assign(
        &mut self,
        node: NodeId,
        seeds: &[NodeId],
        failed: &[NodeId],
        usable: &Nodes<'_>,
    ) -> Option<NodeId> {
        let is_usable = |peer: &NodeId| !failed.contains(peer) && usable.contains_key(peer);
        self.0.retain(|peer, _| *peer != node && is_usable(peer));
        let seeds = seeds.iter().filter(|seed| is_usable(seed));
        let costs = seeds.chain(self.0.keys()).filter_map(|source| {
            let depth = self.depth(*source, node).filter(|depth| *depth < DEPTH_MAX)?;
            Some(((usable.get(source) != usable.get(&node), self.load(*source), depth), *source))
        });
        // The first of several equal candidates wins, which prefers seeds in their order.
        let source = costs.min_by_key(|(cost, _)| *cost).map(|(_, source)| source);
        self.0.insert(node, Peer::Receiving(source));
        source
    }

    pub(super) fn complete(&mut self, node: NodeId) {
        self.0.insert(node, Peer::Complete);
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Returns the number of nodes that are receiving the blob from `source`.
    fn load(&self, source: NodeId) -> usize {
        self.0.values().filter(|peer| **peer == Peer::Receiving(Some(source))).count()
    }

    /// Returns the number of running transfers that lead to `node`, or `None` if they pass through `excluded`.
    fn depth(&self, mut node: NodeId, excluded: NodeId) -> Option<usize> {
        for depth in 0..=self.0.len() {
            match self.0.get(&node) {
                _ if node == excluded => return None,
                Some(Peer::Receiving(Some(source))) => node = *source,
                Some(Peer::Receiving(None)) => return Some(depth + 1),
                Some(Peer::Complete) | None => return Some(depth),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 999 is unreachable, and the thousands of an ID are its zone.
    fn assign(swarm: &mut Swarm, node: u64, seeds: &[u64], failed: &[u64]) -> Option<u64> {
        let ids = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect::<Vec<_>>();
        let zone = |node| ["a", "b", "c", "d", "e"][(node / 1000) as usize];
        let usable = (0..=300).chain((1..=4).flat_map(|zone| zone * 1000..zone * 1000 + 3));
        let usable = usable.map(|node| (NodeId(node), zone(node))).collect();
        swarm.assign(NodeId(node), &ids(seeds), &ids(failed), &usable).map(|source| source.0)
    }

    #[test]
    fn each_seed_starts_a_chain() {
        let mut swarm = Swarm::default();
        let sources: Vec<_> = (4..=9).map(|node| assign(&mut swarm, node, &[999, 3, 1, 2], &[])).collect();
        assert_eq!(sources, [3, 1, 2, 4, 5, 6].map(Some));
    }

    #[test]
    fn only_the_first_node_of_a_zone_reads_from_another_zone() {
        let mut swarm = Swarm::default();
        let sources = [1000, 1001, 3, 1002].map(|node| assign(&mut swarm, node, &[1, 2], &[]));
        assert_eq!(sources, [1, 1000, 2, 1001].map(Some));
    }

    #[test]
    fn nodes_in_separate_zones_form_a_chain_too() {
        let mut swarm = Swarm::default();
        let sources = [1000, 2000, 3000, 4000].map(|node| assign(&mut swarm, node, &[1], &[]));
        assert_eq!(sources, [1, 1000, 2000, 3000].map(Some));
    }

    #[test]
    fn an_idle_complete_copy_is_preferred_to_the_end_of_a_chain() {
        let mut swarm = Swarm::default();
        swarm.complete(NodeId(9));
        let sources: Vec<_> = (2..=3).map(|node| assign(&mut swarm, node, &[1], &[])).collect();
        assert_eq!(sources, [Some(1), Some(9)]);
    }

    #[test]
    fn a_node_whose_source_failed_is_never_assigned_one_of_its_receivers() {
        let mut swarm = Swarm::default();
        (2..=6).for_each(|node| assert_eq!(assign(&mut swarm, node, &[1], &[]), Some(node - 1)));
        assert_eq!(assign(&mut swarm, 4, &[1], &[3]), Some(2));
        assert_eq!(assign(&mut swarm, 2, &[1], &[1]), None);
    }

    #[test]
    fn hundreds_of_nodes_form_a_shallow_binary_tree() {
        let mut swarm = Swarm::default();
        (1..=300).for_each(|node| assert!(assign(&mut swarm, node, &[0], &[]).is_some()));
        for node in (0..=300).map(NodeId) {
            assert!(swarm.load(node) <= 2 && swarm.depth(node, NodeId(999)).unwrap() <= DEPTH_MAX, "{node}");
        }
    }
}
