//! Refreshes tags, and downloads manifests that are not cached.
//!
//! [`freshness`] decides when a tag is refreshed, [`tag`] refreshes it, and [`download`] fetches its manifest.
//! Concurrent callers share one request. The result is written to the metadata store in the background
//! ([`record`]), so pulls do not wait for it.

pub mod delegate;
pub mod download;
pub mod freshness;
pub mod record;
pub mod response_cache;
pub mod tag;

use std::time::Duration;

/// How long a client waits for an upstream when nothing is cached: clients give up after 30 s without a
/// reply.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(25);
/// The `Retry-After` for a client whose wait timed out.
pub const RETRY: Duration = Duration::from_secs(5);
