//! The pull-through cache for images of other registries.
//!
//! `upstream` talks to the registries, and `cache` keeps their content for the whole cluster. `eviction`
//! deletes blobs when the disk is full, `expiry` removes unused manifests, and `warm` pulls images ahead of
//! time.

pub mod cache;
pub mod eviction;
pub mod expiry;
pub mod upstream;
pub mod warm;
