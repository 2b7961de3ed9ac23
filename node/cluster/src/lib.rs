//! Cluster membership of this node: its identity, bootstrap and joining, and connections to peers.

pub mod bootstrap;
pub mod call;
pub mod client;
pub mod directory;
pub mod drain;
pub mod former_members;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod identity;
pub mod origin;
pub mod peers;
pub mod previous;
pub mod problems;
pub mod replacement;
pub mod sealed;
pub mod trace_context;
