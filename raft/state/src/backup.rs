//! The metadata format of backups: all rows except those that describe nodes, in the snapshot format.
//!
//! New kinds of rows are therefore backed up automatically. Encrypted secrets are never included.

use std::io::Write;

use trow_raft_types::{ClusterId, Digest, PushOrder, RepoName, Robot, Tag};

use crate::incoming::{ImportError, IncomingRows};
use crate::key::{self, Table, meta};
use crate::row::{BlobRow, ManifestRow, RecordRow, RobotRow, Row as _, TagRow};
use crate::{StateError, View, export, successor};

/// Writes the rows of `view` that belong in a backup. Blocks.
///
/// # Errors
/// Fails if the store cannot be read or `to` cannot be written.
pub fn write(view: &View, to: &mut impl Write) -> Result<(), StateError> {
    export::write(&successor::for_backup(view)?, to, &mut |_| Ok(()))
}

/// An element of a backup's metadata that is exposed to callers. Items up to `Deleted` are read in the order of the variants.
#[derive(Debug)]
#[allow(missing_docs, reason = "the fields are the nouns of the variant's sentence")]
pub enum Item<'r> {
    /// The index of the last log entry included in the backup.
    Index(u64),
    /// The completion time of the previous successful backup, in Unix milliseconds.
    PreviousBackup(u64),
    /// The cluster that was backed up.
    Cluster(ClusterId),
    /// That cluster's feature level.
    Level(u32),
    /// A blob. The backup has no content for a lost blob.
    Blob { digest: Digest, size: u64, is_lost: bool },
    /// A link from a repository to a blob.
    Link { repo: RepoName, blob: Digest },
    /// A blob referenced by a manifest that is not deleted.
    Use { blob: Digest },
    /// A manifest in a repository.
    Manifest { repo: RepoName, digest: Digest, row: Box<ManifestRow> },
    /// The bytes of a manifest.
    Body { digest: Digest, bytes: &'r [u8] },
    /// A tag.
    Tag { repo: RepoName, tag: Tag, digest: Digest, order: PushOrder },
    /// A deleted manifest that can be restored.
    Deleted { repo: RepoName, digest: Digest },
    /// A user-written configuration document, such as `policy`. Its current revision is read last.
    Document { name: &'static str, text: &'r [u8] },
    /// A robot account.
    Robot { name: String, robot: Box<Robot> },
    /// A generic record.
    Record { kind: String, key: String, value: Vec<u8> },
}

/// An error reading a backup's metadata.
#[derive(Debug, thiserror::Error)]
pub enum BackupReadError {
    /// The metadata is corrupt or incomplete.
    #[error("{0}")]
    Corrupt(String),
    /// The metadata was written by a newer version, at this feature level.
    #[error("it requires feature level {0}, which this version does not support; upgrade Trow")]
    UnsupportedLevel(u32),
}

impl From<ImportError> for BackupReadError {
    fn from(error: ImportError) -> Self {
        match error {
            ImportError::State(StateError::Level { level }) => BackupReadError::UnsupportedLevel(level),
            other => BackupReadError::Corrupt(other.to_string()),
        }
    }
}

/// A streaming reader that validates a backup's metadata.
#[derive(Default)]
pub struct Reader(IncomingRows);

impl Reader {
    /// Calls `see` for each item that `bytes` completes. Items are verified only once [`Reader::finish`] succeeds.
    ///
    /// # Errors
    /// See [`BackupReadError`].
    pub fn push(&mut self, bytes: &[u8], mut see: impl FnMut(Item<'_>)) -> Result<(), BackupReadError> {
        let take = |table, key: &[u8], value: &[u8]| {
            item(table, key, value).map(&mut see);
            Ok(())
        };
        Ok(self.0.push(bytes, take)?)
    }

    /// Completes validation after the last bytes have been pushed.
    ///
    /// # Errors
    /// See [`BackupReadError`].
    pub fn finish(self) -> Result<(), BackupReadError> {
        Ok(self.0.finish()?)
    }
}

/// Converts a validated row to an item, if it corresponds to one.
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
        Table::Policy | Table::Retention | Table::Access | Table::Replication => {
            Item::Document { name: table.name(), text: value }
        }
        Table::Robot => {
            let name = std::str::from_utf8(key).ok()?.to_owned();
            Item::Robot { name, robot: Box::new(RobotRow::decode(value)?.robot) }
        }
        Table::Record => {
            let (kind, key) = std::str::from_utf8(key).ok()?.split_once('\0')?;
            Item::Record {
                kind: kind.to_owned(),
                key: key.to_owned(),
                value: RecordRow::decode(value)?.value,
            }
        }
        _ => return None,
    })
}
