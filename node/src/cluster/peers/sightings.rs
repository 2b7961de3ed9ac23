//! Nodes that were seen in another cluster of the same origin.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use trow_raft_types::{ClusterId, Member, NodeId};

use crate::cluster::origin::Relation;

/// How long a node of a second cluster counts after it became unreachable.
const RUNNING: Duration = Duration::from_secs(30);
/// The same for a node that a recovery did not know. It exits when it is found, and may have the only copy of changes.
const STOPPED: Duration = Duration::from_secs(3600);
/// More nodes than this are not remembered.
const SIGHTINGS_MAX: usize = 256;

/// One such node.
#[derive(Clone, Debug)]
pub struct Sighting {
    /// As it presents itself.
    pub node: Member,
    /// Its cluster.
    pub cluster: ClusterId,
    /// What that cluster is to this node's.
    pub relation: Relation,
    /// When it was last seen.
    pub at: Instant,
}

#[derive(Default)]
pub(super) struct Sightings(Mutex<BTreeMap<NodeId, Sighting>>);

impl Sightings {
    /// The sightings that have not expired.
    fn current(&self) -> MutexGuard<'_, BTreeMap<NodeId, Sighting>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, seen| {
            seen.at.elapsed() < if seen.relation == Relation::Predecessor { STOPPED } else { RUNNING }
        });
        all
    }

    pub(super) fn add(&self, node: &Member, cluster: ClusterId, relation: Relation) {
        let mut all = self.current();
        if all.len() < SIGHTINGS_MAX || all.contains_key(&node.id) {
            all.insert(node.id, Sighting { node: node.clone(), cluster, relation, at: Instant::now() });
        }
    }

    /// Notes that `node` is in no conflicting cluster. It may be one that was, under a new id.
    pub(super) fn resolve(&self, node: &Member) {
        self.current().retain(|id, seen| {
            let has_rejoined = seen.relation == Relation::Predecessor && seen.node.name == node.name;
            *id != node.id && seen.node.peer != node.peer && !has_rejoined
        });
    }

    pub(super) fn all(&self) -> Vec<Sighting> {
        self.current().values().cloned().collect()
    }

    /// Whether a second cluster has precedence over this node's.
    pub(super) fn is_read_only(&self) -> bool {
        self.current().values().any(|seen| seen.relation == Relation::Rival { has_precedence: true })
    }
}
