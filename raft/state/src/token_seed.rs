//! The stored [`TokenSeed`].
//!
//! The entry that bootstraps a cluster, raises its feature level or revokes all sessions carries a new seed, so no node
//! ever waits for one. It is stored among the sealed secrets, which backups omit.

use bytes::Bytes;
use trow_raft_types::{Command, Envelope, TokenSeed};

use crate::key::Table;
use crate::row::SealedRow;
use crate::rows::Rows;
use crate::writer::Writer;
use crate::{StateError, View};

/// The name among the sealed secrets.
const NAME: &str = "token-seed";

/// The seed of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredSeed {
    /// The log index of the last change.
    pub revision: u64,
    /// The seed.
    pub seed: TokenSeed,
    /// The Unix milliseconds at which an upgrade added the seed, while tokens that were signed without one may be valid.
    pub added_at: Option<u64>,
}

impl StoredSeed {
    /// Returns the seed, or `None` if the feature level has none.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn read(view: &View) -> Result<Option<StoredSeed>, StateError> {
        StoredSeed::of(view.rows())
    }

    /// Returns the command after which no token that was signed without a seed is valid.
    pub fn retire_old_key(&self) -> Command {
        Command::PutSealed { name: NAME.to_owned(), base: self.revision, ciphertext: encode(self.seed, None) }
    }

    fn of(rows: &impl Rows) -> Result<Option<StoredSeed>, StateError> {
        let Some(row) = rows.row::<SealedRow>(Table::Sealed, NAME.as_bytes())? else { return Ok(None) };
        let (seed, rest) = row.ciphertext.split_first_chunk().ok_or(StateError::Row { table: NAME })?;
        let added_at = rest.first_chunk().copied().map(u64::from_be_bytes);
        Ok(Some(StoredSeed { revision: row.index, seed: TokenSeed(*seed), added_at }))
    }
}

/// Stores the seed of an entry that took effect in a cluster at the level `active`.
pub(crate) fn apply(
    writer: &mut Writer<'_>,
    (index, active): (u64, u32),
    envelope: &Envelope,
) -> Result<(), StateError> {
    if !envelope.command.replaces_token_seed(active) {
        return Ok(());
    }
    // A revocation that was proposed just before the level was raised has no seed, but must still retire the old key.
    let seed = envelope.request.token_seed.or(StoredSeed::of(writer)?.map(|stored| stored.seed));
    let added_at = matches!(envelope.command, Command::SetLevel { .. }).then_some(envelope.now);
    seed.map_or(Ok(()), |seed| store(writer, index, Some(encode(seed, added_at))))
}

/// Replaces or removes the seed of a cluster that a recovery or a restore creates.
pub(crate) fn replace(
    writer: &mut Writer<'_>,
    index: u64,
    seed: Option<TokenSeed>,
) -> Result<(), StateError> {
    store(writer, index, seed.map(|seed| encode(seed, None)))
}

fn store(writer: &mut Writer<'_>, index: u64, value: Option<Bytes>) -> Result<(), StateError> {
    match value {
        Some(ciphertext) => writer.put_row(Table::Sealed, NAME.as_bytes(), &SealedRow { index, ciphertext }),
        None => writer.remove(Table::Sealed, NAME.as_bytes()).map(drop),
    }
}

fn encode(seed: TokenSeed, added_at: Option<u64>) -> Bytes {
    seed.0.into_iter().chain(added_at.into_iter().flat_map(u64::to_be_bytes)).collect()
}
