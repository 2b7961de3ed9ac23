//! The JSON documents of the administration, as nodes send them and the command line reads them.
//!
//! Addresses are `host:port`. Nodes are given by name, or null if the name is not known. Ids have 16 hex digits. Fields are only
//! ever added, since the two sides may be of different versions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::types::cluster::VerdictDocument;
use crate::types::node::{LOG_INCOMPLETE, NodeProblem, PeerInodes, PeerScrub, PeerSpeed};

/// `GET status`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StatusDocument {
    /// Null until there is a cluster.
    pub cluster_id: Option<String>,
    /// Whether there is a quorum.
    pub quorum: bool,
    /// Whether this is only what the node knew last.
    pub stale: bool,
    /// The leader.
    pub leader: Option<String>,
    /// The current term.
    pub term: u64,
    /// The feature level that is in force.
    pub level: u32,
    /// The replication factor.
    pub rf: u32,
    /// The log index that this node applied.
    pub applied: u64,
    /// A hash of the state. It is equal on all nodes for the same index.
    pub state_hash: String,
    /// The index of the hash.
    pub state_hash_at: u64,
    /// All members.
    pub members: Vec<MemberDocument>,
    /// The partitions, into which all blobs are divided.
    pub partitions: PartitionsDocument,
    /// The blobs, each counted once whatever its copies.
    pub blobs: BlobsDocument,
    /// The revision of the policy; null if none is set, and every image may run.
    #[serde(default)]
    pub policy_revision: Option<u64>,
    /// The next rise of the feature level; null while a member does not support a higher one.
    #[serde(default)]
    pub level_rise: Option<LevelRiseDocument>,
    /// The StatefulSet of Kubernetes whose Pods the nodes are; null elsewhere, and if they do not use the Kubernetes API.
    #[serde(default)]
    pub stateful_set: Option<StatefulSetDocument>,
    /// Whether a restore has begun and not ended.
    #[serde(default)]
    pub restoring: bool,
    /// When the last successful backup ended, RFC 3339; null if the cluster has recorded none.
    #[serde(default)]
    pub last_backup_at: Option<String>,
    /// When the members were asked, RFC 3339; null from a node of an earlier version.
    #[serde(default)]
    pub asked_at: Option<String>,
    /// What all this amounts to; null from a node of an earlier version.
    #[serde(default)]
    pub verdict: Option<VerdictDocument>,
}

/// A StatefulSet of Kubernetes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StatefulSetDocument {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// How many Pods it asks for; null if the Kubernetes API does not say.
    pub replicas: Option<u32>,
}

/// A rise of the feature level that is to come.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LevelRiseDocument {
    /// The level to which it rises.
    pub level: u32,
    /// In how long, unless somebody finishes the upgrade before.
    pub in_ms: u64,
}

/// `POST upgrade/finish`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UpgradeDocument {
    /// The feature level that is in force now.
    pub level: u32,
    /// Whether it rose by this request.
    pub raised: bool,
}

impl StatusDocument {
    /// Whether `node` is the name or the id of a member.
    pub fn has_member(&self, node: &str) -> bool {
        self.members.iter().any(|member| member.name == node || member.id == node)
    }
}

/// One member.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberDocument {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its failure domain; empty when not configured.
    pub zone: String,
    /// `voter` or `learner`.
    pub role: String,
    /// `joining`, `up`, `down` or `draining`.
    pub state: String,
    /// Where clients reach it.
    pub client: Option<String>,
    /// Where peers reach it.
    pub peer: Option<String>,
    /// The log index that it applied; null when it does not answer and never did.
    pub applied: Option<u64>,
    /// How long ago it was last heard; 0 for the node that answers, null for never.
    pub last_seen_ms: Option<u64>,
    /// How long it has been silent at least, also if the node that answers never heard it; null when it is up.
    #[serde(default)]
    pub silent_ms: Option<u64>,
    /// In how long other nodes take over the partitions of a member that is down; 0 when they have, null when it is up or was
    /// never heard.
    #[serde(default)]
    pub repair_in_ms: Option<u64>,
    /// The copies that it lacks; null when it does not answer, has not counted them yet, or is of an earlier version.
    #[serde(default)]
    pub missing: Option<MissingDocument>,
    /// Its disk; null when it does not answer.
    pub disk: Option<DiskDocument>,
    /// The highest feature level that its program supports, as the cluster knows it.
    #[serde(default)]
    pub max_level: u32,
    /// The version of its program; null when it does not answer, or does not say.
    #[serde(default)]
    pub version: Option<String>,
    /// Its uploads, those that it mirrors included; null when it does not report them.
    #[serde(default)]
    pub uploads: Option<UploadsDocument>,
    /// Its scrub; null when it does not answer, or is of an earlier version.
    #[serde(default)]
    pub scrub: Option<PeerScrub>,
    /// Why it is not ready; null when it is ready, is unreachable, or is of an earlier version.
    #[serde(default)]
    pub not_ready: Option<String>,
    /// Why it has not applied all entries that were committed when the status was requested; null if it has.
    #[serde(default)]
    pub lag: Option<Lag>,
    /// What it reports as needing an operator's attention.
    #[serde(default)]
    pub problems: Vec<NodeProblem>,
}

