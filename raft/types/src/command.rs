//! The complete list of ways in which metadata can change, and the outcomes.
//!
//! A [`Command`] has only parsed values, so that apply never parses what a client sent. The log holds the
//! protobuf form of all this, see `proto/entry.proto`.

use std::sync::OnceLock;

use bytes::Bytes;

use crate::digest::{Digest, PartitionId};
use crate::id::{BackupId, ClusterId, Generation, NodeId};
use crate::member::{Evidence, Member, MemberState};
use crate::name::{Reference, RepoName, Tag};
use crate::push_order::SourceOrder;
use crate::request::ClientRequest;
use crate::robot::Robot;

/// The highest feature level whose commands this version can apply. Levels 5 and 9 have no command of their own; 5
/// brought policies that ask for labels of namespaces.
pub const LEVEL: u32 = 10;

/// The feature level that brought reclaiming, undo and retention.
pub const RECLAIM_LEVEL: u32 = 6;

/// The feature level that brought restoring, and backups that keep blobs from being reclaimed.
pub const BACKUP_LEVEL: u32 = 7;

/// The feature level that brought the access document, robots, events, and [`ClientRequest`] in entries.
pub const ACCESS_LEVEL: u32 = 8;

/// The feature level that brought the write-ahead file of the log.
pub const WAL_LEVEL: u32 = 9;

/// The feature level that added references to all layers of a manifest, the order of pushes, and the time of the last
/// successful backup.
pub const DATA_SAFETY_LEVEL: u32 = 10;

/// The highest feature level whose commands this process can apply: [`LEVEL`], but in a debug build with
/// `TROW_NEXT_LEVEL=1` one more. So upgrades can be tested before there is a next version.
pub fn max_level() -> u32 {
    static IS_NEXT: OnceLock<bool> = OnceLock::new();
    let is_next =
        || cfg!(debug_assertions) && std::env::var("TROW_NEXT_LEVEL").is_ok_and(|value| value == "1");
    LEVEL + u32::from(*IS_NEXT.get_or_init(is_next))
}

/// The actor of commands that a node proposes by itself. No user can have this name.
pub const SYSTEM: &str = "system";

/// A command and who proposes it: the content of a log entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Envelope {
    /// The proposing node.
    pub node: NodeId,
    /// The proposer's persisted start counter.
    pub boot: u64,
    /// Counts the proposer's commands since that start. A retry keeps it.
    pub seq: u64,
    /// The proposer's clock in milliseconds since 1970; for display only.
    pub now: u64,
    /// On whose behalf: a user, or [`SYSTEM`].
    pub actor: String,
    /// The feature level that defines what the command means.
    pub level: u32,
    /// What to do.
    pub command: Command,
    /// The client's request that led to it. Empty below [`ACCESS_LEVEL`], and for what nodes propose by themselves.
    pub request: ClientRequest,
}

/// A compare-and-set condition on a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TagCondition {
    /// `If-None-Match: *`: the tag must not be there.
    Absent,
    /// `If-Match: "<digest>"`: the tag must be there and point to this.
    Is(Digest),
}

/// A parsed manifest.
#[derive(Clone, Debug, PartialEq)]
pub struct NewManifest {
    /// The digest of `bytes`.
    pub digest: Digest,
    /// Its media type, as served.
    pub media_type: String,
    /// `artifactType`, or the config's media type for an image manifest without one.
    pub artifact_type: Option<String>,
    /// The exact bytes.
    pub bytes: Bytes,
    /// Blobs that must be linked in the repository; a set, in order.
    pub blobs: Vec<Digest>,
    /// Manifests that must be in the repository; a set, in order.
    pub children: Vec<Digest>,
    /// `subject`, which need not exist.
    pub subject: Option<Digest>,
    /// The descriptor's JSON as the referrers API lists it; present with `subject`.
    pub descriptor: Option<Bytes>,
    /// Layers that need not be in the repository, but are used like `blobs` if they are; a set, in order.
    /// `None` if they are not stated, as in all entries below [`DATA_SAFETY_LEVEL`].
    pub foreign_layers: Option<Vec<Digest>>,
    /// For a copy, its place in the order of its source. It also applies to the tags that are pushed with it.
    pub source_order: Option<SourceOrder>,
}

/// The foreign layers of a manifest that was stored without them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignLayers {
    /// The repository.
    pub repo: RepoName,
    /// The manifest, which may be a deleted one.
    pub manifest: Digest,
    /// As [`NewManifest::foreign_layers`].
    pub layers: Vec<Digest>,
}

/// How far the migration of foreign layers has read the stored manifests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanProgress {
    /// Up to and including this manifest.
    Through(RepoName, Digest),
    /// To the end.
    Complete,
}

