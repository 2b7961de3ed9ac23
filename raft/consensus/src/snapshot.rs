//! Raft snapshots. A snapshot is the checkpoint on disk, at its last applied entry.
//!
//! The sender exports its rows, and the receiver builds a new state file from them.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use trow_raft_state::View;

use crate::export::Export;
use crate::types::{LogId, SnapshotMeta};
use crate::wire;

/// The content of a snapshot.
pub(crate) enum SnapshotData {
    /// An outgoing snapshot: the rows of this node's metadata store.
    Rows(Arc<Export>),
    /// A received snapshot: a complete and durable state file.
    File(PathBuf),
}

/// Returns the last log ID and the last membership in `view`.
pub(crate) fn position(view: &View) -> io::Result<SnapshotMeta> {
    let log_id = view.log_id().map_err(io::Error::other)?;
    let membership = view.membership().map_err(io::Error::other)?;
    let log_id = log_id.map(|bytes| wire::decode_log_id(&bytes)).transpose()?;
    let applied = view.applied().map_err(io::Error::other)?;
    if applied != log_id.map_or(0, |id: LogId| id.index) {
        return Err(io::Error::other(format!(
            "the snapshot has applied index {applied} but log ID {log_id:?}"
        )));
    }
    let membership = membership.map(|bytes| wire::decode_stored_membership(&bytes)).transpose()?;
    Ok(SnapshotMeta { last_log_id: log_id, last_membership: membership.unwrap_or_default() })
}
