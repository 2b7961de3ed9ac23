//! Writes a blob whose digest is known only at the end. A layout can write one such blob at a time.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;

use trow_raft_types::{Algorithm, Hasher};

use super::{Blob, Layout, LayoutError, UNFINISHED};

/// A writer for a blob with an unknown digest.
pub struct NewBlob {
    layout: Layout,
    path: PathBuf,
    file: File,
    hasher: Hasher,
    size: u64,
}

impl NewBlob {
    pub(super) fn create(layout: Layout) -> Result<Self, LayoutError> {
        let path = layout.dir().join(UNFINISHED).join("new");
        // Remove rather than truncate, because the path could be a link.
        let _ = fs::remove_file(&path);
        let file = File::create_new(&path).map_err(LayoutError::io(&path))?;
        Ok(NewBlob { layout, path, file, hasher: Hasher::new(Algorithm::Sha256), size: 0 })
    }

    /// Appends data.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), LayoutError> {
        self.file.write_all(bytes).map_err(LayoutError::io(&self.path))?;
        self.hasher.update(bytes);
        self.size += bytes.len() as u64;
        Ok(())
    }

    /// Adds the completed blob to the layout.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn finish(self) -> Result<Blob, LayoutError> {
        let blob = Blob { digest: self.hasher.finish(), size: self.size };
        super::partial_blob::persist(&self.file, &self.path, &self.layout.path(&blob.digest))?;
        Ok(blob)
    }
}