/// A manifest that something in Kubernetes runs, or would run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    /// The manifest, in whatever repository.
    pub digest: Digest,
    /// The `repository:tag` by which its users name it; empty if they name its digest.
    pub via: String,
    /// Some of its users, such as `Pod shop/web-0`.
    pub users: Vec<String>,
    /// The log index at which it was first seen.
    pub first_seen: u64,
    /// State time in milliseconds since which it has no users any more.
    pub gone_since: Option<u64>,
}

/// How far a restore is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    /// It is given up.
    Cancel,
    /// The blobs of the backup are being pushed.
    Fill,
    /// The node is about to begin the restored cluster. No other may, or there would be two.
    Finish,
}

/// Every way the state can change.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "the fields are the nouns of the variant's sentence")]
#[allow(clippy::large_enum_variant, reason = "few are in memory at a time")]
pub enum Command {
    /// The first command of a cluster: gives it its id. Refused if it has one.
    Bootstrap { cluster: ClusterId, rf: u32, level: u32 },
    /// Commits a blob that W members hold, and links it in `repo`.
    CommitBlob { repo: RepoName, digest: Digest, size: u64, evidence: Vec<Evidence> },
    /// Links a blob that is linked in `from` into `to` as well.
    MountBlob { from: RepoName, to: RepoName, digest: Digest },
    /// Restarts the grace period of unused links.
    WantLinks { links: Vec<(RepoName, Digest)> },
    /// Removes a link; refused while a manifest of the repository uses it.
    DeleteLink { repo: RepoName, digest: Digest },
    /// Stores a manifest and points tags to it; `sparse` skips the check of blobs and children.
    PutManifest {
        repo: RepoName,
        manifest: NewManifest,
        tags: Vec<Tag>,
        condition: Option<TagCondition>,
        sparse: bool,
    },
    /// Removes a manifest and the tags that point to it.
    DeleteManifest { repo: RepoName, digest: Digest },
    /// Removes a tag.
    DeleteTag { repo: RepoName, tag: Tag, condition: Option<TagCondition> },
    /// Removes links that were not used, and blobs that were not linked, since state time `before`, in
    /// milliseconds. Apply checks each of them again.
    Reclaim { links: Vec<(RepoName, Digest)>, blobs: Vec<Digest>, before: u64 },
    /// Advances state time by what the leader's monotonic clock measured, in milliseconds.
    Tick { elapsed: u64 },
    /// Adds a member as `Joining`, or updates the addresses, name, weight and level of one.
    ChangeMember { member: Member },
    /// Moves a member along: joining → active, active ↔ retired, → draining.
    SetMemberState { node: NodeId, state: MemberState },
    /// Removes a member for good; its id is remembered as removed.
    RemoveMember { node: NodeId },
    /// Makes all earlier evidence of the node void.
    FenceStore { node: NodeId, generation: Generation },
    /// Gives partitions new owners. `base` must be the log index of the last such change.
    SetPartitions { owners: Vec<(PartitionId, Vec<NodeId>)>, base: u64 },
    /// The node has all blobs that the state knew of each partition at the given index.
    PartitionReady { node: NodeId, generation: Generation, partitions: Vec<(PartitionId, u64)> },
    /// Owners hold these blobs now, so that the members outside the owners need not any more.
    SettleBlobs { blobs: Vec<(Digest, Vec<Evidence>)> },
    /// Every member denied having these blobs when it was asked, after index `seen` was applied. A blob with
    /// later evidence is not lost: it was pushed again in the meantime.
    SetLost { digests: Vec<Digest>, seen: u64 },
    /// Raises the cluster's feature level.
    SetLevel { level: u32 },
    /// Changes the replication factor.
    SetRf { rf: u32 },
    /// Stores a manifest of an upstream registry's repository, whose blobs and children need not be here.
    /// Points a tag to it if the tag still has the revision that it had before the upstream was asked; 0
    /// stands for no tag.
    PutCached { repo: RepoName, manifest: NewManifest, tag: Option<(Tag, u64)> },
    /// As [`Command::PutCached`], without the bytes, for a manifest that is cached already. Refused if it is
    /// not.
    TagCached { repo: RepoName, digest: Digest, tag: Tag, seen: u64 },
    /// Removes manifests of an upstream registry's repository and the tags that point to them.
    DropCached { repo: RepoName, digests: Vec<Digest> },
    /// Notes that cached manifests were requested, which restarts the time after which they are removed.
    WantCached { manifests: Vec<(RepoName, Digest)> },
    /// Removes cached manifests that were not requested since state time `before`, in milliseconds. Apply
    /// checks each of them again, and keeps those that are pinned or are a child of another manifest.
    ReclaimCached { manifests: Vec<(RepoName, Digest)>, before: u64 },
    /// Adds and removes pins. What a pinned reference leads to stays cached.
    SetPins { add: Vec<(RepoName, Reference)>, remove: Vec<(RepoName, Reference)> },
    /// Replaces the admission policy and forgets all verdicts. The log index becomes its revision. Setting
    /// the current policy again changes nothing. `base` is the revision that must be current, or 0 if there
    /// must be no policy.
    SetPolicy { base: Option<u64>, document: Bytes },
    /// Remembers by which keys of the policy a manifest is signed, in addition to those that are known. If
    /// there are too many verdicts, the oldest goes. Refused if `revision` is not the current one.
    PutVerdict { digest: Digest, revision: u64, signed_by: Vec<String> },
    /// Stores a secret that only the nodes can decrypt. `base` is the log index of the secret that it
    /// replaces, or 0 if there must be none of this name.
    PutSealed { name: String, base: u64, ciphertext: Bytes },
    /// Removes a draining member as [`Command::RemoveMember`] does. Refused while any blob may depend on it.
    EndDrain { node: NodeId },
    /// Adds links and blobs that became unused below [`RECLAIM_LEVEL`] to the index of such. With the last of them, the
    /// grace period before the first reclaim begins.
    IndexUnused { links: Vec<(RepoName, Digest)>, blobs: Vec<Digest>, is_last: bool },
    /// Deletes those of the manifests that are there, and then those of the links that nothing uses.
    DeleteMany { repo: RepoName, manifests: Vec<Digest>, links: Vec<Digest> },
    /// Puts deleted manifests back with their links, and points tags to manifests. Each tag comes with the revision that it
    /// must have, or 0 if it must not be there.
    Restore { repo: RepoName, manifests: Vec<Digest>, tags: Vec<(Tag, Digest, u64)> },
    /// Forgets what was deleted or moved up to the log index `through`: the oldest [`STEP`](crate::limits::STEP) of it.
    GiveUpUndo { through: u64 },
    /// Removes manifests and blobs beyond undo, and asks every member to drop the files. Refused if another manifest, be it
    /// a deleted one, has one of the blobs.
    Purge { manifests: Vec<(RepoName, Digest)>, blobs: Vec<Digest> },
    /// The node has dropped the files of the purge at this log index.
    PurgeDone { node: NodeId, index: u64 },
    /// Replaces the rules of retention, as [`Command::SetPolicy`] does the policy.
    SetRetention { base: Option<u64>, document: Bytes },
    /// Notes that manifests were pulled. With `all`, a node has lost count, and every manifest counts as pulled.
    NotePulls { digests: Vec<Digest>, all: bool },
    /// Changes the list of what runs. `is_complete` says that it is up to date after this.
    SetRunning { set: Vec<Running>, remove: Vec<Running>, is_complete: bool },
    /// Begins and ends the notice that tags and manifests get before retention deletes them.
    SetDue { add: Vec<(RepoName, Reference)>, remove: Vec<(RepoName, Reference)> },
    /// Deletes tags and untagged manifests whose notice is over, in this order. Each stays if it runs, or was pushed or
    /// pulled after the log index `planned`. Refused if the rules were changed after that.
    DeleteDue { references: Vec<(RepoName, Reference)>, planned: u64 },
    /// Keeps all blobs from being reclaimed for the next [`BACKUP_HOLD`](crate::limits::BACKUP_HOLD). With `renew` it is
    /// refused unless the backup's hold has lasted until now.
    HoldForBackup { backup: BackupId, renew: bool },
    /// Ends a backup's hold. Refused if it has not lasted until now.
    EndBackup { backup: BackupId },
    /// Records the proposer's clock as the time of the last successful backup.
    RecordBackup,
    /// One step of the migration that adds references to the foreign layers of manifests stored without them.
    AddForeignLayers { manifests: Vec<ForeignLayers>, progress: ScanProgress },
    /// Takes a restore to its next step, for `node`. Meanwhile nothing is accepted that the backup would replace. Refused if
    /// the cluster has images, or another member has taken the last step.
    SetRestoring { node: NodeId, step: RestoreStep },
    /// Replaces the access document, as [`Command::SetPolicy`] does the policy.
    SetAccess { base: Option<u64>, document: Bytes },
    /// Replaces the rules that the Roles of Kubernetes amount to.
    SetRoles { document: Bytes },
    /// Stores a robot. `base` is the revision of the one that it replaces, or 0 if there must be none of this name.
    PutRobot { name: String, base: u64, robot: Robot },
    /// Removes a robot.
    RemoveRobot { name: String },
    /// Voids every token that was made so far.
    LogOut,
    /// Replaces the list of receivers of events, each with the log index up to which it has been sent everything.
    SetDelivered { receivers: Vec<(String, u64)> },
    /// Changes nothing. Belongs to the level after the last, see [`max_level`].
    Probe,
}

