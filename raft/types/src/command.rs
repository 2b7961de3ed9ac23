//! All commands that change metadata, and their outcomes.
//!
//! A [`Command`] contains only parsed values, so the state machine never parses client input. The log stores
//! the protobuf encoding defined in `proto/entry.proto`.

mod properties;

use std::sync::OnceLock;

use bytes::Bytes;

use crate::digest::{Digest, PartitionId};
use crate::id::{BackupId, ClusterId, Generation, NodeId};
use crate::marks::Marks;
use crate::member::{Evidence, Member, MemberState};
use crate::name::{Reference, RepoName, Tag};
use crate::push_order::SourceOrder;
use crate::record::{RecordAudit, RecordChange};
use crate::replication::{RuleSpec, RuleStep};
use crate::request::ClientRequest;
use crate::robot::Robot;

/// The highest feature level that this version supports. Levels 5, 9, 11 and 17 to 22 add no commands. Level 5
/// introduced policies that match namespace labels.
pub const LEVEL: u32 = 25;

/// The feature level that introduced garbage collection, undo and retention.
pub const RECLAIM_LEVEL: u32 = 6;

/// The feature level that introduced restores, and backup holds that pause garbage collection.
pub const BACKUP_LEVEL: u32 = 7;

/// The feature level that introduced the access policy, robot accounts, events and [`ClientRequest`].
pub const ACCESS_LEVEL: u32 = 8;

/// The feature level that introduced the write-ahead log file.
pub const WAL_LEVEL: u32 = 9;

/// The feature level that introduced references to all layers of a manifest, the push order, and the time of
/// the last successful backup.
pub const DATA_SAFETY_LEVEL: u32 = 10;

/// The feature level that introduced the relaxed syntax of policies.
pub const SYNTAX_LEVEL: u32 = 11;

/// The feature level that introduced the history of policies, records of administrative actions, events that
/// are set aside, conditional deletion of manifests, and `ignorePullsBy`.
pub const HISTORY_LEVEL: u32 = 12;
/// The feature level that introduced imported upstream images and [`Marks`].
pub const IMPORT_LEVEL: u32 = 13;

/// The feature level that introduced replication rules, and backup holds that lock their destination.
pub const REPLICATION_LEVEL: u32 = 14;

/// The feature level from which the rules of one remote share a record, which includes local deletions and purges.
pub const SHARED_RECORD_LEVEL: u32 = 15;

/// The feature level that introduced [generic records](crate::record), and `login` and `manage` in the access policy.
pub const RECORDS_LEVEL: u32 = 16;

/// The feature level that introduced the repository of scan results, the permission `scan`, and `vulnerabilities` in
/// the image policy.
pub const SCAN_LEVEL: u32 = 17;

/// The feature level that introduced `minimumReleaseAge`, `identities` and `attestations` in the image policy.
pub const TRUST_LEVEL: u32 = 18;

/// The feature level that introduced `mutate` in the rules and namespaces of the image policy.
pub const MUTATE_LEVEL: u32 = 19;

/// The feature level from which every node records when an upstream returned a digest, for the minimum release age.
/// It also introduced trust roots with several instances, and source repositories without a scheme.
pub const PRESENCE_LEVEL: u32 = 20;

/// The feature level from which every leader records the workloads of each image. It also introduced
/// `vulnerabilityControllers` and exceptions for packages in the image policy.
pub const WORKLOADS_LEVEL: u32 = 21;

/// The feature level that introduced the [`TokenSeed`](crate::TokenSeed), the recipients of robot accounts' secrets,
/// token names in an [`Origin`](crate::Origin), and scoped robot accounts in the rules of the access policy. From this
/// level, local users can end their logins.
pub const CREDENTIALS_LEVEL: u32 = 22;

/// The feature level from which a replication rule can dismiss items, records what its source has served, and does not
/// catch up while an image fails.
pub const DISMISS_LEVEL: u32 = 23;

/// The feature level that introduced `mode: secondary` and `to` in the replication policy, and the permission
/// `replicate`.
pub const SECONDARY_LEVEL: u32 = 24;

