//! Builds a new metadata store file from a peer's snapshot or a backup.
//!
//! Each row is validated before it is written. The file is complete and durable once [`Import::finish`]
//! returns. Memory use is independent of the store's size.

use std::io::{self, Write};
use std::path::Path;

use redb::Database;

use crate::incoming::{ImportError, IncomingRows};
use crate::key::Table;
use crate::{StateError, View, export, file};

/// The approximate size in bytes of each durable transaction. Batching bounds redb's memory use, and avoids
/// one long final fsync that would stall the log.
const BATCH: usize = 8 << 20;

/// A metadata store file under construction.
pub struct Import {
    incoming: IncomingRows,
    file: NewRows,
}

/// The destination database and the rows buffered for it.
struct NewRows {
    database: Database,
    rows: Vec<(Table, Vec<u8>, Vec<u8>)>,
    bytes: usize,
}

impl Import {
    /// Starts an import into a new file at `path`.
    pub fn create(path: &Path) -> Result<Import, StateError> {
        let file = NewRows { database: file::create(path)?, rows: Vec::new(), bytes: 0 };
        Ok(Import { incoming: IncomingRows::default(), file })
    }

    /// Copies the rows of `view` into a new file at `path`.
    pub fn copy(view: &View, path: &Path) -> Result<(), ImportError> {
        let mut import = Import::create(path)?;
        export::write(view, &mut ImportWriter(&mut import), &mut |_| Ok(()))?;
        import.finish()
    }

    /// Consumes the next chunk of the stream, which need not be aligned to row boundaries.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), ImportError> {
        self.incoming.push(bytes, |table, key, value| self.file.add(table, key, value))
    }

    /// Completes the import after the last bytes have been pushed.
    pub fn finish(mut self) -> Result<(), ImportError> {
        self.incoming.finish()?;
        Ok(self.file.write()?)
    }
}

impl NewRows {
    fn add(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        self.bytes += key.len() + value.len();
        self.rows.push((table, key.to_vec(), value.to_vec()));
        if self.bytes >= BATCH { self.write() } else { Ok(()) }
    }

    /// Durably writes the buffered rows.
    fn write(&mut self) -> Result<(), StateError> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(redb::Durability::Immediate)?;
        transaction.set_quick_repair(true);
        for rows in self.rows.chunk_by(|(one, ..), (other, ..)| one == other) {
            let Some((table, ..)) = rows.first() else { continue };
            let mut open = transaction.open_table(table.definition())?;
            for (_, key, value) in rows {
                open.insert(key.as_slice(), value.as_slice())?;
            }
        }
        transaction.commit()?;
        self.rows.clear();
        self.bytes = 0;
        Ok(())
    }
}

/// Adapts an [`Import`] to [`Write`].
struct ImportWriter<'i>(&'i mut Import);

impl Write for ImportWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.push(bytes).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
