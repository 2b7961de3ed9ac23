//! Snapshot transfer, for nodes that need entries which have been compacted.
//!
//! Usually the leader sends a snapshot: [`receive`] writes its rows to a new state file, and [`install`]
//! replaces the old file with it. A node that cannot start without a snapshot requests one ([`recover`])
//! from its peers, which [`send`] it.

mod arbiter;
mod install;
mod parts;
mod receive;
pub(super) mod recover;
mod reject;
pub(super) mod send;
mod writer;

pub(super) use install::Installer;
pub(super) use receive::SnapshotReceiver;
