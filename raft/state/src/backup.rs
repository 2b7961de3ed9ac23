//! The metadata format of backups: all rows except those that describe nodes, in the snapshot format.
//!
//! New kinds of rows are therefore backed up automatically. Encrypted secrets are never included.

use std::io::Write;

use trow_raft_types::{ClusterId, Digest, PushOrder, RepoName, Tag};

use super::incoming::{ImportError, IncomingRows};
use super::key::{self, Table, meta};
use super::row::{BlobRow, ManifestRow, Row as _, TagRow};
use super::{StateError, View, export, successor};

/// The staging repository that receives a backup's blobs before its metadata replaces the cluster's.
pub const STAGING_REPO: &str = "trow-restore";

/// Writes what a backup has of `view`. Blocks.
///
/// # Errors
/// The state cannot be read, or `to` fails.
pub fn write(view: &View, to: &mut impl Write) -> Result<(), StateError> {
    export::write(&successor::for_backup(view)?, to, &mut |_| Ok(()))
}

/// A part of a backup that matters outside the state. They come in this order.
#[derive(Debug)]
#[allow(missing_docs, reason = "the fields are the nouns of the variant's sentence")]
pub enum Item<'r> {
    /// The last log entry that the backup has.
    Index(u64),
    /// When the last successful backup before this one ended, in milliseconds since 1970.
    PreviousBackup(u64),
    /// The cluster that it is of.
    Cluster(ClusterId),
    /// That cluster's feature level.
    Level(u32),
    /// A blob; a lost one has no bytes.
    Blob { digest: Digest, size: u64, is_lost: bool },
    /// A blob that a repository has.
    Link { repo: RepoName, blob: Digest },
    /// A blob that an undeleted manifest uses.
    Use { blob: Digest },
    /// A manifest of a repository.
    Manifest { repo: RepoName, digest: Digest, row: Box<ManifestRow> },
    /// The bytes of a manifest.
    Body { digest: Digest, bytes: &'r [u8] },
    /// A tag.
    Tag { repo: RepoName, tag: Tag, digest: Digest, order: PushOrder },
    /// A manifest that can be undeleted.
    Deleted { repo: RepoName, digest: Digest },
    /// A document that people wrote, such as `policy`.
    Document { name: &'static str, text: &'r [u8] },
}

/// The rows of a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    /// They are damaged or incomplete.
    #[error("{0}")]
    Damaged(String),
    /// A later version wrote them.
    #[error("it requires feature level {0}, which this version does not support; upgrade Trow")]
    Newer(u32),
}

impl From<ImportError> for Unreadable {
    fn from(error: ImportError) -> Self {
        match error {
            ImportError::State(StateError::Level { level }) => Unreadable::Newer(level),
            other => Unreadable::Damaged(other.to_string()),
        }
    }
}

/// Reads and checks the rows of a backup.
#[derive(Default)]
pub struct Reader(IncomingRows);

impl Reader {
    /// Shows `see` the items that end in `bytes`. They are known to be right only after [`Reader::finish`].
    ///
    /// # Errors
    /// See [`Unreadable`].
    pub fn push(&mut self, bytes: &[u8], mut see: impl FnMut(Item<'_>)) -> Result<(), Unreadable> {
        let take = |table, key: &[u8], value: &[u8]| {
            item(table, key, value).map(&mut see);
            Ok(())
        };
        Ok(self.0.push(bytes, take)?)
    }

    /// To be called after the last bytes.
    ///
    /// # Errors
    /// See [`Unreadable`].
    pub fn finish(self) -> Result<(), Unreadable> {
        Ok(self.0.finish()?)
    }
}

/// The item of a row that was checked, if it is one.
fn item<'r>(table: Table, key: &[u8], value: &'r [u8]) -> Option<Item<'r>> {
    let number = || key::split_number(value).map(|(number, _)| number);
    Some(match table {
        Table::Consensus if key == meta::APPLIED => Item::Index(number()?),
        Table::Meta if key == meta::BACKED_UP_AT => Item::PreviousBackup(number()?),
        Table::Meta if key == meta::CLUSTER => Item::Cluster(ClusterId(number()?)),
        Table::Meta if key == meta::LEVEL => Item::Level(number()? as u32),
        Table::Blob => {
            let row = BlobRow::decode(value)?;
            Item::Blob { digest: key::only_digest(key)?, size: row.size, is_lost: row.lost }
        }
        Table::Link => key::split_repo_digest(key).map(|(repo, blob)| Item::Link { repo, blob })?,
        Table::Deleted => key::split_repo_digest(key).map(|(repo, digest)| Item::Deleted { repo, digest })?,
        Table::Use => Item::Use { blob: key::split_digest(key::split_repo(key)?.1)?.0 },
        Table::Manifest => {
            let ((repo, digest), row) = (key::split_repo_digest(key)?, ManifestRow::decode(value)?);
            Item::Manifest { repo, digest, row: Box::new(row) }
        }
        Table::Body => Item::Body { digest: key::only_digest(key)?, bytes: value },
        Table::Tag => {
            let (repo, tag) = key::split_repo(key)?;
            let tag = std::str::from_utf8(tag).ok()?.parse().ok()?;
            let row = TagRow::decode(value)?;
            Item::Tag { repo, tag, digest: row.digest, order: row.push_order() }
        }
        Table::Policy | Table::Retention | Table::Access => {
            Item::Document { name: table.name(), text: value }
        }
        _ => return None,
    })
}
