//! Serializes a view to the snapshot format, which [`super::import`] reads.
//!
//! Each row consists of its table number, the key and value lengths (four bytes each, big-endian), the key
//! and the value. Rows are sorted by table, then by key. Memory use is independent of the store's size.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use trow_raft_types::{Algorithm, Digest, Hasher};

use crate::key::Table;
use crate::rows::Rows as _;
use crate::{StateError, View};

/// The format version. Any change to the format requires a new version.
pub const FORMAT: u32 = 1;
/// The length in bytes of the header that precedes each row's key.
pub(super) const HEADER_LEN: usize = 9;
/// The approximate number of bytes between calls to `go_on`.
const PROGRESS_INTERVAL: u64 = 1 << 20;

/// The digest and size of a file written by [`State::export`](crate::State::export).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exported {
    /// SHA-256 of the file.
    pub digest: Digest,
    /// The file's length in bytes.
    pub len: u64,
}

/// See [`super::State::export`].
pub(super) fn to_file(
    view: &View,
    to: &Path,
    go_on: &mut dyn FnMut(u64) -> io::Result<()>,
) -> Result<Exported, StateError> {
    let file = BufWriter::with_capacity(256 << 10, File::create_new(to)?);
    let mut hashed = Hashed { to: file, hasher: Hasher::new(Algorithm::Sha256), len: 0 };
    write(view, &mut hashed, go_on)?;
    hashed.flush()?;
    Ok(Exported { digest: hashed.hasher.finish(), len: hashed.len })
}

/// Writes all rows of `view`; see [`super::State::export`] for `go_on`.
pub(super) fn write(
    view: &View,
    to: &mut impl Write,
    go_on: &mut dyn FnMut(u64) -> io::Result<()>,
) -> Result<(), StateError> {
    let (mut written, mut asked) = (0, 0);
    go_on(written)?;
    for table in Table::ALL {
        view.rows().scan(*table, &[], None, &mut |key, value| {
            let too_long = |_| StateError::Row { table: table.name() };
            to.write_all(&[*table as u8])?;
            for part in [key, value] {
                to.write_all(&u32::try_from(part.len()).map_err(too_long)?.to_be_bytes())?;
            }
            to.write_all(key)?;
            to.write_all(value)?;
            written += (HEADER_LEN + key.len() + value.len()) as u64;
            if written - asked >= PROGRESS_INTERVAL {
                asked = written;
                go_on(written)?;
            }
            Ok(true)
        })?;
    }
    Ok(())
}

/// A writer that counts and hashes its output.
struct Hashed<W> {
    to: W,
    hasher: Hasher,
    len: u64,
}

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.to.write(bytes)?;
        self.hasher.update(&bytes[..written]);
        self.len += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
