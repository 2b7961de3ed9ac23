//! Cluster membership of this node: its identity, bootstrap and joining, and connections to peers.

pub mod bootstrap;
pub mod directory;
pub mod former_members;
pub mod identity;
pub mod origin;
pub mod peers;
pub mod previous;
pub mod replacement;
pub mod sealed;
