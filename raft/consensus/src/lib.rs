//! Raft consensus for Trow's metadata: openraft with its log store, state machine, snapshots and network.
//!
//! [`Metadata`] is the only handle that other crates use. No openraft type is visible outside this crate.
//!
//! - **Invariant:** an acknowledged entry is durable in the log.
//! - **Invariant:** the metadata on disk is never ahead of the durable log.
//!
//! `docs/development/protocol.md` explains rules such as C1 and H3.

mod background;
mod blocking;
pub mod changes;
pub mod collected;
mod export;
mod fork;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod log_store;
mod log_tail;
pub mod metadata;
mod meter;
mod network;
mod prefetch;
pub mod probe;
pub mod proto;
mod reconcile;
mod recovery;
mod saved;
mod snapshot;
mod state_files;
mod state_machine;
mod task;
#[cfg(test)]
mod tests;
mod types;
mod validation;
mod version_check;
mod wire;

pub use background::CHECKING_THREAD;
pub use blocking::{blocking, join_blocking};
pub use changes::{ChangeSet, Changes, PushCounters, Touched};
pub use metadata::{
    Connect, ConnectError, InitializeError, Job, JoinError, Leadership, Metadata, Metrics, OpenError, PeerId,
    ProposeError, Settings, SinceContact, Unconfirmed,
};

/// openraft with Trow's types and state machine.
type Raft = openraft::Raft<types::TypeConfig, state_machine::Machine>;
