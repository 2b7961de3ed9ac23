//! Deliberate protocol bugs that can be enabled in debug builds, to verify that the tests detect them.
//!
//! Each [`Variant`] is a naive rule that loses data under some schedule. Rule IDs (C1, H3, …) refer to
//! `docs/development/protocol.md`. Code calls [`Planted::is`] where it enforces the rule. Without debug
//! assertions, as in every release, that call is the constant `false`. The selection is part of the
//! configuration instead of a global, so that parallel tests do not interfere with each other.

use std::fmt;
use std::str::FromStr;

macro_rules! variants {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// A planted bug. Each variant's documentation names the rule that it violates.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Variant { $($(#[$doc])* $name,)* }
        impl Variant {
            /// All variants, in protocol order.
            pub const ALL: &'static [Variant] = &[$(Variant::$name,)*];
            /// Returns the name used in `TROW_PLANTED`.
            pub fn as_str(self) -> &'static str { match self { $(Variant::$name => $text,)* } }
        }
    };
}

variants! {
    /// Log appends are acknowledged without fsync.
    SkipFsyncLogAppend = "skip-fsync-log-append",
    /// Votes are acknowledged without fsync.
    SkipFsyncVote = "skip-fsync-vote",
    /// Log truncation is acknowledged without fsync.
    SkipFsyncTruncate = "skip-fsync-truncate",
    /// State checkpoints are reported durable without fsync.
    SkipFsyncCheckpoint = "skip-fsync-checkpoint",
    /// Checksum sidecars are not fsynced.
    SkipFsyncSidecar = "skip-fsync-sidecar",
    /// Blob files are not fsynced before the rename.
    SkipFsyncBlobFile = "skip-fsync-blob-file",
    /// Blob directories are not fsynced after the rename.
    SkipFsyncBlobDirectory = "skip-fsync-blob-directory",
    /// C1: CommitBlob is accepted with fewer than W replicas.
    C1ThinEvidence = "c1-thin-evidence",
    /// C2: a node deletes files without fencing, including replicas that it has confirmed.
    C2NoFence = "c2-no-fence",
    /// C2: evidence of an older generation is accepted.
    C2OldEvidence = "c2-old-evidence",
    /// C3: sources are dropped when the first new owner is ready.
    C3DropSourcesEarly = "c3-drop-sources-early",
    /// C3: a reassignment does not reset `ready` for the remaining owners.
    C3KeepReady = "c3-keep-ready",
    /// C4: a node bootstraps with only the peers that responded.
    C4BootstrapWithoutAll = "c4-birth-without-all",
    /// C4: a bootstrap response is not binding, so a node may agree to two sets.
    C4UnboundAnswer = "c4-unbound-answer",
    /// C5: the state is checkpointed beyond the flushed log.
    C5CheckpointAhead = "c5-checkpoint-ahead",
    /// C5: an unpersisted state is used as the snapshot, and the log is compacted up to it.
    C5UnsavedSnapshot = "c5-unsaved-snapshot",
    /// C7: entries are not bounded in bytes.
    C7Unbounded = "c7-unbounded",
    /// C8: evidence from a draining member counts for new blobs.
    C8LeaverHolds = "c8-leaver-holds",
    /// C8: a drain ends while blobs still depend on the draining member.
    C8BlindEnd = "c8-blind-end",
    /// C9: a new node is ready as soon as it is a full member.
    C9ReadyWhenAdmitted = "c9-ready-when-admitted",
    /// C9: owners count as complete although a removed member stored away replicas for them.
    C9AwayForgotten = "c9-away-forgotten",
    /// H1: only owners may store a new blob.
    H1OwnersOnly = "h1-owners-only",
    /// H2: an upload coordinator acknowledges its writes although its upload replica now has another
    /// coordinator.
    H2WakingHome = "h2-waking-home",
    /// H3: a read joins a ReadIndex round that has already started.
    H3JoinSentRound = "h3-join-sent-round",
    /// H3: a node that is slow to catch up concludes that there is no quorum.
    H3SlowIsLost = "h3-slow-is-lost",
    /// H6: the leader's candidates are garbage-collected even if they have since been linked or used.
    H6BlindReclaim = "h6-blind-reclaim",
    /// H9: commands above the cluster's feature level are proposed.
    H9AboveLevel = "h9-above-level",
    /// H10: a retry is applied again.
    H10NoOutcomeTable = "h10-no-outcome-table",
    /// H13: a backup reads the checkpoint on disk, which lacks the writes acknowledged since.
    H13BackupMissesWrites = "h13-backup-misses-writes",
}

/// The enabled planted bug, if any. Always [`Planted::NONE`] in a release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Planted(Option<Variant>);

impl Planted {
    /// No planted bug.
    pub const NONE: Planted = Planted(None);

    /// Enables `variant`. Has an effect only in a debug build.
    pub const fn new(variant: Variant) -> Self {
        Planted(Some(variant))
    }

    /// Returns whether `variant` is enabled.
    #[inline]
    pub fn is(self, variant: Variant) -> bool {
        cfg!(debug_assertions) && self.0 == Some(variant)
    }

    /// Returns the variant named in `TROW_PLANTED`, or always [`Planted::NONE`] in a release build.
    ///
    /// # Errors
    /// Fails if the variable names an unknown variant.
    pub fn from_env() -> Result<Self, UnknownVariant> {
        match std::env::var("TROW_PLANTED") {
            Ok(name) if cfg!(debug_assertions) && !name.is_empty() => name.parse().map(Planted::new),
            _ => Ok(Planted::NONE),
        }
    }
}

/// An error for an unknown variant name in `TROW_PLANTED`.
#[derive(Debug, thiserror::Error)]
#[error("TROW_PLANTED names no known variant: {0:?}")]
pub struct UnknownVariant(String);

impl FromStr for Variant {
    type Err = UnknownVariant;

    fn from_str(text: &str) -> Result<Self, UnknownVariant> {
        let found = Variant::ALL.iter().copied().find(|v| v.as_str() == text);
        found.ok_or_else(|| UnknownVariant(text.to_owned()))
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
