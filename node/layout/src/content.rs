//! An open file of a layout, which may be part of an archive or exist only in memory.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::LayoutError;

/// The unread part of a file. Clones read independently.
#[derive(Clone, Debug)]
pub struct Content {
    /// The path for error messages.
    pub path: PathBuf,
    data: Data,
}

#[derive(Clone, Debug)]
enum Data {
    File(Arc<File>, Range<u64>),
    Memory(Bytes),
}

impl Content {
    /// Opens a regular file. A pipe or device is rejected, as it might never end.
    pub fn open(path: &Path) -> Result<Content, LayoutError> {
        let found = path.metadata().map_err(LayoutError::missing_or_io(path))?;
        if !found.is_file() {
            return Err(LayoutError::invalid(path, "it must be a regular file"));
        }
        let file = File::open(path).map_err(LayoutError::io(path))?;
        Ok(Content::part_of(Arc::new(file), 0..found.len(), path.to_owned()))
    }

    /// Returns a range of an open file. `path` names it in errors.
    pub fn part_of(file: Arc<File>, range: Range<u64>, path: PathBuf) -> Content {
        Content { path, data: Data::File(file, range) }
    }

    pub(super) fn in_memory(bytes: Bytes, path: PathBuf) -> Content {
        Content { path, data: Data::Memory(bytes) }
    }

    /// Returns the number of unread bytes.
    pub fn size(&self) -> u64 {
        match &self.data {
            Data::File(_, range) => range.end - range.start,
            Data::Memory(bytes) => bytes.len() as u64,
        }
    }

    /// Reads the whole file, unless it is larger than `limit` bytes.
    pub fn read_all(mut self, limit: usize) -> Result<Bytes, LayoutError> {
        if self.size() > limit as u64 {
            let why = format!("it has {} bytes, which exceeds the limit of {limit}", self.size());
            return Err(LayoutError::invalid(&self.path, why));
        }
        let mut bytes = Vec::with_capacity(self.size() as usize);
        self.read_to_end(&mut bytes).map_err(LayoutError::io(&self.path))?;
        Ok(bytes.into())
    }
}

impl Read for Content {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = self.size().min(buffer.len() as u64) as usize;
        let buffer = &mut buffer[..wanted];
        match &mut self.data {
            Data::Memory(bytes) => buffer.copy_from_slice(&bytes.split_to(wanted)),
            Data::File(file, range) => {
                file.read_exact_at(buffer, range.start).map_err(|error| match error.kind() {
                    ErrorKind::UnexpectedEof => {
                        io::Error::other("the file was truncated while it was being read")
                    }
                    _ => error,
                })?;
                range.start += wanted as u64;
            }
        }
        Ok(wanted)
    }
}
