//! What applied entries really changed, told to whoever keeps an account of it.
//!
//! A [`Record`] depends only on the rows and the entry, so it is the same on all nodes. An entry that was refused, was a
//! retry, changed nothing, or is the nodes' own bookkeeping has none.

use trow_raft_types::{ClusterId, Digest, Member, NodeId, Origin, Reference, RepoName, Tag};

/// Keeps the account.
pub trait Journal: Send + Sync {
    /// Must not wait. After a crash, entries since the last checkpoint come again. Entries that came as a snapshot, or
    /// were applied by an earlier process, show as a batch that begins after the end of the one before.
    fn applied(&self, batch: Batch);

    /// Makes all batches so far durable. It is called before the state is, because their entries never come again then.
    /// Blocks.
    fn sync(&self);
}

/// The entries after the log index `after`, up to `through`.
#[derive(Clone, Debug, PartialEq)]
pub struct Batch {
    /// Whose log they are in.
    pub cluster: ClusterId,
    /// The index before the first. 0 for the batch that founds the cluster.
    pub after: u64,
    /// The index of the last.
    pub through: u64,
    /// Those that changed something.
    pub records: Vec<Record>,
}

/// An entry that changed something.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// Its log index.
    pub index: u64,
    /// The proposer's clock in milliseconds since 1970.
    pub now: u64,
    /// On whose behalf.
    pub actor: String,
    /// The proposer, if it is a member.
    pub node: Option<Member>,
    /// The client's request.
    pub origin: Origin,
    /// At least one.
    pub changes: Vec<Change>,
}

/// One thing that changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A tag was set or removed, or a manifest came or went without one.
    Image(Image, ImageAction),
    /// The same for an image of another registry that somebody removed from the cache.
    Uncached(Image),
    /// A pin was added.
    Pinned(RepoName, Reference),
    /// A pin was removed.
    Unpinned(RepoName, Reference),
    /// A document has a new revision, which is the entry's index.
    Document(Document),
    /// All tokens were voided.
    LoggedOut,
    /// The robot of this name.
    Robot(String, RobotAction),
    /// The member of this id and name.
    Member(NodeId, String, MemberAction),
}

/// A manifest in a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The repository.
    pub repo: RepoName,
    /// The tag that the change is about, if there is one.
    pub tag: Option<Tag>,
    /// The manifest.
    pub digest: Digest,
}

/// What happened to an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageAction {
    /// A client pushed it.
    Pushed,
    /// It was put back.
    Restored,
    /// The tag was deleted, and its manifest stays.
    Untagged,
    /// The manifest was deleted.
    Deleted,
    /// Retention deleted it.
    Expired,
    /// It was removed beyond undo.
    Purged,
}

/// An agreed document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Document {
    /// The access document.
    Access,
    /// The rules that the Roles of Kubernetes amount to.
    Roles,
    /// The admission policy.
    Policy,
    /// The rules of retention.
    Retention,
}

/// What happened to a robot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RobotAction {
    /// It is new.
    Created,
    /// It has a new secret.
    Rotated,
    /// It is gone.
    Deleted,
}

/// What happened to a member. That it is retired while it is silent, or has another address, is bookkeeping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberAction {
    /// It is new.
    Joined,
    /// It began to leave.
    Draining,
    /// It is gone.
    Removed,
}
