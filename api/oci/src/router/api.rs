//! What the router needs, and the settings for clients.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use http::HeaderMap;
use tracing::Span;
use trow_api_spec::Prefixes;
use trow_raft_consensus::Metadata;

use crate::auth::{Auth, AuthSettings};
use crate::http::metrics::HttpMetrics;
use crate::proxy::Upstreams;
use crate::registry::manifest::cache::ManifestCache;
use crate::registry::metadata_reader::WithoutQuorum;
use crate::registry::storage::Blobs;

/// What the router needs.
pub struct Api {
    /// The metadata of the cluster.
    pub metadata: Metadata,
    /// The bytes of blobs.
    pub blobs: Arc<dyn Blobs>,
    /// The content of upstream registries.
    pub upstreams: Arc<dyn Upstreams>,
    /// Whether a request comes from this cluster itself.
    pub is_loop: LoopCheck,
    /// The name of this node, for `Trow-Node`.
    pub node: String,
    /// Tells who a caller is.
    pub auth: Auth,
    /// Keeps manifests in memory.
    pub manifest_cache: ManifestCache,
    /// Counts requests.
    pub metrics: HttpMetrics,
    /// The settings.
    pub settings: Settings,
    /// The routes of administration, under `/-/`.
    pub admin: Router,
    /// Joins a request's span to the trace in its headers.
    pub adopt: fn(&Span, &HeaderMap),
}

/// Tells by a request's headers whether this cluster sent it, when the address of an upstream leads back to the
/// cluster.
pub type LoopCheck = Arc<dyn Fn(&HeaderMap) -> bool + Send + Sync>;

/// The settings for clients; names as in the configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `server.hostnames`: `ns=` with one of these means this registry.
    pub hostnames: Vec<String>,
    /// `prefixes`: below each of these are the repositories of an upstream registry.
    pub prefixes: Prefixes,
    /// `reads.without_quorum`.
    pub without_quorum: WithoutQuorum,
    /// `registry.sparse`: manifests may name what is not here.
    pub sparse: bool,
    /// `registry.delete`: false answers 405 to deletes.
    pub delete: bool,
    /// `gc.grace`: how long unused content is kept.
    pub gc_grace: Duration,
    /// `auth`: who may pull and push.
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
