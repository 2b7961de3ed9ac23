//! Exits the process if this version is too old for its cluster.
//!
//! Unsupported entries are neither applied nor skipped, so a newer version can resume from the same log and
//! metadata store.

use std::error::Error;

use trow_raft_types::NodeId;

const REMEDY: &str = "this version of Trow is too old for its cluster; no data is lost: run the same version as the \
    other nodes on this data directory";

/// Exits because the local log or metadata store requires a newer version.
pub(crate) fn exit_outdated(error: &dyn Error) -> ! {
    tracing::error!(cause = error.to_string(), "{REMEDY}");
    std::process::exit(1)
}

/// Exits because the current `leader` sent the entry `entry`, or a snapshot ending at it, that requires a
/// newer version.
pub(crate) fn exit_outdated_for_leader(leader: NodeId, entry: u64, error: &dyn Error) -> ! {
    tracing::error!(%leader, entry, cause = error.to_string(), "{REMEDY}");
    std::process::exit(1)
}
