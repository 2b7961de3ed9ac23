//! What the nodes of a Trow cluster agree on.
//!
//! [`Metadata`] is the one handle that other crates use. Behind it are the complete list of ways in which
//! metadata can change ([`Command`]), the state that they are applied to, the planner for placement, and Raft
//! with its log and network. The value types are shared by all crates.
//!
//! - **Invariant:** the state changes only by applying a committed command.
//! - **Invariant:** apply is deterministic. It reads no clock, no random numbers and no bytes that a client
//!   sent.
//!
//! Rules like C1 or H3 are explained in `docs/development/protocol.md`.

pub mod changes;
pub mod collected;
mod consensus;
pub mod controller;
#[cfg(any(test, feature = "fuzzing"))]
pub use consensus::fuzzing;
pub mod metadata;
pub mod probe;
pub mod proto;

pub use changes::{Changes, News, Touched};
pub use metadata::{
    Connect, ConnectError, InitializeError, JoinError, Leadership, Metadata, Metrics, OpenError, PeerId,
    ProposeError, Settings, Silence, Unconfirmed,
};
