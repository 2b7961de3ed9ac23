//! The steps by which a replication rule copies images from or to another registry.

use std::fmt;

use crate::command::NewManifest;
use crate::digest::Digest;
use crate::id::ClusterId;
use crate::name::{Reference, RepoName};
use crate::push_order::SourceOrder;

/// The maximum number of rules.
pub const RULES_MAX: usize = 100;
/// The maximum number of items that one entry queues.
pub const QUEUE_BATCH: usize = 256;
/// The start of the [identity](RuleSpec::identity) of a rule that makes the cluster a secondary.
pub const SECONDARY_PREFIX: &str = "secondary ";
/// The start of the identity of a rule that pushes to its remote.
pub const PUSH_PREFIX: &str = "push ";

/// A rule in the replication policy, as far as the metadata store knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleSpec {
    /// The rule's name.
    pub name: String,
    /// The rule's mode, remote and prefix, separated by spaces. If this changes, the rule's progress is dropped.
    pub identity: String,
}

/// A unit of work: copying a reference, or listing a repository. The name is the local one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkItem {
    /// The repository.
    pub repo: RepoName,
    /// The tag or digest. `None` lists the repository.
    pub reference: Option<Reference>,
}

/// The reason why items are queued, which determines their priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueCause {
    /// A pass found them.
    Pass = 0,
    /// An administrator named them. This also retries failed items immediately.
    Request = 1,
    /// A client is waiting for them.
    Relay = 2,
    /// A client wants to delete in their repository.
    Deletion = 3,
    /// An administrator has decided that the source overrides the local reference.
    Approval = 4,
}

/// A list of a repository at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceList {
    /// Its tags. This ends a dismissal.
    Tags = 0,
    /// The referrers of one of its manifests.
    Referrers = 1,
}

/// The local state of a reference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LocalState {
    /// The digest that the reference resolves to here.
    pub target: Option<Digest>,
    /// The source's digest when the rule last handled the reference.
    pub seen: Option<Digest>,
}

/// The change that a [`Settlement`] makes to the local repository.
#[derive(Clone, Debug, PartialEq)]
pub enum CopyAction {
    /// No change.
    Keep,
    /// Stores the manifest, unless it exists.
    Store(Box<NewManifest>),
    /// Points the tag to the source's digest. For a rule that pushes, records that the remote has the reference.
    Tag,
    /// No change, although the tag differs and was changed on both sides.
    Conflict,
    /// Deletes the tag, or the manifest unless it has a tag. Only a secondary does this, and it can be undone.
    /// For a rule that pushes, records that the remote has deleted the reference.
    Delete,
}

/// The result of handling a reference.
#[derive(Clone, Debug, PartialEq)]
pub struct Settlement {
    /// The local repository.
    pub repo: RepoName,
    /// The tag or digest.
    pub reference: Reference,
    /// The revision of the replication policy that the worker read.
    pub policy: u64,
    /// The state that the worker read. The step is rejected if it has changed.
    pub expected: LocalState,
    /// The log index of the last purge of `source` that the worker knew of, or 0. A later one prevents storing it.
    pub purged_at: u64,
    /// The digest at the source. Without it and `completes`, a deleted reference is forgotten, and can be copied again.
    /// For a rule that pushes, it is the digest that was pushed, if any.
    pub source: Option<Digest>,
    /// The change to make.
    pub action: CopyAction,
    /// The push order of a tag that is set.
    pub order: Option<SourceOrder>,
    /// The revision of the queue row that this completes. A row that was queued again is kept.
    pub completes: Option<u64>,
    /// The number of bytes that were downloaded.
    pub bytes: u64,
}

