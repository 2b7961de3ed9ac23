//! The documents of `gc…`, `images…` and `retention…`. Times of day are RFC 3339.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::{Digest, RepoName, Tag};

/// What `DELETE images` and `POST images/undelete` did, or would do.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ChangedDocument {
    /// The manifests.
    pub manifests: Vec<Digest>,
    /// The tags.
    pub tags: Vec<Tag>,
    /// Manifests that indexes among them list, and that cannot be put back.
    pub missing: BTreeSet<Digest>,
    /// The attachments of these manifests that are restored in other repositories.
    #[serde(default)]
    pub attachments: Vec<String>,
    /// The images that stay, and cannot be pulled completely because they list the deleted manifest.
    #[serde(default)]
    pub incomplete: Vec<String>,
    /// False if the same request must be sent again for the rest.
    pub done: bool,
}

/// One of `GET images/history`: where a tag is or was.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlaceDocument {
    /// The manifest.
    pub digest: Digest,
    /// Since when.
    pub at: Option<String>,
    /// Who put it there.
    pub by: String,
    /// The log entry that did.
    pub log_id: u64,
    /// `current`, `moved` or `deleted`.
    pub state: String,
    /// When it was moved or deleted; null if that is longer ago than `gc.grace`.
    pub ended_at: Option<String>,
    /// By whom.
    pub ended_by: Option<String>,
    /// Whether the tag can be put there again.
    pub restorable: bool,
}

/// `POST images/purge`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PurgeDocument {
    /// The manifests, as `repository@digest`.
    pub images: Vec<String>,
    /// The blobs.
    pub blobs: Vec<Digest>,
    /// The members that may still have files of this purge or an earlier one.
    pub holders: Vec<String>,
}

/// `GET images/users`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UsersDocument {
    /// How good the list is.
    pub running: RunningList,
    /// Up to ten for each digest and name.
    pub users: Vec<UserDocument>,
}

/// An object in Kubernetes that uses an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UserDocument {
    /// Its kind, namespace and name.
    pub user: String,
    /// The manifest.
    pub digest: Digest,
    /// How long ago it went; null while it is there.
    pub gone_ms: Option<u64>,
}

/// What is known of the images that run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RunningList {
    /// Nothing, since `retention.running` is false.
    Off,
    /// All of them.
    Fresh,
    /// Kubernetes does not say now.
    Stale,
}

/// `GET retention/plan`, and `POST` for other rules than those that are set.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlanDocument {
    /// What is known of the images that run.
    pub running: RunningList,
    /// Whether the rules have `mode: delete`, and no setting turns deleting off.
    pub deletes: bool,
    /// What the rules name.
    pub due: Vec<DueDocument>,
    /// The quotas; with the first part only.
    pub limits: Vec<LimitDocument>,
    /// What to send as `after` for the next part; null with the last.
    pub next: Option<RepoName>,
}

/// A tag or a manifest that a rule deletes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DueDocument {
    /// `repository:tag` or `repository@digest`.
    pub image: String,
    /// The rule, as `delete[0]`.
    pub rule: String,
    /// How much of its notice is left.
    pub in_ms: u64,
}

/// A quota.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LimitDocument {
    /// Its patterns.
    pub repos: Vec<String>,
    /// The limit in bytes.
    pub size: u64,
    /// The bytes that count towards it.
    pub used: u64,
}
