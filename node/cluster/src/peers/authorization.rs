//! Authorizes requests on an established peer connection.
//!
//! The handshake has verified the node ID and the join secret, and that the cluster IDs do not conflict.
//! Membership can change, so it is checked on every request. A removed node is denied. So is a node that did
//! not send this cluster's ID, unless it is a member in the local metadata or, before there is any, an initial
//! member.
//!
//! A node that sent this cluster's ID is allowed even if the local metadata does not list it yet. This node may
//! be behind, and could never catch up if it denied an unknown leader. The control service authorizes its own
//! requests.

use trow_raft_types::NodeId;

use super::handshake::Handshake;
use super::local::LocalNode;

const CONTROL_PATH_PREFIX: &str = "/trow.control.v1.Control/";

/// The reason why a request is denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Denied {
    #[error("it was removed from the cluster and must rejoin with a new ID")]
    Removed,
    #[error("it is not a member of this cluster")]
    NotMember,
}

/// Checks whether `from` may request `path`.
pub(super) fn authorize(
    local: &LocalNode,
    from: NodeId,
    greeting: Handshake,
    path: &str,
) -> Result<(), Denied> {
    if path.starts_with(CONTROL_PATH_PREFIX) {
        return Ok(());
    }
    if local.table.is_removed(from) {
        return Err(Denied::Removed);
    }
    let names_cluster = greeting.cluster.is_some() && greeting.cluster == local.cluster();
    if !names_cluster && !local.table.is_member(from) {
        return Err(Denied::NotMember);
    }
    local.table.record_contact(from);
    Ok(())
}
