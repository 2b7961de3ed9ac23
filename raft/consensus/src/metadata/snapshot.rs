//! Snapshot transfer, for nodes that need entries which have been compacted.
//!
//! Usually the leader sends a snapshot: [`receive`] writes its rows to a new state file, and [`install`]
//! replaces the old file with it. A node that cannot start without a snapshot requests one ([`recover`])
//! from its peers, which [`send`] it.

mod install;
mod new_file;
mod parts;
mod receive;
pub(super) mod recover;
mod refuse;
pub(super) mod send;
mod turn;

pub(super) use install::Installer;
pub(super) use receive::SnapshotReceiver;
