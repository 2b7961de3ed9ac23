//! Wrong rules that can be switched on in a test build, to show that the tests of the right rules catch them.
//!
//! Each [`Variant`] is a naive rule that loses data in some schedule of the protocol. The short names of the
//! right rules (C1, H3, …) are those of `docs/development/protocol.md`. The code asks [`Planted::is`] at the place where
//! the rule matters. That is the constant `false` without debug assertions, as in every release. The choice
//! is part of the configuration and not global, so that parallel tests do not disturb each other.

use std::fmt;
use std::str::FromStr;

macro_rules! variants {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// One wrong rule; the doc says which rule it breaks.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Variant { $($(#[$doc])* $name,)* }
        impl Variant {
            /// All of them, in the order of the protocol.
            pub const ALL: &'static [Variant] = &[$(Variant::$name,)*];
            /// The name used in `TROW_PLANTED`.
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
    /// C1: CommitBlob is accepted with fewer than W holders.
    C1ThinEvidence = "c1-thin-evidence",
    /// C2: removal unlinks without a fence and without regard to what it acknowledged.
    C2NoFence = "c2-no-fence",
    /// C2: evidence of an older generation is accepted.
    C2OldEvidence = "c2-old-evidence",
    /// C3: sources are dropped when the first new owner is ready.
    C3DropSourcesEarly = "c3-drop-sources-early",
    /// C3: a table change keeps `ready` of kept owners.
    C3KeepReady = "c3-keep-ready",
    /// C4: a node initialises with the peers that happened to answer.
    C4BootstrapWithoutAll = "c4-birth-without-all",
    /// C4: an answer does not bind; a node may agree to two sets.
    C4UnboundAnswer = "c4-unbound-answer",
    /// C5: the state is checkpointed beyond the flushed log.
    C5CheckpointAhead = "c5-checkpoint-ahead",
    /// C5: consensus takes a state that is only in memory for the snapshot, and cuts the log up to it.
    C5UnsavedSnapshot = "c5-unsaved-snapshot",
    /// C7: entries are not bounded in bytes.
    C7Unbounded = "c7-unbounded",
    /// C8: the evidence of a member that leaves counts for new blobs.
    C8LeaverHolds = "c8-leaver-holds",
    /// C8: a drain ends although blobs still depend on the member that leaves.
    C8BlindEnd = "c8-blind-end",
    /// C9: a newcomer is ready as soon as it is a full member.
    C9ReadyWhenAdmitted = "c9-ready-when-admitted",
    /// C9: owners count as complete though a removed member had what was on its way to them.
    C9AwayForgotten = "c9-away-forgotten",
    /// H1: only owners may hold a new blob.
    H1OwnersOnly = "h1-owners-only",
    /// H2: the home of an upload acknowledges what it has written, although its mirror has another
    /// home by now.
    H2WakingHome = "h2-waking-home",
    /// H3: a read joins a round that was already sent.
    H3JoinSentRound = "h3-join-sent-round",
    /// H3: a node that takes long to catch up concludes that there is no quorum.
    H3SlowIsLost = "h3-slow-is-lost",
    /// H6: what the leader listed is reclaimed, although it was linked or used meanwhile.
    H6BlindReclaim = "h6-blind-reclaim",
    /// H9: commands above the level of the cluster are proposed.
    H9AboveLevel = "h9-above-level",
    /// H10: a retry is applied again.
    H10NoOutcomeTable = "h10-no-outcome-table",
    /// H13: a backup takes the state on disk, which lacks what was acknowledged since the last checkpoint.
    H13BackupMissesWrites = "h13-backup-misses-writes",
}

/// At most one wrong rule in force; [`Planted::NONE`] in every release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Planted(Option<Variant>);

impl Planted {
    /// Every rule as the protocol has it.
    pub const NONE: Planted = Planted(None);

    /// Breaks `variant`'s rule, in a debug build.
    pub const fn new(variant: Variant) -> Self {
        Planted(Some(variant))
    }

    /// Whether `variant`'s wrong rule is in force.
    #[inline]
    pub fn is(self, variant: Variant) -> bool {
        cfg!(debug_assertions) && self.0 == Some(variant)
    }

    /// The variant named in `TROW_PLANTED`; always [`Planted::NONE`] in a release build.
    ///
    /// # Errors
    /// The variable names no variant.
    pub fn from_env() -> Result<Self, UnknownVariant> {
        match std::env::var("TROW_PLANTED") {
            Ok(name) if cfg!(debug_assertions) && !name.is_empty() => name.parse().map(Planted::new),
            _ => Ok(Planted::NONE),
        }
    }
}

/// `TROW_PLANTED` names no variant.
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
