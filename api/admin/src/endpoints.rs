//! Every endpoint of the admin API, with its parameters, permission and body types.
//!
//! To add one, declare it here, and give it a handler in `node/admin`. Then run `cargo xtask generate`.

pub mod access;
pub mod apply;
pub mod audit;
pub mod backup;
pub mod browse;
pub mod cache;
pub mod cluster;
pub mod cooldown;
pub mod images;
pub mod policy;
pub mod replication;
pub mod repository;
pub mod scan;
pub mod secondary;
pub mod sso;
pub mod storage;
pub mod trust_root;
