//! Errors of the agreed metadata, divided by what the caller can do about them.

use std::path::PathBuf;
use std::time::SystemTime;

use trow_raft_state::LevelRise;
use trow_raft_types::Refusal;

/// The advice for a corrupt or missing log. It deletes nothing, so it is right for a single node and a last survivor too.
const REPAIR_LOG: &str = "Keep the data directory, and start the node once with --repair-log (the setting \
    raft.repair_log). That rebuilds the log from the saved metadata and the readable entries, and keeps all blobs. Missing \
    entries are fetched from the other voters, or reported if there are none. See docs/operations/corrupt-log.md";
const MANUAL: &str = "docs/operations/corrupt-log.md";

/// The metadata cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A file or directory is not usable.
    #[error("open {}", path.display())]
    Io {
        /// Which.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The log is not readable.
    #[error("open the log {}: {why}", path.display())]
    Log {
        /// Which file.
        path: PathBuf,
        /// Why.
        why: String,
    },
    /// The log is corrupt.
    #[error("the log {} is corrupt: {why}. {REPAIR_LOG}", path.display())]
    LogCorrupt {
        /// Which file.
        path: PathBuf,
        /// What was found.
        why: String,
    },
    /// A corrupt log could not be rebuilt.
    #[error("failed to repair the log {}: {why}. Keep the data directory, and see {MANUAL}", path.display())]
    LogRepair {
        /// Which file.
        path: PathBuf,
        /// Why.
        why: String,
    },
    /// There is a state and no log. The node would vote again in terms in which it has voted, and lack
    /// entries that it has acknowledged.
    #[error(
        "the log {} is missing or empty, but the node was a member; never put an older copy in its place. {REPAIR_LOG}", path.display()
    )]
    LogLost {
        /// Where it should be.
        path: PathBuf,
    },
    /// Some entries are neither in the state nor in the log, and no other member gave a state that has them.
    #[error(
        "the metadata store {} ends at entry {state}, but the log starts after entry {cut}: an earlier version \
         compacted too much when it was killed soon after startup. This node needs a snapshot, and no peer provided \
         one ({why}): start the other nodes on this version, then restart this one. If they have a quorum and still \
         cannot provide one, replace this node, see docs/operations/add-and-remove-nodes.md. If this is the only \
         node or the last survivor, keep the data directory, and restore a backup into a new cluster", path.display()
    )]
    StateLacks {
        /// Where the state is.
        path: PathBuf,
        /// Its last entry.
        state: u64,
        /// The last entry that the log does not have any more.
        cut: u64,
        /// What the others said.
        why: String,
    },
    /// The state is not readable, or needs a newer program.
    #[error("open the metadata store {}: {why}", path.display())]
    State {
        /// Which file.
        path: PathBuf,
        /// Why.
        why: String,
    },
    /// The timers contradict each other.
    #[error("invalid Raft timeouts: {0}")]
    Timers(String),
    /// Log and state do not fit together.
    #[error("start consensus: {0}")]
    Consensus(String),
}

/// The first voters were not recorded.
#[derive(Debug, thiserror::Error)]
#[error("initialise: {0}")]
pub struct InitializeError(pub String);

/// A proposal failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ProposeError {
    /// Nobody leads, and nothing was done: try again.
    #[error("no leader")]
    NoLeader,
    /// It may take effect or not. Proposing the command again may apply it a second time.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
    /// The encoded command has this many bytes, more than [`ENTRY_MAX`](trow_raft_types::limits::ENTRY_MAX).
    #[error("the entry would have {0} bytes")]
    TooLarge(usize),
    /// Too much is under way, and nothing was done: try again.
    #[error("too many proposals in flight")]
    Busy,
    /// It is above the cluster's level. Nothing was done, and trying again helps only after that has risen.
    #[error("this requires feature level {needs}, but the cluster is at {agreed}: {}", when(.rise.as_ref()))]
    Level {
        /// The level that introduced it.
        needs: u32,
        /// The cluster's.
        agreed: u32,
        /// When it will be high enough; none while a member does not support it.
        rise: Option<LevelRise>,
    },
    /// The leader does not take the command, or this node is no member: nothing was done.
    #[error("rejected: {0}")]
    Refused(String),
}

fn when(rise: Option<&LevelRise>) -> String {
    let upgrade = || "see `trow cluster status` for the nodes to upgrade".to_owned();
    rise.map_or_else(upgrade, ToString::to_string)
}

impl ProposeError {
    /// Whether the command certainly had no effect.
    pub fn had_no_effect(&self) -> bool {
        !matches!(self, ProposeError::Unknown(_))
    }
}

/// A node was not added.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum JoinError {
    /// Try again: there is no quorum, or it is not certain that the member that has its name is gone.
    #[error("the cluster cannot admit the node now: {0}")]
    NotNow(#[from] ProposeError),
    /// It will not be admitted as it is: its id was removed, or a live member has its name.
    #[error("rejected: {0}")]
    Refused(Refusal),
    /// The cluster has no id yet.
    #[error("the cluster is not bootstrapped yet")]
    NotBootstrapped,
}

/// A read was not confirmed in the time given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unconfirmed {
    /// No quorum confirmed it.
    #[error("no quorum")]
    NoQuorum {
        /// Since when this node knows of none; now, if it believed in one until then.
        since: SystemTime,
    },
    /// There is a quorum, and this node has not applied yet what it agreed on: another one can answer.
    #[error("this node is still catching up with the cluster")]
    Behind,
}
