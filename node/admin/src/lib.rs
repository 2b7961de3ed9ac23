//! The handlers of the admin API, below `/-/trow/v1/` on the client listener.
//!
//! `trow_api_admin::endpoints` declares each route with its permission. `routes` gives each one a handler, and `router`
//! checks the permission before the handler runs. Information about other nodes is at most two seconds old.
//!
//! `stats` collects statistics from all members, and [`recovery`] replaces a cluster after a lost quorum or for a restore.

// `println!` and `eprintln!` panic if the output is closed.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod access;
mod actions;
pub mod audit;
mod backup;
mod blob;
pub mod browse;
mod cache;
pub mod distinct;
pub mod error;
mod health;
pub mod images;
mod lost;
mod members;
mod metadata;
mod partitions;
pub mod policy;
pub mod recovery;
mod replication;
mod request;
mod revisions;
mod robots;
mod router;
mod routes;
mod stats;
pub mod status;
pub mod survey;
mod syntax;
#[cfg(test)]
mod tests;
mod upgrade;
pub mod usage;
pub mod warm;
pub mod webhook;

use std::sync::Arc;

use trow_api_admin::types::status::StatefulSetInfo;
use trow_api_admission::Explainer;
use trow_api_oci::Auth;
use trow_blobs::ClusterBlobs;
use trow_blobs::scrub::peers::CollectPasses;
use trow_raft_consensus::Metadata;

use policy::GetPolicySource;
use recovery::restore::Restore;
use recovery::survivors::QuorumRecovery;
pub use routes::{openapi, router};
pub use stats::StatsCollector;
use survey::Members;
use webhook::WebhookCa;

/// Returns this node's StatefulSet and its desired replica count.
pub type GetStatefulSet = Arc<dyn Fn() -> Option<StatefulSetInfo> + Send + Sync>;

/// The node components that the admin API uses. Cheap to clone.
#[derive(Clone)]
pub struct Admin {
    /// The replicated metadata.
    pub metadata: Metadata,
    /// The cluster's blobs.
    pub blobs: ClusterBlobs,
    /// Queries the status of all members.
    pub members: Arc<dyn Members>,
    /// The cached cluster status.
    pub status_cache: status::StatusCache,
    /// The sources of the warnings in the status.
    pub warning_sources: Vec<Arc<dyn trow_api_admin::warnings::WarningSource>>,
    /// Prefetches images.
    pub warming: warm::Warming,
    /// Evaluates the image policy as the admission webhook does.
    pub explainer: Explainer,
    /// Collects statistics from all members.
    pub observer: StatsCollector,
    /// Reports disk usage.
    pub usage: usage::Usage,
    /// Reports whether a Kubernetes object manages the image policy.
    pub policy_origin: GetPolicySource,
    /// Returns this node's StatefulSet, if any.
    pub stateful_set: GetStatefulSet,
    /// Starts a scrub on all members, or queries its progress.
    pub scrub: CollectPasses,
    /// Authenticates and authorizes requests.
    pub auth: Auth,
    /// `server.hostnames`.
    pub hostnames: Vec<String>,
    /// The repository prefixes that map to upstream registries.
    pub prefixes: trow_api_spec::Prefixes,
    /// Queries the audit log.
    pub audit: audit::AuditQueries,
    /// The CA bundle of the admission webhook.
    pub webhook_ca: Arc<dyn WebhookCa>,
    /// Deletion, undelete, retention and garbage collection.
    pub images: images::Images,
    /// Lists repositories and images.
    pub browse: browse::Browse,
    /// Copies and migrates images from remotes.
    pub replication: trow_replication::Replication,
    /// Recovers from quorum loss.
    pub survivors: QuorumRecovery,
    /// Restores a backup.
    pub restore: Restore,
}
