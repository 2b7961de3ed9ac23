//! How a node gets the state of another member when the log does not reach back to what it has.
//!
//! Usually the leader notices and sends its state: [`receive`] makes a new state file of the rows, and
//! [`install`] puts it in the place of the old one. A node that cannot even start without it asks the other
//! members ([`recover`]), which [`send`] it.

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
