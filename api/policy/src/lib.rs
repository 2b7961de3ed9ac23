//! Trow's policies: access control, image admission, retention and replication, and the verification of signatures.
//!
//! This crate parses and evaluates policies. It performs no network I/O and starts no tasks: callers pass in
//! the facts that a decision needs, or a view of the metadata.

pub mod access;
pub mod declaration;
pub mod duration;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod image_policy;
pub mod protection;
pub mod replication;
pub mod retention;
pub mod signature;
pub mod size;
pub mod vulnerability;
mod yaml;

pub use yaml::Syntax;
