//! HTTP handling shared by all endpoints: parsers for queries and headers, common response headers, the access log
//! and metrics.

pub(crate) mod access_log;
pub mod body;
pub(crate) mod etag;
pub mod headers;
pub(crate) mod large_manifests;
pub mod memory_budget;
pub mod metrics;
pub mod middleware;
pub mod page;
pub mod query;
pub mod range;
pub mod request_id;
pub mod task;

pub use access_log::ACCESS_LOG;
pub use body::drain_on_drop;
