//! The JSON bodies of requests and responses.
//!
//! Doc comments in these modules become the descriptions in the OpenAPI document. A client may be older or newer than the
//! server, so a new response field needs `#[serde(default)]`.

pub mod access;
pub mod apply;
pub mod audit;
pub mod backup;
pub mod browse;
pub mod cache;
pub mod cache_check;
pub mod cluster;
pub mod contents;
pub mod cooldown;
pub mod errors;
pub mod file_count;
pub mod finding;
pub mod gc;
pub mod images;
pub mod node;
mod open_enum;
pub mod platform;
pub mod policy;
pub mod recovery;
pub mod replication;
pub mod scan;
pub mod scrub;
pub mod secondary;
pub mod sso;
pub mod status;
pub mod target;
pub mod trust_root;
pub mod usage;
pub mod warm;
