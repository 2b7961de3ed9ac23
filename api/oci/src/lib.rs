//! The OCI distribution API, with authentication and authorization.
//!
//! [`router`](mod@router) authenticates a request with [`auth`], and passes it to [`registry`] for local repositories or to
//! [`proxy`] for the pull-through cache.
//!
//! This crate neither touches files nor contacts other nodes. It reaches blobs through [`Blobs`], upstream registries
//! through [`upstreams::Upstreams`], and metadata through [`trow_raft_consensus::Metadata`].

pub mod audit;
pub mod auth;
pub mod cooldown;
pub mod current_rules;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod http;
pub mod imports;
pub mod migration;
pub mod mutating_webhook;
pub mod proxy;
pub mod records;
pub mod registry;
pub mod router;
pub mod trust_roots;
pub mod upstreams;
pub mod workloads;

pub use auth::{AdminToken, Auth, AuthSettings};
pub use http::drain_on_drop;
pub use http::metrics::HttpMetrics;
pub use registry::manifest::cache::ManifestCache;
pub use registry::metadata_reader::WithoutQuorum;
pub use registry::storage::{Blobs, ByteStream, ReadBlobError, UploadError, UploadToken};
pub use router::{Api, Settings, router, router_with};