/// The feature level from which pushed images are private by default. From it, applying a deletion also checks the
/// indexes that need the manifest, and the access policy that retention planned with.
pub const SAFE_DEFAULTS_LEVEL: u32 = 25;

/// What clients could do before [`SAFE_DEFAULTS_LEVEL`]. That depended on the leader's settings, and the entry that
/// raises the level stores it, so that no pull fails in between.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptAccess {
    /// The access policy for a cluster that has none.
    pub policy: Bytes,
    /// Whether imported images of unknown visibility required no login.
    pub has_public_imports: bool,
}

/// Returns the highest feature level that this process supports.
///
/// This is [`LEVEL`], or one higher in a debug build with `TROW_NEXT_LEVEL=1`, which allows testing upgrades
/// before the next version exists.
pub fn max_level() -> u32 {
    static IS_NEXT: OnceLock<bool> = OnceLock::new();
    let is_next =
        || cfg!(debug_assertions) && std::env::var("TROW_NEXT_LEVEL").is_ok_and(|value| value == "1");
    LEVEL + u32::from(*IS_NEXT.get_or_init(is_next))
}

/// The actor of commands that a node proposes on its own behalf. No user can have this name.
pub const SYSTEM: &str = "system";
/// The prefix of the actor of a replication rule's changes, which the rule's name follows.
pub const REPLICATION_ACTOR: &str = "replication:";

/// The payload of a log entry: a command and the identity of its proposer.
#[derive(Clone, Debug, PartialEq)]
pub struct Envelope {
    /// The proposing node.
    pub node: NodeId,
    /// The proposer's persisted start counter.
    pub boot: u64,
    /// The proposal's sequence number within `boot`. A retry reuses it.
    pub seq: u64,
    /// The proposer's clock in milliseconds since the Unix epoch. It is stored and displayed, but never compared.
    pub now: u64,
    /// The user on whose behalf the command is proposed, or [`SYSTEM`].
    pub actor: String,
    /// The feature level that defines the command's semantics.
    pub level: u32,
    /// The command to apply.
    pub command: Command,
    /// The client request that caused the command. Empty below [`ACCESS_LEVEL`] and for internal commands.
    pub request: ClientRequest,
}

/// A compare-and-set condition on a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TagCondition {
    /// `If-None-Match: *`: the tag must not exist.
    Absent,
    /// `If-Match: "<digest>"`: the tag must exist and point to this digest.
    Is(Digest),
}

/// A parsed manifest.
#[derive(Clone, Debug, PartialEq)]
pub struct NewManifest {
    /// The digest of `bytes`.
    pub digest: Digest,
    /// The media type with which the manifest is served.
    pub media_type: String,
    /// `artifactType`, or the config's media type for an image manifest without one.
    pub artifact_type: Option<String>,
    /// The manifest, byte for byte.
    pub bytes: Bytes,
    /// Blobs that must be linked in the repository, as an ordered set.
    pub blobs: Vec<Digest>,
    /// Child manifests that must exist in the repository, as an ordered set.
    pub children: Vec<Digest>,
    /// `subject`, which need not exist.
    pub subject: Option<Digest>,
    /// The JSON descriptor that the referrers API returns. Present if `subject` is.
    pub descriptor: Option<Bytes>,
    /// Layers that need not exist in the repository but are referenced like `blobs` if they do, as an ordered
    /// set. `None` if unspecified, as in all entries below [`DATA_SAFETY_LEVEL`].
    pub foreign_layers: Option<Vec<Digest>>,
    /// For a copied manifest, its push order in the source registry. Also applies to the tags pushed with it.
    pub source_order: Option<SourceOrder>,
    /// The marks to add to those that the manifest already has.
    pub marks: Marks,
}

/// The foreign layers of a manifest that was stored without them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignLayers {
    /// The repository.
    pub repo: RepoName,
    /// The manifest's digest. The manifest may have been deleted.
    pub manifest: Digest,
    /// See [`NewManifest::foreign_layers`].
    pub layers: Vec<Digest>,
}

