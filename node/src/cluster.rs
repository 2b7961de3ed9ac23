//! This node as part of a cluster: its identity, how it becomes a member, and how it reaches the other nodes.

pub mod bootstrap;
pub mod directory;
pub mod former_members;
pub mod identity;
pub mod origin;
pub mod peers;
pub mod previous;
pub mod replacement;
pub mod sealed;
