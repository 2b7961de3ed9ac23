//! In-process clusters with real stores, for the tests of this crate and of those that depend on it.
//!
//! This is not behind a Cargo feature, because a feature would make `cargo build` and `cargo test` each compile this
//! crate and all its dependents.
#![allow(missing_docs, reason = "test support")]

pub mod harness;
pub mod net;
pub mod sim;
