//! Metrics, status, logs, traces, and their documentation.

mod busy;
mod logs;
mod metrics;
mod pages;
mod status;
mod traces;
mod watch;
