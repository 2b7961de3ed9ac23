//! A draining member's consent to its removal.
//!
//! Only the member knows of its open requests and its cache entries, so the leader waits until it has released itself.
//! The released members are stored with [`Command::PutSealed`], which every version in a cluster applies identically.

use std::collections::BTreeSet;

use trow_raft_types::{Command, NodeId};

use crate::{StateError, View};

/// The name under which the members are stored among the sealed secrets, as big-endian IDs.
const NAME: &str = "drain-released";

/// Returns the members that have released themselves.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn released(view: &View) -> Result<BTreeSet<NodeId>, StateError> {
    let Some(row) = view.sealed(NAME)? else { return Ok(BTreeSet::new()) };
    Ok(row.ciphertext.as_chunks().0.iter().map(|id| NodeId(u64::from_be_bytes(*id))).collect())
}

/// Returns the command that releases `node`. It is rejected if another member is released first.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn release(view: &View, node: NodeId) -> Result<Command, StateError> {
    let base = view.sealed(NAME)?.map_or(0, |row| row.index);
    let released = released(view)?;
    let members = view.members()?.into_iter().map(|member| member.id);
    let ids = members.filter(|id| *id == node || released.contains(id));
    let ciphertext = ids.flat_map(|id| id.0.to_be_bytes()).collect();
    Ok(Command::PutSealed { name: NAME.to_owned(), base, ciphertext })
}
