//! Metadata errors, grouped by how the caller can respond.

use std::path::PathBuf;
use std::time::SystemTime;

use trow_raft_state::LevelRise;
use trow_raft_types::Rejection;

/// Advice for a corrupt or missing log. It deletes nothing, so it also suits a single node or last survivor.
const REPAIR_LOG: &str = "Keep the data directory, and start the node once with --repair-log (the setting \
    raft.repair_log). That rebuilds the log from the saved metadata and the readable entries, and keeps all blobs. Missing \
    entries are fetched from the other voters, or reported if there are none. See docs/operations/corrupt-log.md";
const MANUAL: &str = "docs/operations/corrupt-log.md";

/// An error opening the metadata.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A file or directory is unusable.
    #[error("open {}", path.display())]
    Io {
        /// The path of the file or directory.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The log cannot be read.
    #[error("open the log {}: {why}", path.display())]
    Log {
        /// The path of the log.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// The log is corrupt.
    #[error("the log {} is corrupt: {why}. {REPAIR_LOG}", path.display())]
    LogCorrupt {
        /// The path of the log.
        path: PathBuf,
        /// A description of the corruption.
        why: String,
    },
    /// A corrupt log could not be rebuilt.
    #[error("failed to repair the log {}: {why}. Keep the data directory, and see {MANUAL}", path.display())]
    LogRepair {
        /// The path of the log.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// The metadata store exists but the log does not. If the node started, it could vote twice in a term and
    /// would lack entries that it has acknowledged.
    #[error(
        "the log {} is missing or empty, but the node was a member; never put an older copy in its place. {REPAIR_LOG}", path.display()
    )]
    LogLost {
        /// The expected path of the log.
        path: PathBuf,
    },
    /// Entries are missing between the metadata store and the log, and no peer provided a snapshot with them.
    #[error(
        "the metadata store {} ends at entry {state}, but the log starts after entry {cut}: an earlier version \
         compacted too much when it was killed soon after startup. This node needs a snapshot, and no peer provided \
         one ({why}): start the other nodes on this version, then restart this one. If they have a quorum and still \
         cannot provide one, replace this node, see docs/operations/add-and-remove-nodes.md. If this is the only \
         node or the last survivor, keep the data directory, and restore a backup into a new cluster", path.display()
    )]
    LogGap {
        /// The path of the metadata store.
        path: PathBuf,
        /// The index of the last entry in the metadata store.
        state: u64,
        /// The index of the last compacted entry.
        cut: u64,
        /// The reason why no peer provided a snapshot.
        why: String,
    },
    /// The metadata store cannot be read, or requires a newer version of Trow.
    #[error("open the metadata store {}: {why}", path.display())]
    State {
        /// The path of the metadata store.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// The Raft timeouts are inconsistent.
    #[error("invalid Raft timeouts: {0}")]
    Timers(String),
    /// The log and the metadata store are inconsistent.
    #[error("start consensus: {0}")]
    Consensus(String),
}

/// An error recording the initial voters.
#[derive(Debug, thiserror::Error)]
#[error("initialise: {0}")]
pub struct InitializeError(pub String);

/// An error proposing a command.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ProposeError {
    /// There is no leader. The command had no effect and can be retried.
    #[error("no leader")]
    NoLeader,
    /// The command may or may not take effect. Proposing it again may apply it twice.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
    /// The encoded command, whose size in bytes is given, exceeds [`ENTRY_MAX`](trow_raft_types::limits::ENTRY_MAX).
    #[error("the entry would have {0} bytes")]
    TooLarge(usize),
    /// Too many proposals are in flight. The command had no effect and can be retried.
    #[error("too many proposals in flight")]
    Busy,
    /// The command requires a higher feature level. It had no effect, and can be retried once the level is raised.
    #[error("this requires feature level {needs}, but the cluster is at {active}: {}", describe_level_rise(.rise.as_ref()))]
    Level {
        /// The required feature level.
        needs: u32,
        /// The cluster's feature level.
        active: u32,
        /// When the level will be raised far enough, or `None` while a member does not support it.
        rise: Option<LevelRise>,
    },
    /// The leader rejected the command, or this node is not a member. The command had no effect.
    #[error("rejected: {0}")]
    Rejected(String),
}

fn describe_level_rise(rise: Option<&LevelRise>) -> String {
    let upgrade = || "see `trow cluster status` for the nodes to upgrade".to_owned();
    rise.map_or_else(upgrade, ToString::to_string)
}

impl ProposeError {
    /// Returns whether the command definitely had no effect.
    pub fn had_no_effect(&self) -> bool {
        !matches!(self, ProposeError::Unknown(_))
    }
}

/// An error adding a node to the cluster.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum JoinError {
    /// There is no quorum, or a member with the same name may still be running. The join can be retried.
    #[error("the cluster cannot admit the node now: {0}")]
    Unavailable(#[from] ProposeError),
    /// The node was rejected, for example because its ID was removed or a live member has its name.
    #[error("rejected: {0}")]
    Rejected(Rejection),
    /// The cluster has no ID yet.
    #[error("the cluster is not bootstrapped yet")]
    NotBootstrapped,
}

/// The reason why a linearizable read was not confirmed in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unconfirmed {
    /// No quorum confirmed the read.
    #[error("no quorum")]
    NoQuorum {
        /// When this node noticed the loss of the quorum, or the current time if it had not noticed yet.
        since: SystemTime,
    },
    /// There is a quorum, but this node has not applied the committed entries yet. Another node can serve the read.
    #[error("this node is still catching up with the cluster")]
    Behind,
}
