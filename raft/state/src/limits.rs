//! Limits on the contents of the metadata store. This crate's tests use lower values, so that they can reach them.

/// Maximum total size of cached manifests and their tags in the metadata store, in bytes, as counted by
/// [`crate::View::cached_weight`]. Any user with pull permission can add to them, and every node stores
/// all of them. An image needs a few KiB, so the limit allows more images than a cluster runs.
pub const CACHED_MAX: u64 = if cfg!(test) { 1 << 20 } else { 1 << 30 };
/// Maximum number of tags of one cached manifest. They are all removed with it in one step.
pub const CACHED_TAGS_MAX: u64 = if cfg!(test) { 20 } else { 1000 };
/// Number of removed tags after which a `ReclaimCached` stops and leaves the rest to the next one.
pub const RECLAIMED_TAGS_MAX: u64 = 10 * CACHED_TAGS_MAX;
/// Maximum number of robot accounts in the cluster.
pub const ROBOTS_MAX: u64 = if cfg!(test) { 5 } else { 10_000 };

/// The maximum number of revisions that are kept of each policy.
pub const REVISIONS_MAX: usize = if cfg!(test) { 4 } else { 1000 };

/// The maximum total size of the revisions that are kept of each policy, in bytes.
pub const REVISION_BYTES_MAX: u64 = if cfg!(test) { 2 << 20 } else { 32 << 20 };
