//! A Trow node: its configuration and the wiring of the other crates.
//!
//! - [`run`] starts and stops a node with the settings from [`config`].
//! - `ops` and `metrics` are for monitoring.
//! - `tls` and `webhook_tls` supply the listeners' certificates.

// `println!` and `eprintln!` panic if the output is closed.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod config;
mod metrics;
mod ops;
pub mod run;
mod tls;
mod webhook_tls;
