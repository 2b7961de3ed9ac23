//! A blob on its way into a layout whose digest is known only at its end. A layout has one of them at a time.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;

use trow_raft_types::{Algorithm, Hasher};

use super::{Blob, Layout, LayoutError, UNFINISHED};

/// The bytes so far.
pub struct NewBlob {
    layout: Layout,
    path: PathBuf,
    file: File,
    hasher: Hasher,
    size: u64,
}

impl NewBlob {
    pub(super) fn create(layout: Layout) -> Result<Self, LayoutError> {
        let path = layout.dir.join(UNFINISHED).join("new");
        // Removed and not truncated, since it could be a link.
        let _ = fs::remove_file(&path);
        let file = File::create_new(&path).map_err(LayoutError::disk(&path))?;
        Ok(NewBlob { layout, path, file, hasher: Hasher::new(Algorithm::Sha256), size: 0 })
    }

    /// Adds the next bytes.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), LayoutError> {
        self.file.write_all(bytes).map_err(LayoutError::disk(&self.path))?;
        self.hasher.update(bytes);
        self.size += bytes.len() as u64;
        Ok(())
    }

    /// Makes it a blob of the layout.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn finish(self) -> Result<Blob, LayoutError> {
        let blob = Blob { digest: self.hasher.finish(), size: self.size };
        super::partial_blob::put_in_place(&self.file, &self.path, &self.layout.path(&blob.digest))?;
        Ok(blob)
    }
}
