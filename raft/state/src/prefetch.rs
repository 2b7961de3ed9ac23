//! Prefetches the rows that a command will need before it is applied.

use trow_raft_types::Command;

use crate::key::{self, Table};
use crate::rows::Rows as _;
use crate::{StateError, View};

/// Reads the rows that applying `command` will read, to bring their pages into memory.
///
/// Only a new manifest benefits, because its rows fall at a position of their own in large tables. Other
/// commands repeatedly read the same few rows.
pub fn prefetch(view: &View, command: &Command) -> Result<(), StateError> {
    if let Command::PutManifest { repo, manifest, tags, .. } = command {
        let rows = view.rows();
        rows.has_prefix(Table::BodyIn, &key::digest(&manifest.digest))?;
        for tag in tags {
            rows.has(Table::Tag, &key::tag(repo, tag))?;
        }
    }
    Ok(())
}