/// The progress of the foreign layer migration through the stored manifests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanProgress {
    /// All manifests up to and including this one have been scanned.
    Through(RepoName, Digest),
    /// All manifests have been scanned.
    Complete,
}

/// A manifest that a Kubernetes workload runs or is configured to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningImage {
    /// The manifest's digest, regardless of repository.
    pub digest: Digest,
    /// The `repository:tag` by which the workloads reference it. Empty if they reference it by digest.
    pub via: String,
    /// A sample of the workloads that use it, such as `Pod shop/web-0`.
    pub users: Vec<String>,
    /// The log index at which it was first seen.
    pub first_seen: u64,
    /// The cluster time in milliseconds since which no workload has used it.
    pub gone_since: Option<u64>,
}

/// The phase of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    /// The restore is cancelled.
    Cancel,
    /// The blobs of the backup are being pushed.
    Fill,
    /// The node is about to start the restored cluster. Only one node may, or there would be two clusters.
    Finish,
}

/// A change to the metadata store.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "the fields are the nouns of the variant's sentence")]
#[allow(clippy::large_enum_variant, reason = "few are in memory at a time")]
pub enum Command {
    /// Assigns the cluster its ID, as its first command. Rejected if it already has one.
    Bootstrap { cluster: ClusterId, rf: u32, level: u32 },
    /// Commits a blob that W members have stored, and links it in `repo`.
    CommitBlob { repo: RepoName, digest: Digest, size: u64, evidence: Vec<Evidence> },
    /// Links a blob that is linked in `from` into `to` as well.
    MountBlob { from: RepoName, to: RepoName, digest: Digest },
    /// Restarts the grace period of unused links.
    WantLinks { links: Vec<(RepoName, Digest)> },
    /// Removes a link. Rejected while a manifest in the repository references it.
    DeleteLink { repo: RepoName, digest: Digest },
    /// Stores a manifest and points tags to it. `sparse` skips the check that its blobs and children exist.
    PutManifest {
        repo: RepoName,
        manifest: NewManifest,
        tags: Vec<Tag>,
        condition: Option<TagCondition>,
        sparse: bool,
    },
    /// Removes a manifest and the tags that point to it. Rejected while an index in the repository needs it.
    DeleteManifest { repo: RepoName, digest: Digest },
    /// Removes a tag.
    DeleteTag { repo: RepoName, tag: Tag, condition: Option<TagCondition> },
    /// Garbage-collects links that have been unused, and blobs that have been unlinked, since cluster time
    /// `before`, in milliseconds. Each is checked again when the command is applied.
    Reclaim { links: Vec<(RepoName, Digest)>, blobs: Vec<Digest>, before: u64 },
    /// Advances cluster time by `elapsed` milliseconds, as measured by the leader's monotonic clock.
    Tick { elapsed: u64 },
    /// Adds a member as `Joining`, or updates an existing member's addresses, name, weight and level.
    ChangeMember { member: Member },
    /// Changes a member's state: joining → active, active ↔ retired, → draining.
    SetMemberState { node: NodeId, state: MemberState },
    /// Removes a member permanently and records its ID as removed.
    RemoveMember { node: NodeId },
    /// Invalidates all earlier evidence from the node.
    FenceStore { node: NodeId, generation: Generation },
    /// Assigns new owners to partitions. `base` must be the log index of the previous assignment.
    SetPartitions { owners: Vec<(PartitionId, Vec<NodeId>)>, base: u64 },
    /// Reports that the node stores all blobs that each partition had at the given log index.
    PartitionReady { node: NodeId, generation: Generation, partitions: Vec<(PartitionId, u64)> },
    /// Records that the owners now store these blobs, so their away replicas are no longer needed.
    SettleBlobs { blobs: Vec<(Digest, Vec<Evidence>)> },
    /// Marks blobs as lost because no member had them when queried after index `seen` was applied. A blob with
    /// later evidence has been pushed again and is not marked.
    SetLost { digests: Vec<Digest>, seen: u64 },
    /// Raises the cluster's feature level.
    SetLevel { level: u32, kept: Option<KeptAccess> },
    /// Changes the replication factor.
    SetRf { rf: u32 },
    /// Caches a manifest from an upstream registry. Its blobs and children need not be present.
    /// Points the tag to it if the tag still has the revision from before the upstream request. Revision 0
    /// means that the tag did not exist.
    PutCached { repo: RepoName, manifest: NewManifest, tag: Option<(Tag, u64)> },
    /// Like [`Command::PutCached`], but omits the bytes of a manifest that is already cached. Rejected if the
    /// manifest is not cached.
    TagCached { repo: RepoName, digest: Digest, tag: Tag, seen: u64 },
    /// Removes cached upstream manifests and the tags that point to them.
    DropCached { repo: RepoName, digests: Vec<Digest> },
    /// Removes the marks that let anonymous clients pull the repository's cached manifests.
    MakeCachedPrivate { repo: RepoName },
    /// Records that cached manifests were requested, which restarts their expiry period.
    WantCached { manifests: Vec<(RepoName, Digest)> },
    /// Evicts cached manifests that have not been requested since cluster time `before`, in milliseconds. Each
    /// is checked again when the command is applied. Pinned manifests and children of other manifests are kept.
    ReclaimCached { manifests: Vec<(RepoName, Digest)>, before: u64 },
    /// Adds and removes pins. Content reachable from a pinned reference stays cached.
    SetPins { add: Vec<(RepoName, Reference)>, remove: Vec<(RepoName, Reference)> },
    /// Replaces the admission policy and clears all signature verification results. The log index becomes the
    /// policy's revision. Setting an identical policy is a no-op. `base` is the expected current revision, or 0
    /// if no policy may exist.
    SetPolicy { base: Option<u64>, document: Bytes },
    /// Adds to the set of policy keys that are known to have signed a manifest. Evicts the oldest verification
    /// result if there are too many. Rejected unless `revision` is the current policy revision.
    PutVerdict { digest: Digest, revision: u64, signed_by: Vec<String> },
    /// Stores a secret that only the nodes can decrypt. `base` is the log index of the secret that it replaces,
    /// or 0 if the name must not exist.
    PutSealed { name: String, base: u64, ciphertext: Bytes },
    /// Removes a draining member, like [`Command::RemoveMember`]. Rejected while any blob may depend on it.
    EndDrain { node: NodeId },
    /// Backfills the index of unused links and blobs with those that became unused below [`RECLAIM_LEVEL`]. The
    /// last batch starts the grace period before the first garbage collection.
    IndexUnused { links: Vec<(RepoName, Digest)>, blobs: Vec<Digest>, is_last: bool },
    /// Deletes the listed manifests that exist, then the listed links that are unreferenced.
    DeleteMany { repo: RepoName, manifests: Vec<Digest>, links: Vec<Digest> },
    /// Restores deleted manifests with their links, and points tags to manifests. Each tag has its expected
    /// revision, or 0 if it must not exist.
    Restore { repo: RepoName, manifests: Vec<Digest>, tags: Vec<(Tag, Digest, u64)> },
    /// Discards the oldest [`STEP`](crate::limits::STEP) undo records of deletions and tag moves up to log
    /// index `through`.
    GiveUpUndo { through: u64 },
    /// Removes manifests and blobs irreversibly, and instructs every member to delete the files. Rejected if
    /// another manifest, even a deleted one, references one of the blobs.
    Purge { manifests: Vec<(RepoName, Digest)>, blobs: Vec<Digest> },
    /// Reports that the node has deleted the files of the purge at log index `index`.
    PurgeDone { node: NodeId, index: u64 },
    /// Replaces the retention policy, in the same way as [`Command::SetPolicy`].
    SetRetention { base: Option<u64>, document: Bytes },
    /// Records that manifests were pulled. `all` means that a node lost track of its pulls, so every manifest
    /// counts as pulled.
    NotePulls { digests: Vec<Digest>, all: bool },
    /// Updates the list of running images. `is_complete` means that the list is up to date after this change.
    SetRunning { set: Vec<RunningImage>, remove: Vec<RunningImage>, is_complete: bool },
    /// Starts and ends the notice period of tags and manifests that are due for deletion by retention.
    SetDue { add: Vec<(RepoName, Reference)>, remove: Vec<(RepoName, Reference)> },
    /// Deletes tags, then untagged manifests, whose notice period has ended. Keeps any that is running, or was
    /// pushed or pulled after log index `planned`. Rejected if the retention or access policy changed after that index.
    DeleteDue { references: Vec<(RepoName, Reference)>, planned: u64 },
    /// Pauses garbage collection of blobs for [`BACKUP_HOLD`](crate::limits::BACKUP_HOLD). With `renew`, it is
    /// rejected unless the backup's hold is still active. A new hold with a `destination` is rejected while another
    /// hold has the same one.
    HoldForBackup { backup: BackupId, renew: bool, destination: Option<String> },
    /// Releases a backup's hold. Rejected unless the hold is still active.
    EndBackup { backup: BackupId },
    /// Records the proposer's clock as the time of the last successful backup.
    RecordBackup,
    /// One step of the migration that adds references to the foreign layers of manifests stored without them.
    AddForeignLayers { manifests: Vec<ForeignLayers>, progress: ScanProgress },
    /// Advances the restore to its next phase on behalf of `node`. During a restore, changes that the backup
    /// would overwrite are rejected. Rejected if the cluster has images, or another member is in the last phase.
    SetRestoring { node: NodeId, step: RestoreStep },
    /// Replaces the access policy, in the same way as [`Command::SetPolicy`].
    SetAccess { base: Option<u64>, document: Bytes },
    /// Replaces the access rules derived from Kubernetes Roles.
    SetRoles { document: Bytes },
    /// Stores a robot account. `base` is the revision that it replaces, or 0 if the name must not exist.
    PutRobot { name: String, base: u64, robot: Robot },
    /// Removes a robot account.
    RemoveRobot { name: String },
    /// Revokes all tokens issued so far.
    LogOut,
    /// Replaces the list of event sinks, each with the log index up to which all events have been delivered.
    SetDelivered { receivers: Vec<(String, u64)> },
    /// Stores and removes events, by ID, that `sink` has rejected and that are retried out of order.
    SetEventsAside { sink: String, add: Vec<(String, String)>, remove: Vec<String> },
    /// Like [`Command::DeleteManifest`], but rejected if a tag or an index started to reference the manifest after
    /// log index `seen`.
    DeleteUnchanged { repo: RepoName, digest: Digest, seen: u64 },
    /// Adds an administrative action to the audit log, and changes nothing else.
    RecordAction { subject: String, action: String },
    /// Replaces the replication policy, in the same way as [`Command::SetPolicy`]. `rules` lists its rules.
    SetReplication { base: Option<u64>, document: Bytes, rules: Vec<RuleSpec> },
    /// Advances the replication rule with this name and ID. Rejected if it was replaced or is finished.
    Replicate { rule: String, id: u64, step: RuleStep },
    /// Deletes some of the rows of replication rules that no longer exist.
    DropRuleState,
    /// Writes and removes records atomically. Rejected unless each has its expected revision.
    ChangeRecords { changes: Vec<RecordChange>, audit: Option<RecordAudit> },
    /// A no-op at the next feature level, for upgrade tests. See [`max_level`].
    Probe,
}

/// The outcome of a command and its log index.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    /// The log index of the entry that took effect. For a retry, this is the index of the original entry.
    pub index: u64,
    /// The command's outcome.
    pub outcome: Outcome,
}

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The command took effect, or the metadata was already in the requested state.
    Done,
    /// The command was rejected and changed nothing.
    Rejected(Rejection),
}

/// The reason why a command was rejected.
///
/// The messages of `NameTaken` and `LevelUnsupported` must not change. A joining node matches them in the
/// response of a member that may run a different version.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs, reason = "the message says it")]
pub enum Rejection {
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
    #[error("this registry is a read-only secondary of {primary}: make the change there")]
    Secondary { primary: String },
}
