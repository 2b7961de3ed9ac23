//! The metadata as a backup has it: all rows of the state but those about nodes, in the format in which nodes send them.
//!
//! So whatever is added to the state is in backups without further work. Sealed secrets never are.

pub use crate::state::backup::{Item, Reader, Unreadable, write};

/// The repository to which the blobs of a backup are pushed, before its metadata replaces the cluster's.
pub const STAGING: &str = "trow-restore";
