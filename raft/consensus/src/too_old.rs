//! Ends a process that is too old for its cluster.
//!
//! Nothing that it does not understand is applied or skipped, so that a newer version can go on with its log
//! and state.

use std::error::Error;

use trow_raft_types::NodeId;

const REMEDY: &str = "this version of Trow is too old for its cluster; no data is lost: run the same version as the \
    other nodes on this data directory";

/// Ends the process because of what was found in its own log or state.
pub(crate) fn too_old(error: &dyn Error) -> ! {
    tracing::error!(cause = error.to_string(), "{REMEDY}");
    std::process::exit(1)
}

/// Ends the process because `leader`, which it follows, sends the log entry `entry`, or a state that ends
/// with it.
pub(crate) fn too_old_for(leader: NodeId, entry: u64, error: &dyn Error) -> ! {
    tracing::error!(%leader, entry, cause = error.to_string(), "{REMEDY}");
    std::process::exit(1)
}