impl Command {
    /// The feature level that introduced the command. It is proposed only in a cluster of at least that
    /// level, because older builds cannot apply it.
    pub fn level(&self) -> u32 {
        match self {
            Command::Probe => LEVEL + 1,
            Command::RecordBackup | Command::AddForeignLayers { .. } => DATA_SAFETY_LEVEL,
            Command::PutManifest { manifest, .. } | Command::PutCached { manifest, .. }
                if manifest.foreign_layers.is_some() || manifest.source_order.is_some() =>
            {
                DATA_SAFETY_LEVEL
            }
            Command::SetAccess { .. }
            | Command::SetRoles { .. }
            | Command::PutRobot { .. }
            | Command::RemoveRobot { .. }
            | Command::LogOut
            | Command::SetDelivered { .. } => ACCESS_LEVEL,
            Command::HoldForBackup { .. } | Command::EndBackup { .. } | Command::SetRestoring { .. } => {
                BACKUP_LEVEL
            }
            Command::Purge { .. }
            | Command::IndexUnused { .. }
            | Command::DeleteMany { .. }
            | Command::Restore { .. }
            | Command::GiveUpUndo { .. }
            | Command::PurgeDone { .. }
            | Command::SetRetention { .. }
            | Command::NotePulls { .. }
            | Command::SetRunning { .. }
            | Command::SetDue { .. }
            | Command::DeleteDue { .. } => RECLAIM_LEVEL,
            Command::EndDrain { .. } => 4,
            Command::SetPolicy { .. } | Command::PutVerdict { .. } | Command::PutSealed { .. } => 3,
            Command::PutCached { .. }
            | Command::TagCached { .. }
            | Command::DropCached { .. }
            | Command::WantCached { .. }
            | Command::ReclaimCached { .. }
            | Command::SetPins { .. } => 2,
            _ => 1,
        }
    }

