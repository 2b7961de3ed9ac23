//! The effective changes of applied entries, reported for the audit log.
//!
//! A [`Record`] depends only on the metadata and the entry, so it is identical on all nodes. Rejected entries,
//! retries, no-ops and internal bookkeeping produce no record.

use std::collections::BTreeMap;

use trow_raft_types::replication::WorkItem;
use trow_raft_types::{ClusterId, Digest, Member, NodeId, Origin, RecordAudit, Reference, RepoName, Tag};

use crate::{ManifestRow, PolicyKind};

/// A consumer of applied changes.
pub trait Journal: Send + Sync {
    /// Receives a batch of applied entries. Must not block.
    ///
    /// After a crash, entries since the last checkpoint are delivered again. Entries that were installed from a
    /// snapshot or applied by an earlier process appear as a gap between batches.
    fn applied(&self, batch: Batch);

    /// Makes all batches received so far durable. Blocks.
    ///
    /// Called before each checkpoint, because checkpointed entries are never delivered again.
    fn sync(&self);
}

/// The changes made by the entries after log index `after`, up to and including `through`.
#[derive(Clone, Debug, PartialEq)]
pub struct Batch {
    /// The cluster whose log contains the entries.
    pub cluster: ClusterId,
    /// The index before the first entry, or 0 for the batch that bootstraps the cluster.
    pub after: u64,
    /// The index of the last entry.
    pub through: u64,
    /// One record for each entry that changed something.
    pub records: Vec<Record>,
}

/// The changes made by one entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// The entry's log index.
    pub index: u64,
    /// The proposer's clock in milliseconds since the Unix epoch.
    pub now: u64,
    /// The actor on whose behalf the entry was proposed.
    pub actor: String,
    /// The proposer, if it is a member.
    pub node: Option<Member>,
    /// The origin of the client request.
    pub origin: Origin,
    /// The changes. Never empty.
    pub changes: Vec<Change>,
}

/// A change to one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A tag was set or removed, or an untagged manifest was added or removed.
    Image(Image, ImageAction),
    /// An upstream image was explicitly removed from the cache.
    Uncached(Image),
    /// A pin was added.
    Pinned(RepoName, Reference),
    /// A pin was removed.
    Unpinned(RepoName, Reference),
    /// A policy was replaced. Its new revision is the entry's index.
    Document(PolicyKind),
    /// All tokens were revoked.
    LoggedOut,
    /// The robot account with this name changed. Unless it was deleted, it is now in these groups.
    Robot(String, RobotAction, Option<Vec<String>>),
    /// An administrator performed an action, the second field, on a subject such as `gc`.
    Action(String, String),
    /// Generic records changed, as their command describes.
    Records(RecordAudit),
    /// The replication rule with this name changed, or made a decision about one image.
    Rule(String, RuleAction, Option<WorkItem>),
    /// The member with this ID and name changed.
    Member(NodeId, String, MemberAction),
}

/// A manifest in a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The repository.
    pub repo: RepoName,
    /// The affected tag, if any.
    pub tag: Option<Tag>,
    /// The manifest's digest.
    pub digest: Digest,
    /// The type of the manifest.
    pub kind: ManifestKind,
}

/// The type of a manifest, and the manifest that it is attached to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ManifestKind {
    /// The media type.
    pub media_type: String,
    /// `artifactType`, or the config's media type.
    pub artifact_type: Option<String>,
    /// The digest of the manifest's `subject`.
    pub subject: Option<Digest>,
}

impl ManifestKind {
    pub(crate) fn of(row: &ManifestRow) -> ManifestKind {
        ManifestKind {
            media_type: row.media_type.clone(),
            artifact_type: row.artifact_type.clone(),
            subject: row.subject,
        }
    }
}

/// The kind of change to an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageAction {
    /// The image was pushed by a client.
    Pushed,
    /// The image was restored.
    Restored,
    /// The tag was deleted and its manifest was kept.
    Untagged,
    /// The manifest was deleted.
    Deleted,
    /// The image was deleted by the retention policy.
    Expired,
    /// The image was removed irreversibly.
    Purged,
}

/// The kind of change to a replication rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleAction {
    /// A tag was changed on both sides, and the local one was kept.
    Conflict,
    /// The rule stopped, and waits for approval.
    Held,
    /// An administrator released the rule, or let the source override an image.
    Approved,
    /// The rule was finished.
    Finished,
    /// An administrator confirmed that the source no longer has a repository or an image.
    Dismissed,
}

/// The kind of change to a robot account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RobotAction {
    /// The account was created.
    Created,
    /// The account's secret was rotated.
    Rotated,
    /// The account's groups or expiry changed, but its secret did not.
    Updated,
    /// The account's secret was disabled.
    Disabled,
    /// The account was deleted.
    Deleted,
}

/// The kind of change to a member. Retiring an unreachable member and changing an address are not reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberAction {
    /// The member joined.
    Joined,
    /// The member started draining.
    Draining,
    /// The member was removed.
    Removed,
}

/// The changes collected while applying one entry.
#[derive(Default)]
pub(crate) struct EntryChanges {
    /// Tags and manifests that were added or removed. The command determines which.
    pub(crate) images: Vec<Image>,
    /// The types of the manifests that were added or removed.
    pub(crate) kinds: BTreeMap<(RepoName, Digest), ManifestKind>,
    pub(crate) others: Vec<Change>,
}

impl EntryChanges {
    pub(crate) fn image(&mut self, repo: &RepoName, tag: Option<&Tag>, digest: &Digest) {
        self.images.push(Image {
            repo: repo.clone(),
            tag: tag.cloned(),
            digest: *digest,
            kind: ManifestKind::default(),
        });
    }

    pub(crate) fn describe(&mut self, repo: &RepoName, digest: &Digest, row: &ManifestRow) {
        self.kinds.insert((repo.clone(), *digest), ManifestKind::of(row));
    }

    pub(crate) fn other(&mut self, change: Change) {
        self.others.push(change);
    }
}
