//! Reading ahead of apply the rows that a command will need.

use trow_raft_types::Command;

use super::key::{self, Table};
use super::rows::Rows as _;
use super::{StateError, View};

/// Reads the rows that applying `command` will read, so that their pages are in memory by then.
///
/// Only a new manifest is worth it: it has a place of its own among all others. Other commands read the same
/// few rows again and again.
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
