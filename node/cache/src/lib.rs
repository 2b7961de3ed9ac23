//! The pull-through cache for images from upstream registries.
//!
//! `upstream` is the registry client, and `cache` stores upstream content for the whole cluster. `eviction`
//! deletes blobs when the disk is full, `expiry` removes unused manifests, and `warm` prefetches images.
//! `in_use` protects the images of Kubernetes workloads from both, and checks that they are complete.

pub mod cache;
pub mod cooldown;
pub mod eviction;
pub mod expiry;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod in_use;
mod moved_tag;
mod platform_images;
pub mod signatures;
pub mod upstream;
pub mod warm;
