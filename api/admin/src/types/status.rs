//! The JSON request and response types of the admin API, shared by the server and the CLI.
//!
//! Addresses are `host:port`. Nodes are identified by name, or null if the name is unknown. IDs have 16 hex
//! digits. Fields are only ever added, because client and server may run different versions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::NodeId;

use crate::types::cluster::HealthSummary;
use crate::types::finding::Finding;
use crate::types::node::{LOG_INCOMPLETE, NodeProblem, PeerInodes, PeerScrub, PeerSpeed};
use crate::types::open_enum::open_enum;

/// The response to `GET status`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterStatus {
    /// The cluster ID. Null until the cluster is bootstrapped.
    pub cluster_id: Option<String>,
    /// Whether the cluster has a quorum.
    pub quorum: bool,
    /// Whether this is the node's last known state, unconfirmed by a quorum.
    pub stale: bool,
    /// The name of the Raft leader.
    pub leader: Option<String>,
    /// The current Raft term.
    pub term: u64,
    /// The active feature level.
    pub level: u32,
    /// The replication factor.
    pub rf: u32,
    /// The last log index applied on this node.
    pub applied: u64,
    /// A hash of the metadata. It is the same on all nodes at the same log index.
    pub state_hash: String,
    /// The log index at which `state_hash` was computed.
    pub state_hash_at: u64,
    /// All members.
    pub members: Vec<MemberStatus>,
    /// Partition counts by replication state.
    pub partitions: PartitionSummary,
    /// Blob counts. Each blob counts once, regardless of its replicas.
    pub blobs: BlobSummary,
    /// The revision of the image policy. Null if none is set, in which case all images are allowed.
    #[serde(default)]
    pub policy_revision: Option<u64>,
    /// The pending feature level increase. Null while any member does not support a higher level.
    #[serde(default)]
    pub level_rise: Option<PendingFeatureLevel>,
    /// The StatefulSet that runs the nodes. Null outside Kubernetes, or if they do not use the Kubernetes API.
    #[serde(default)]
    pub stateful_set: Option<StatefulSetInfo>,
    /// Whether a restore is in progress.
    #[serde(default)]
    pub restoring: bool,
    /// The end of the last successful backup (RFC 3339). Null if none is recorded.
    #[serde(default)]
    pub last_backup_at: Option<String>,
    /// The time when the members were queried (RFC 3339). Null from a node of an earlier version.
    #[serde(default)]
    pub asked_at: Option<String>,
    /// The health summary. Null from a node of an earlier version.
    #[serde(default)]
    pub verdict: Option<HealthSummary>,
    /// Conditions that need attention, but do not affect `verdict`. Null from a node of an earlier version.
    #[serde(default)]
    pub warnings: Option<Vec<Finding>>,
}

/// A Kubernetes StatefulSet.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StatefulSetInfo {
    /// The namespace of the StatefulSet.
    pub namespace: String,
    /// The name of the StatefulSet.
    pub name: String,
    /// The desired number of Pods. Null if unavailable from the Kubernetes API.
    pub replicas: Option<u32>,
}

/// A scheduled increase of the feature level.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PendingFeatureLevel {
    /// The next feature level.
    pub level: u32,
    /// Milliseconds until the increase, unless the upgrade is finished earlier.
    pub in_ms: u64,
}

/// The response to `POST upgrade/finish`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FinishUpgradeResponse {
    /// The active feature level.
    pub level: u32,
    /// Whether this request raised the level.
    pub raised: bool,
}

impl ClusterStatus {
    /// Returns whether `node` is the name or ID of a member.
    pub fn has_member(&self, node: &str) -> bool {
        self.members.iter().any(|member| member.name == node || member.id == node)
    }
}

