//! The router's dependencies and settings.

use std::sync::Arc;
use std::time::Duration;

use crate::migration::Migrations;
use axum::Router;
use http::HeaderMap;
use tracing::Span;
use trow_api_spec::Prefixes;
use trow_raft_consensus::Metadata;

use crate::auth::{Auth, AuthSettings};
use crate::http::metrics::HttpMetrics;
use crate::registry::manifest::cache::ManifestCache;
use crate::registry::metadata_reader::WithoutQuorum;
use crate::registry::storage::Blobs;
use crate::upstreams::Upstreams;

/// The router's dependencies.
pub struct Api {
    /// The metadata of the cluster.
    pub metadata: Metadata,
    /// The blob storage.
    pub blobs: Arc<dyn Blobs>,
    /// The content of upstream registries.
    pub upstreams: Arc<dyn Upstreams>,
    /// The old registries of the repositories that are being migrated.
    pub migrations: Migrations,
    /// Detects requests that this cluster sent to itself.
    pub is_loop: LoopCheck,
    /// The name of this node, for `Trow-Node`.
    pub node: String,
    /// Authenticates callers.
    pub auth: Auth,
    /// The in-memory manifest cache.
    pub manifest_cache: ManifestCache,
    /// The request metrics.
    pub metrics: HttpMetrics,
    /// The registry settings.
    pub settings: Settings,
    /// The admin API routes, under `/-/`.
    pub admin: Router,
    /// Links a request's span to the trace in its headers.
    pub link_trace: fn(&Span, &HeaderMap),
}

/// Determines from its headers whether this cluster sent a request. This happens when an upstream's address
/// points back to the cluster.
pub type LoopCheck = Arc<dyn Fn(&HeaderMap) -> bool + Send + Sync>;

/// The client-facing settings, named as in the configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `server.hostnames`: the `ns=` values that refer to this registry.
    pub hostnames: Vec<String>,
    /// `prefixes`: the repository name prefixes that map to upstream registries.
    pub prefixes: Prefixes,
    /// `reads.without_quorum`.
    pub without_quorum: WithoutQuorum,
    /// `registry.sparse`: whether manifests may reference missing content.
    pub sparse: bool,
    /// `registry.delete`: if false, deletes fail with 405.
    pub delete: bool,
    /// `gc.grace`: how long unused content is kept.
    pub gc_grace: Duration,
    /// `auth`: the authentication and access settings.
    pub auth: AuthSettings,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            hostnames: Vec::new(),
            prefixes: Prefixes::default(),
            without_quorum: WithoutQuorum::Stale,
            sparse: false,
            delete: true,
            gc_grace: Duration::from_secs(24 * 3600),
            auth: AuthSettings::default(),
        }
    }
}
