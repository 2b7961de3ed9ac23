//! Compatibility with released versions and their data.

mod access;
mod archive;
mod backup;
mod foreign_layers;
mod imported;
mod leader_changes;
mod opened;
mod push_rule;
mod record;
mod replication;
pub mod review;
mod scan;
mod signed;
mod sso;
mod token_key;
mod trust;
mod upgraded;
mod write;
mod writer;