/// A change to the state of one rule.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "the fields are the nouns of the variant's sentence")]
pub enum RuleStep {
    /// Adds items to the queue. A repository that was never listed is listed too.
    Queue { items: Vec<WorkItem>, cause: QueueCause },
    /// Records a reference as seen, and changes it if necessary.
    Settle(Box<Settlement>),
    /// Records that all differences in a repository are queued. `completes` is as in [`Settlement`].
    Listed { repo: RepoName, completes: u64 },
    /// Removes an item that the rule no longer covers.
    Skip(WorkItem),
    /// Marks an item as failed until `retry_at`, in Unix milliseconds.
    Fail { item: WorkItem, reason: String, retry_at: u64 },
    /// Makes the leader start a pass, and retry the failed items.
    RequestPass,
    /// Starts the requested pass.
    BeginPass,
    /// Starts a pass that retries no failed items. A request that has arrived in the meantime is kept.
    BeginScheduledPass,
    /// Records that all repositories of the pass are queued.
    EndCatalog,
    /// Records why the rule makes no progress. An empty text clears it.
    SetProblem(String),
    /// Records that the rule is held because the cluster was restored or recovered.
    Hold,
    /// Lets a held rule continue.
    Approve,
    /// Marks the rule as finished, which counts as a pull of every image.
    Finish,
    /// Records that the rule has gained repositories, so that it has not caught up, and requests a pass.
    Widen,
    /// Removes a batch of a repository's rows from the rule's record, if `policy` is still the current revision.
    Discard { repo: RepoName, policy: u64 },
    /// Removes an item that the source no longer has. A dismissed repository need not have a tag list.
    Dismiss(WorkItem),
    /// Records that the rule covers a repository that no pass has found, so that deletions in it are recorded.
    Cover(RepoName),
    /// Records that the source has served a list, so that a later 404 for it is a failure.
    Served { repo: RepoName, list: SourceList },
    /// A step that only a `secondary` rule takes.
    Secondary(SecondaryStep),
}

/// A point in the history of a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrimaryPosition {
    /// The primary's cluster ID.
    pub cluster: ClusterId,
    /// Its log index.
    pub index: u64,
    /// The log index at which this secondary last acknowledged changes there, or 0. Unlike `index`, this stays lower
    /// after a rollback.
    pub acknowledged: u64,
}

/// A change to the state of a `secondary` rule. A held rule accepts only [`SecondaryStep::Approve`].
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "the fields are the nouns of the variant's sentence")]
pub enum SecondaryStep {
    /// Lets a held rule follow the primary from this position.
    Approve(PrimaryPosition),
    /// Stores the primary's position, or holds the rule if that does not continue the stored one. Rejected unless
    /// `base` is the stored log index, so a response that arrives late cannot pass for a rollback.
    Follow { position: PrimaryPosition, base: u64 },
    /// Removes items that the primary no longer has from the queue.
    Unqueue(Vec<WorkItem>),
    /// Records that everything has arrived that the primary had at this time, in Unix milliseconds.
    CaughtUp(u64),
    /// Replaces the findings of the last pass: deletions that it did not apply, and other differences.
    Report { undeleted: Vec<String>, notes: Vec<String> },
}

impl RuleSpec {
    /// Returns whether the rule makes the cluster a secondary.
    pub fn is_secondary(&self) -> bool {
        self.identity.starts_with(SECONDARY_PREFIX)
    }

    /// Returns whether the rule pushes to its remote.
    pub fn is_push(&self) -> bool {
        self.identity.starts_with(PUSH_PREFIX)
    }
}

impl PrimaryPosition {
    /// Returns whether a primary can reach this position from `earlier` without losing anything.
    pub fn continues(self, earlier: PrimaryPosition) -> bool {
        self.cluster == earlier.cluster
            && self.index >= earlier.index
            && self.acknowledged >= earlier.acknowledged
    }
}

impl WorkItem {
    /// Returns the item that copies a reference.
    pub fn of(repo: &RepoName, reference: Reference) -> WorkItem {
        WorkItem { repo: repo.clone(), reference: Some(reference) }
    }

    /// Returns the item that lists a repository.
    pub fn listing(repo: &RepoName) -> WorkItem {
        WorkItem { repo: repo.clone(), reference: None }
    }
}

impl fmt::Display for WorkItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.reference {
            None => self.repo.fmt(f),
            Some(Reference::Tag(tag)) => write!(f, "{}:{tag}", self.repo),
            Some(Reference::Digest(digest)) => write!(f, "{}@{digest}", self.repo),
        }
    }
}
