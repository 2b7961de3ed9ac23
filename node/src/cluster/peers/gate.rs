//! Decides who may ask what on an established peer connection.
//!
//! The connection has proven the node id and the join secret, and that the cluster ids do not differ. What remains is
//! membership, which is checked at each request because it changes. A removed node is refused. So is a node that does not
//! name this cluster, unless it is a member by the state here or, before there is a state, one of the founders.
//!
//! A node that names this cluster is let in even if the state here does not know it yet: this node may be the one that is
//! behind, and it could never catch up if it refused a leader that it does not know. Control requests are checked by the
//! control service.

use trow_raft_types::NodeId;

use super::greeting::Greeting;
use super::local::LocalNode;

const CONTROL: &str = "/trow.control.v1.Control/";

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Denied {
    #[error("it was removed from the cluster and must rejoin with a new ID")]
    Removed,
    #[error("it is not a member of this cluster")]
    Stranger,
}

/// Checks whether a request of `from` for `path` may pass.
pub(super) fn admit(local: &LocalNode, from: NodeId, greeting: Greeting, path: &str) -> Result<(), Denied> {
    if path.starts_with(CONTROL) {
        return Ok(());
    }
    if local.table.is_removed(from) {
        return Err(Denied::Removed);
    }
    let names_cluster = greeting.cluster.is_some() && greeting.cluster == local.cluster();
    if !names_cluster && !local.table.is_member(from) {
        return Err(Denied::Stranger);
    }
    local.table.heard(from);
    Ok(())
}
