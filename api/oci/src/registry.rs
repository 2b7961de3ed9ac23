//! Endpoints for this registry's own content: manifests, blobs, uploads, tags and referrers.
//!
//! `endpoints` routes requests. `metadata_reader` reads the cluster's metadata and `propose` changes it.
//! Blob data goes through the trait in [`storage`]. [`quota`] limits pushes, and [`pulls`] records pull times for
//! retention.

mod attachments;
pub mod blob;
pub mod cached_count;
pub(crate) mod endpoints;
pub(crate) mod errors;
pub(crate) mod link_grace;
pub mod manifest;
pub mod memory_cache;
pub mod metadata_reader;
pub(crate) mod mount;
pub(crate) mod propose;
pub mod pulls;
pub mod quota;
pub mod referrers;
pub mod storage;
mod tags;
pub(crate) mod upload;
