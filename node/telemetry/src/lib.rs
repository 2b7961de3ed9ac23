//! The process's `tracing` subscriber: [`logging`] writes to standard error, and [`traces`] exports spans.

// `println!` and `eprintln!` panic if the output is closed.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod logging;
pub mod traces;