/// How a member that lacks committed entries is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Lag {
    /// It applied some of them while it was watched.
    CatchingUp,
    /// It applied none.
    Stalled,
}

impl MemberDocument {
    /// Whether it does not answer.
    pub fn is_down(&self) -> bool {
        // A draining or joining member that does not answer shows no applied index.
        self.state == "down" || self.applied.is_none()
    }

    /// Whether it abstains from elections because its log may have lost entries.
    pub fn abstains(&self) -> bool {
        self.problems.iter().any(|problem| problem.kind == LOG_INCOMPLETE)
    }
}

/// Copies that a member has yet to get.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MissingDocument {
    /// How many.
    pub blobs: u64,
    /// Their bytes.
    pub bytes: u64,
    /// How long it will take at the present speed; null when there are none, or that is not known yet.
    #[serde(default)]
    pub done_in_ms: Option<u64>,
}

/// The uploads of a node. Its settings limit both numbers.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UploadsDocument {
    /// Open uploads.
    pub sessions: u64,
    /// Bytes staged for them.
    pub bytes: u64,
}

/// A node's disk; sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DiskDocument {
    /// Size of the file system.
    pub total: u64,
    /// What is free.
    pub free: u64,
    /// What blobs take. An estimate in the first moments after a start.
    pub blobs: u64,
    /// Null if the file system has no limit, or the node is of an earlier version.
    #[serde(default)]
    pub inodes: Option<PeerInodes>,
    /// Null while the node starts, or if it is of an earlier version.
    #[serde(default)]
    pub speed: Option<PeerSpeed>,
}

/// The partitions.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PartitionsDocument {
    /// All partitions.
    pub total: u64,
    /// Those whose owners have all their blobs.
    pub ready: u64,
    /// The others.
    pub moving: u64,
}

/// The blobs, counted by digest.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BlobsDocument {
    /// Those that the cluster keeps.
    pub durable: u64,
    /// Their bytes, counted once.
    pub bytes: u64,
    /// Those with fewer live copies than min(rf, members), as far as they are counted.
    pub under_replicated: u64,
    /// Whether every member that answers has counted its copies; until then `under_replicated` may be too low.
    #[serde(default = "yes")]
    pub counted: bool,
    /// Those whose owners do not have them yet.
    pub away: u64,
    /// Those that no member has.
    pub lost: u64,
    /// Those that are only cached. If a member has more than 1024, this is an estimate, wrong by a few percent.
    pub cached: u64,
}

fn yes() -> bool {
    true
}

/// `GET health?for=healthy|settled[&since=INDEX]`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HealthDocument {
    /// The condition that was asked for.
    pub condition: String,
    /// Whether it is met.
    pub met: bool,
    /// Why not; empty when met.
    pub why: String,
    /// The answer is about what was acknowledged up to this log index. A request with this value as `since` is about the same,
    /// whatever was pushed meanwhile. Null from a node of an earlier version.
    #[serde(default)]
    pub since: Option<u64>,
}

/// `GET blobs/<digest>`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BlobDocument {
    /// The blob's digest.
    pub digest: String,
    /// Its size in bytes.
    pub size: u64,
    /// Whether the cluster keeps it, and has not lost it.
    pub durable: bool,
    /// Repositories that link it.
    pub repos: Vec<String>,
    /// The nodes that should have it.
    pub owners: Vec<Option<String>>,
    /// The nodes that had to have it before.
    pub sources: Vec<Option<String>>,
    /// The nodes that have it until the owners do.
    pub away: Vec<Option<String>>,
    /// The nodes that have it, as they answered just now.
    pub holders: Vec<HolderDocument>,
    /// The nodes that did not answer, and may have it too.
    #[serde(default)]
    pub silent: Vec<Option<String>>,
}

/// A node that holds a blob.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HolderDocument {
    /// Its name.
    pub node: Option<String>,
    /// When it last checked all bytes against the digest, RFC 3339; null when not known.
    pub verified_at: Option<String>,
}

/// `webhook/ca`: the certificates that callers of the webhook must trust.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WebhookCaDocument {
    /// `own` if the cluster has made them, `files` if they come from `webhook.tls`.
    pub source: String,
    /// Each of them.
    pub certificates: Vec<WebhookCertificate>,
    /// All of them, for `caBundle` (there in base64).
    pub pem: String,
}

/// A certificate that signs others.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WebhookCertificate {
    /// Its name.
    pub subject: String,
    /// From when it is valid, RFC 3339.
    pub not_before: Option<String>,
    /// Until when it is valid, RFC 3339.
    pub not_after: Option<String>,
}
