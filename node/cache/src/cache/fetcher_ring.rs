//! Selects the fetcher: the one node that requests a repository or blob from the upstream on behalf of the
//! cluster.
//!
//! It is chosen by consistent hashing over the active, healthy members, so most keys keep their fetcher when a
//! node joins or leaves. Nodes may briefly disagree, which only causes a duplicate upstream request.

use std::sync::Arc;

use hashring::HashRing;
use parking_lot::Mutex;
use trow_blobs::ClusterState;
use trow_blobs::candidates::HEALTHY_WITHIN;
use trow_raft_consensus::SinceContact;
use trow_raft_types::{MemberState, NodeId};

/// Points on the ring for each member. More points spread the keys more evenly.
const POINTS_PER_MEMBER: u16 = 256;

/// The hash ring that maps keys to fetchers. Cheap to clone.
#[derive(Clone)]
pub struct FetcherRing {
    me: NodeId,
    cluster_state: ClusterState,
    since_contact: SinceContact,
    /// Rebuilt only when the set of healthy members changes.
    ring: Arc<Mutex<Arc<Ring>>>,
}

/// A hash ring over `members`. A point's hash depends only on two numbers, so that all builds agree.
#[derive(Default)]
struct Ring {
    members: Vec<NodeId>,
    places: HashRing<(u64, u16)>,
}

impl Ring {
    fn over(members: Vec<NodeId>) -> Ring {
        let mut places = HashRing::new();
        places.batch_add(
            members.iter().flat_map(|node| (0..POINTS_PER_MEMBER).map(|at| (node.0, at))).collect(),
        );
        Ring { members, places }
    }

    fn fetcher(&self, key: &str) -> Option<NodeId> {
        self.places.get(&key.as_bytes()).map(|(node, _)| NodeId(*node))
    }
}

impl FetcherRing {
    /// Creates the ring as seen by node `me`. `silence` returns the time since the last contact with a member.
    pub fn new(me: NodeId, cluster_state: ClusterState, silence: SinceContact) -> FetcherRing {
        FetcherRing { me, cluster_state, since_contact: silence, ring: Arc::default() }
    }

    /// Returns this node's ID.
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// Returns the fetcher of `key` among the healthy members not in `without`, or this node if none remains.
    pub fn fetcher(&self, key: &str, without: &[NodeId]) -> NodeId {
        let ring = self.ring();
        let found = match ring.members.iter().any(|node| without.contains(node)) {
            false => ring.fetcher(key),
            true => {
                let rest = ring.members.iter().copied().filter(|node| !without.contains(node));
                Ring::over(rest.collect()).fetcher(key)
            }
        };
        found.unwrap_or(self.me)
    }

    /// Like [`Self::fetcher`], but returns `None` if this node is the fetcher.
    pub fn other_fetcher(&self, key: &str, without: &[NodeId]) -> Option<NodeId> {
        Some(self.fetcher(key, without)).filter(|node| *node != self.me)
    }

    /// Returns the healthy members other than this node.
    pub fn others(&self) -> Vec<NodeId> {
        self.healthy().into_iter().filter(|node| *node != self.me).collect()
    }

    /// Returns the healthy, active members, which may include this node.
    fn healthy(&self) -> Vec<NodeId> {
        let members = match self.cluster_state.view().and_then(|view| view.members()) {
            Ok(members) => members,
            Err(error) => {
                tracing::error!(cause = %error, "failed to read cluster members, fetching from upstreams directly");
                return vec![self.me];
            }
        };
        let heard =
            |node| node == self.me || (self.since_contact)(node).is_some_and(|quiet| quiet < HEALTHY_WITHIN);
        let active = members.iter().filter(|member| member.state == MemberState::Active);
        let mut healthy: Vec<NodeId> = active.map(|member| member.id).filter(|id| heard(*id)).collect();
        healthy.sort_unstable();
        healthy
    }

    fn ring(&self) -> Arc<Ring> {
        let healthy = self.healthy();
        let mut ring = self.ring.lock();
        if ring.members != healthy {
            *ring = Arc::new(Ring::over(healthy));
        }
        Arc::clone(&ring)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn ring(members: &[u64]) -> Ring {
        Ring::over(members.iter().copied().map(NodeId).collect())
    }

    fn keys() -> impl Iterator<Item = String> {
        (0..3000).map(|n| format!("sha256:{n:064x}"))
    }

    #[test]
    fn fetchers_are_spread_and_only_those_of_a_lost_node_move() {
        let (all, rest) = (ring(&[11, 12, 13]), ring(&[11, 13]));
        let mut load: BTreeMap<u64, u32> = BTreeMap::new();
        for key in keys() {
            let (before, after) = (all.fetcher(&key).unwrap(), rest.fetcher(&key).unwrap());
            *load.entry(before.0).or_default() += 1;
            assert!(before == after || before == NodeId(12), "{key} moved from {before} to {after}");
        }
        assert!(load.len() == 3 && load.values().all(|load| (700..1300).contains(load)), "{load:?}");
        assert_eq!(ring(&[]).fetcher("x"), None);
    }

    #[test]
    fn all_nodes_of_all_builds_agree() {
        // What another build computed: a change of these is a change of who fetches while both run.
        let ring = ring(&[1, 2, 3, 4, 5]);
        let fetchers: Vec<u64> = keys().take(12).map(|key| ring.fetcher(&key).unwrap().0).collect();
        assert_eq!(fetchers, [5, 2, 5, 5, 4, 4, 3, 1, 3, 5, 3, 4]);
    }
}
