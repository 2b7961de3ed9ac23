//! Consensus: openraft with its log, its state machine, snapshots and network.
//!
//! What was acknowledged is durable in the log, and the state on disk is never ahead of the log. Nothing
//! outside this module and `metadata` names an openraft type.

pub(crate) mod align;
pub(crate) mod background;
pub(crate) mod export;
pub(crate) mod fork;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub(crate) mod incoming;
pub(crate) mod log_store;
pub(crate) mod log_tail;
pub(crate) mod machine;
pub(crate) mod meter;
pub(crate) mod network;
pub(crate) mod prefetch;
pub(crate) mod saved;
pub(crate) mod snapshot;
pub(crate) mod state_files;
pub(crate) mod successor;
mod task;
pub(crate) mod too_old;
pub(crate) mod types;
pub(crate) mod wire;

#[cfg(test)]
mod tests;

/// openraft over our types and state machine.
pub(crate) type Raft = openraft::Raft<types::TypeConfig, machine::Machine>;
