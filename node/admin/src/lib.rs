//! The handlers of the admin API, below `/-/trow/v1/` on the client listener.
//!
//! `trow_api_admin::endpoints` declares each route with its permission. `routes` lists the areas that handle them,
//! and `router` checks the permission before a handler runs.
//! Information about other nodes is at most two seconds old.
//!
//! `stats` collects statistics from all members, and [`recovery`] replaces a cluster after a lost quorum or for a restore.

// `println!` and `eprintln!` panic if the output is closed.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod access;
mod actions;
pub mod apply;
pub mod audit;
pub mod backup;
mod blob;
pub mod browse;
pub mod cache;
mod cooldown;
pub mod distinct;
pub mod error;
mod health;
pub mod images;
mod lifetime;
pub mod lost;
mod members;
mod metadata;
mod partitions;
pub mod policy;
pub mod recovery;
mod replication;
mod request;
mod revisions;
mod robots;
mod router;
mod routes;
pub mod scan;
mod scrub;
pub mod secondary;
mod sso;
mod stats;
pub mod status;
pub mod survey;
mod syntax;
#[cfg(test)]
mod tests;
mod tokens;
pub mod trust_roots;
mod upgrade;
pub mod usage;
pub mod warm;
pub mod webhook;

pub use access::AccessWarnings;
pub use routes::{Admin, openapi, router};
pub use stats::StatsCollector;
