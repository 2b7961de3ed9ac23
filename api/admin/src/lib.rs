//! The admin API: its types, and the parts that the server, the CLI and the console must agree on.
//!
//! This crate does no I/O.

pub mod audit;
pub mod clock;
pub mod diff;
pub mod health;
pub mod pod_name;
pub mod text;
pub mod types;
pub mod zones;
