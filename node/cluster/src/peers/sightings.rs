//! Nodes that were seen in another cluster of the same origin.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use trow_raft_types::{ClusterId, Member, NodeId};

use crate::origin::Relation;

/// How long the sighting of a rival or successor node lasts after the node becomes unreachable.
const SIGHTING_TTL: Duration = Duration::from_secs(30);
/// The same for a node unknown to a recovery. It exits when found, and may have the only copy of some changes.
const PREDECESSOR_TTL: Duration = Duration::from_secs(3600);
/// The maximum number of tracked nodes.
const SIGHTINGS_MAX: usize = 256;

/// A node seen in another cluster of the same origin.
#[derive(Clone, Debug)]
pub struct Sighting {
    /// The node as it advertises itself.
    pub node: Member,
    /// Its cluster.
    pub cluster: ClusterId,
    /// The relation of that cluster to this node's.
    pub relation: Relation,
    /// When it was last seen.
    pub at: Instant,
}

#[derive(Default)]
pub(super) struct Sightings(Mutex<BTreeMap<NodeId, Sighting>>);

impl Sightings {
    /// Locks the map and drops the expired sightings.
    fn current(&self) -> MutexGuard<'_, BTreeMap<NodeId, Sighting>> {
        let mut all = self.0.lock();
        all.retain(|_, seen| {
            seen.at.elapsed()
                < if seen.relation == Relation::Predecessor { PREDECESSOR_TTL } else { SIGHTING_TTL }
        });
        all
    }

    pub(super) fn add(&self, node: &Member, cluster: ClusterId, relation: Relation) {
        let mut all = self.current();
        if all.len() < SIGHTINGS_MAX || all.contains_key(&node.id) {
            all.insert(node.id, Sighting { node: node.clone(), cluster, relation, at: Instant::now() });
        }
    }

    /// Records that `node` is in no conflicting cluster. It may have been in one under a previous ID.
    pub(super) fn resolve(&self, node: &Member) {
        self.current().retain(|id, seen| {
            let has_rejoined = seen.relation == Relation::Predecessor && seen.node.name == node.name;
            *id != node.id && seen.node.peer != node.peer && !has_rejoined
        });
    }

    pub(super) fn all(&self) -> Vec<Sighting> {
        self.current().values().cloned().collect()
    }

    /// Returns whether a rival cluster has precedence over this node's.
    pub(super) fn is_read_only(&self) -> bool {
        self.current().values().any(|seen| seen.relation == Relation::Rival { has_precedence: true })
    }
}
