//! A Trow node: its configuration, its listeners and the wiring of the other crates.
//!
//! - [`run`] starts and stops a node with the settings from [`config`].
//! - `listener` accepts client connections, and [`admin`] handles the admin API. `ops` and `metrics` are for monitoring.
//! - `users` and `oidc` supply credentials. `tls` and `webhook_tls` supply the listeners' certificates.
//! - `recovery` replaces a cluster after a lost quorum or for a restore.

// `println!` and `eprintln!` panic if the output is closed.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod admin;
pub mod config;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod listener;
pub mod logging;
mod metrics;
mod oidc;
mod ops;
mod recovery;
pub mod run;
mod stats;
mod tls;
pub mod traces;
mod users;
mod webhook_tls;