/// The status of a cluster member.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberStatus {
    /// The node ID.
    pub id: String,
    /// The node name.
    pub name: String,
    /// The failure domain. Empty if not configured.
    pub zone: String,
    /// `voter` or `learner`.
    #[schemars(with = "String")]
    pub role: MemberRole,
    /// `joining`, `up`, `down` or `draining`.
    #[schemars(with = "String")]
    pub state: MemberCondition,
    /// The address for clients.
    pub client: Option<String>,
    /// The address for peers.
    pub peer: Option<String>,
    /// The last applied log index. Null if the member is unreachable.
    pub applied: Option<u64>,
    /// Milliseconds since the last contact. 0 for a reachable member, null if it was never seen.
    pub last_seen_ms: Option<u64>,
    /// A lower bound on the time that the member has been unreachable, in milliseconds, even if the responding
    /// node has never seen it. Null if it is up.
    #[serde(default)]
    pub silent_ms: Option<u64>,
    /// Milliseconds until the partitions of an unreachable member are reassigned. 0 if they have been. Null if
    /// the member is up or was never seen.
    #[serde(default)]
    pub repair_in_ms: Option<u64>,
    /// The replicas that the member lacks. Null if it is unreachable, still counting or of an earlier version.
    #[serde(default)]
    pub missing: Option<MissingReplicas>,
    /// Disk usage. Null if the member is unreachable.
    pub disk: Option<DiskStatus>,
    /// The highest feature level that the member supports, as recorded in the metadata.
    #[serde(default)]
    pub max_level: u32,
    /// The Trow version. Null if the member is unreachable or does not report it.
    #[serde(default)]
    pub version: Option<String>,
    /// Open uploads, including upload replicas. Null if not reported.
    #[serde(default)]
    pub uploads: Option<OpenUploads>,
    /// The scrub status. Null if the member is unreachable or of an earlier version.
    #[serde(default)]
    pub scrub: Option<PeerScrub>,
    /// The reason that the member is not ready. Null if it is ready, unreachable or of an earlier version.
    #[serde(default)]
    pub not_ready: Option<String>,
    /// Set if the member has not applied all entries that were committed when the status was requested.
    #[serde(default)]
    pub lag: Option<Lag>,
    /// Conditions that need an operator's attention.
    #[serde(default)]
    pub problems: Vec<NodeProblem>,
}

open_enum! {
    /// A member's role in consensus.
    pub enum MemberRole {
        /// It votes in elections, and counts towards the quorum.
        Voter = "voter",
        /// It only receives the log.
        Learner = "learner",
    }
}

open_enum! {
    /// A member's state in the metadata, combined with its reachability.
    pub enum MemberCondition {
        /// It is not a full member yet.
        Joining = "joining",
        /// It is a full member, and reachable.
        Up = "up",
        /// It is a full member, and unreachable.
        Down = "down",
        /// It is handing over its replicas before it leaves.
        Draining = "draining",
    }
}

/// The progress of a member that has not applied all committed entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Lag {
    /// The member applied some entries during the request.
    CatchingUp,
    /// The member applied no entries during the request.
    Stalled,
}

impl MemberStatus {
    /// Returns whether the member is unreachable.
    pub fn is_down(&self) -> bool {
        // An unreachable member that is draining or joining keeps that state, but has no applied index.
        self.state == MemberCondition::Down || self.applied.is_none()
    }

    /// Returns whether the member abstains from elections because its log may have lost entries.
    pub fn abstains(&self) -> bool {
        self.problems.iter().any(|problem| problem.kind == LOG_INCOMPLETE)
    }
}

/// The replicas that a member has yet to fetch.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MissingReplicas {
    /// The number of blobs.
    pub blobs: u64,
    /// Their total size in bytes.
    pub bytes: u64,
    /// The estimated time to fetch them, in milliseconds. Null if none are missing or there is no estimate yet.
    #[serde(default)]
    pub done_in_ms: Option<u64>,
}

/// The open uploads of a node. Its configuration limits both values.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OpenUploads {
    /// The number of open uploads.
    pub sessions: u64,
    /// Bytes staged for them.
    pub bytes: u64,
}

