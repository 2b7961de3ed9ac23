//! Makes a new state file from the rows that another node sent, or that a backup has.
//!
//! Each row is checked before it is written. The file is complete and durable when [`Import::finish`] has returned.
//! Memory does not grow with the state.

use std::io::{self, Write};
use std::path::Path;

use redb::Database;

use super::incoming::{ImportError, IncomingRows};
use super::key::Table;
use super::{StateError, View, export, file};

/// Rows are written in durable transactions of about this many bytes. So redb need not hold them all, and the
/// log does not have to wait for one long fsync at the end.
const BATCH: usize = 8 << 20;

/// A state file under construction.
pub struct Import {
    incoming: IncomingRows,
    file: NewRows,
}

/// A file, and the rows that are not written to it yet.
struct NewRows {
    database: Database,
    rows: Vec<(Table, Vec<u8>, Vec<u8>)>,
    bytes: usize,
}

impl Import {
    /// Begins a new file at `path`.
    pub fn create(path: &Path) -> Result<Import, StateError> {
        let file = NewRows { database: file::create(path)?, rows: Vec::new(), bytes: 0 };
        Ok(Import { incoming: IncomingRows::default(), file })
    }

    /// A new state file at `path` with the rows of `view`.
    pub fn copy(view: &View, path: &Path) -> Result<(), ImportError> {
        let mut import = Import::create(path)?;
        export::write(view, &mut Taking(&mut import), &mut |_| Ok(()))?;
        import.finish()
    }

    /// Adds the next bytes. They may begin and end in the middle of a row.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), ImportError> {
        self.incoming.push(bytes, |table, key, value| self.file.add(table, key, value))
    }

    /// To be called after the last bytes.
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

    /// Writes the rows that are in memory, durably.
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

/// Lets an import be written to.
struct Taking<'i>(&'i mut Import);

impl Write for Taking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.push(bytes).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
