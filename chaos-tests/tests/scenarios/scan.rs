//! Vulnerability scanning with three nodes and a worker.

mod access;
mod cache;
mod faults;
pub mod fixture;
mod parity;
mod policy;
mod trivy;
