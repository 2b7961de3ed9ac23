//! What clients of Trow see: the OCI distribution API, and the webhooks that Kubernetes asks.
//!
//! | Folder | What is there |
//! |---|---|
//! | `router` | the way of a request: whose content it is about, who sends it, which endpoint answers |
//! | `registry` | this registry's own manifests, blobs and tags |
//! | `proxy` | repositories of other registries |
//! | `auth` | logging in: who a caller is |
//! | `access` | the access document: who may do what |
//! | `audit` | what requests give to the audit trail |
//! | `admission` | whether Kubernetes may run a Pod: the webhooks that allow or deny it |
//! | `policy` | the rules by which they do |
//! | `image` | what an image consists of: blobs, child manifests and attachments |
//! | `retention` | which old images go, and how much repositories may hold |
//! | `signature` | whether an image is signed |
//! | `http` | reading requests and writing replies |
//!
//! This crate does not touch files or talk to other nodes. It gets blobs through the trait [`Blobs`], other
//! registries through [`proxy::Upstreams`], and the cluster's metadata through [`trow_raft_consensus::Metadata`].

pub mod admission;
pub mod audit;
pub mod auth;
pub mod current_rules;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod http;
pub mod proxy;
pub mod registry;
pub mod router;

pub use admission::{Admission, AdmissionMetrics};
pub use auth::{AdminToken, Auth, AuthSettings};
pub use http::drain_on_drop;
pub use http::metrics::HttpMetrics;
pub use registry::manifest::cache::ManifestCache;
pub use registry::metadata_reader::WithoutQuorum;
pub use registry::storage::{Blobs, ByteStream, ReadBlobError, UploadError, UploadToken};
pub use router::{Api, Settings, router, router_with};
