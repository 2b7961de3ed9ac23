//! Vulnerability scanning with three nodes and a worker.

mod access;
mod faults;
pub mod fixture;
mod policy;
mod trivy;
