//! Raft consensus for Trow's metadata: openraft with its log store, state machine, snapshots and network.
//!
//! [`Metadata`] is the only handle that other crates use. No openraft type is visible outside this crate.
//!
//! - **Invariant:** an acknowledged entry is durable in the log.
//! - **Invariant:** the metadata on disk is never ahead of the durable log.
//!
//! `docs/development/protocol.md` explains rules such as C1 and H3.

mod align;
mod background;
pub mod changes;
pub mod collected;
mod export;
mod fork;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod incoming;
mod log_store;
mod log_tail;
mod machine;
pub mod metadata;
mod meter;
mod network;
mod prefetch;
pub mod probe;
pub mod proto;
mod saved;
mod snapshot;
mod state_files;
mod successor;
mod task;
#[cfg(test)]
mod tests;
mod too_old;
mod types;
mod wire;

pub use changes::{Changes, News, Touched};
pub use metadata::{
    Connect, ConnectError, InitializeError, JoinError, Leadership, Metadata, Metrics, OpenError, PeerId,
    ProposeError, Settings, Silence, Unconfirmed,
};

/// openraft with Trow's types and state machine.
type Raft = openraft::Raft<types::TypeConfig, machine::Machine>;