    /// Omits the optional parts that a cluster at feature level `level` cannot apply.
    pub fn for_level(mut self, level: u32) -> Command {
        if let Command::PutManifest { manifest, .. } | Command::PutCached { manifest, .. } = &mut self
            && level < DATA_SAFETY_LEVEL
        {
            (manifest.foreign_layers, manifest.source_order) = (None, None);
        }
        self
    }
}

/// The outcome of a command, and its place in the log.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    /// The log index of the entry that had the effect. For a retry that is the first entry.
    pub index: u64,
    /// What came of it.
    pub outcome: Outcome,
}

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The state is as the command says, now or already before.
    Done,
    /// It did not change the state.
    Refused(Refusal),
}

/// Why a command did not change the state.
///
/// The messages of `NameTaken` and `LevelUnsupported` must stay as they are: a node that joins looks for them
/// in the answer of a member, which may run another version.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs, reason = "the message says it")]
pub enum Refusal {
    #[error("fewer than {needed} nodes have a current confirmation for the blob")]
    StaleEvidence { needed: u32 },
    #[error("the blob already exists with {known} bytes")]
    SizeDiffers { known: u64 },
    #[error("blobs are not linked in the repository: {digests:?}")]
    BlobsUnknown { digests: Vec<Digest> },
    #[error("manifests are not in the repository: {digests:?}")]
    ManifestsUnknown { digests: Vec<Digest> },
    #[error("not found")]
    NotFound,
    #[error("a manifest in the repository still uses it")]
    InUse,
    #[error("the tag does not match the precondition")]
    ConditionFailed { current: Option<Digest> },
    #[error("not a member")]
    UnknownMember,
    #[error("another member has this name")]
    NameTaken { by: NodeId },
    #[error("the member was removed")]
    Removed,
    #[error("the metadata changed after the command was prepared")]
    StaleBase,
    #[error("the result for this sequence number has expired")]
    StaleSequence,
    #[error("the cluster already has an ID")]
    AlreadyBootstrapped { cluster: ClusterId },
    #[error("the feature level is not supported by all nodes")]
    LevelUnsupported,
    #[error("the request conflicts with the current metadata")]
    Invalid,
    #[error("the limit of {limit} has been reached")]
    TooMany { limit: u64 },
    #[error("the current revision is {current}")]
    RevisionDiffers { current: u64 },
    #[error("the cluster is being restored from a backup: wait for `trow restore` to finish")]
    Restoring,
    #[error("the tag {tag} is immutable and points to {digest}")]
    TagStays { tag: Tag, digest: Digest },
}