/// The disk of a node.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DiskStatus {
    /// The size of the file system in bytes.
    pub total: u64,
    /// The free space in bytes.
    pub free: u64,
    /// The bytes used by blobs. An estimate shortly after startup.
    pub blobs: u64,
    /// Inode usage. Null if the file system has no limit or the node is of an earlier version.
    #[serde(default)]
    pub inodes: Option<PeerInodes>,
    /// Write latency. Null during startup or if the node is of an earlier version.
    #[serde(default)]
    pub speed: Option<PeerSpeed>,
}

/// Partition counts by replication state.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PartitionSummary {
    /// The total number of partitions.
    pub total: u64,
    /// The number of partitions whose owners store all of their blobs.
    pub ready: u64,
    /// The number of partitions that are not ready.
    pub moving: u64,
}

/// Blob counts, by unique digest.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BlobSummary {
    /// The number of durable blobs.
    pub durable: u64,
    /// The total size of durable blobs in bytes, excluding additional replicas.
    pub bytes: u64,
    /// The number of blobs known to have fewer live replicas than min(rf, members).
    pub under_replicated: u64,
    /// Whether all reachable members have counted their replicas. Until then, `under_replicated` may be too low.
    #[serde(default = "yes")]
    pub counted: bool,
    /// The number of blobs that are not yet on their owners.
    pub away: u64,
    /// The number of blobs with no replica on any member.
    pub lost: u64,
    /// The number of blobs that are only in the pull-through cache. If a member has more than 1024, this is an
    /// estimate with an error of a few percent.
    pub cached: u64,
}

fn yes() -> bool {
    true
}

/// The response to `GET health?for=healthy|settled[&since=INDEX]`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HealthResponse {
    /// The requested condition: `healthy` or `settled`.
    pub condition: String,
    /// Whether the condition is met.
    pub met: bool,
    /// The reason that the condition is not met. Empty if it is.
    pub why: String,
    /// The log index up to which acknowledged writes were checked. Pass it as `since` to check the same writes
    /// again, ignoring later pushes. Null from a node of an earlier version.
    #[serde(default)]
    pub since: Option<u64>,
}

/// The response to `GET blobs/<digest>`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BlobLocation {
    /// The blob's digest.
    pub digest: String,
    /// The size in bytes.
    pub size: u64,
    /// Whether the blob is durable and not lost.
    pub durable: bool,
    /// The repositories that link the blob.
    pub repos: Vec<String>,
    /// The nodes assigned to store the blob.
    pub owners: Vec<Option<String>>,
    /// The previous owners of the blob's partition.
    pub sources: Vec<Option<String>>,
    /// The nodes that store the blob until its owners do.
    pub away: Vec<Option<String>>,
    /// The nodes that reported a replica during this request.
    pub holders: Vec<BlobReplica>,
    /// The nodes that did not respond, and may also store a replica.
    #[serde(default)]
    pub silent: Vec<Option<String>>,
}

/// A replica of a blob.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BlobReplica {
    /// The name of the node that stores the replica.
    pub node: Option<String>,
    /// The time when the replica was last verified against its digest (RFC 3339). Null if unknown.
    pub verified_at: Option<String>,
}

/// The response to `webhook/ca`: the CA certificates that clients of the admission webhook must trust.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WebhookCaBundle {
    /// `own` if the cluster generated the certificates, `files` if they come from `webhook.tls`.
    pub source: String,
    /// The details of each certificate.
    pub certificates: Vec<WebhookCertificate>,
    /// All certificates in PEM format. Encode this in base64 for `caBundle`.
    pub pem: String,
}

/// A CA certificate.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WebhookCertificate {
    /// The subject name.
    pub subject: String,
    /// The start of the validity period (RFC 3339).
    pub not_before: Option<String>,
    /// The end of the validity period (RFC 3339).
    pub not_after: Option<String>,
}

/// The response to draining or removing a member.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberChange {
    /// The member's name.
    pub node: String,
    /// The member's node ID.
    pub node_id: NodeId,
    /// The log index of the change.
    pub log_id: u64,
    /// Whether the member itself sent this response. It stops serving before its drain ends.
    #[serde(default)]
    pub is_this_node: bool,
}
