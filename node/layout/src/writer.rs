//! Creates a layout, adds to one, or resumes an interrupted write. A finished blob is never removed.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use serde_json::json;
use trow_raft_disk::atomic_file;

use super::{
    Blob, BlobList, Entry, EntryName, INDEX, Layout, LayoutError, MARKER, NewBlob, OMITTED, PartialBlob,
    UNFINISHED, VERSION, index,
};

/// The exclusive writer of a layout. The layout is marked as unfinished until [`Self::finish`].
#[derive(Debug)]
pub struct LayoutWriter {
    layout: Layout,
    locked_dir: File,
    earlier_entries: Vec<(EntryName, Entry)>,
    earlier_omitted: BlobList,
}

impl LayoutWriter {
    /// Opens `dir` for writing, creating it if necessary.
    ///
    /// # Errors
    /// Fails if the directory has other content, has another writer, or is not writable.
    pub fn open(dir: &Path) -> Result<Self, LayoutError> {
        LayoutWriter::begin_in(dir, true)
    }

    /// Like [`Self::open`], but ignores the existing index, which may therefore be corrupt.
    ///
    /// # Errors
    /// See [`Self::open`].
    pub fn replacing_index(dir: &Path) -> Result<Self, LayoutError> {
        LayoutWriter::begin_in(dir, false)
    }

    fn begin_in(dir: &Path, keeps_index: bool) -> Result<Self, LayoutError> {
        let disk = LayoutError::io(dir);
        fs::create_dir_all(dir).map_err(&disk)?;
        let locked_dir = File::open(dir).map_err(&disk)?;
        // Other errors mean that the file system does not support locks, in which case writing proceeds anyway.
        if let Err(TryLockError::WouldBlock) = locked_dir.try_lock() {
            return Err(LayoutError::InUse(dir.to_owned()));
        }
        let layout = Layout::at(dir);
        if dir.join(MARKER).exists() {
            layout.check_version()?;
        } else if !dir.join(UNFINISHED).exists() && !is_empty(dir).map_err(&disk)? {
            return Err(LayoutError::NotEmpty(dir.to_owned()));
        }
        let earlier_entries =
            if keeps_index && dir.join(INDEX).exists() { layout.entries()? } else { Vec::new() };
        let earlier_left_out = layout.omitted()?;
        fs::create_dir_all(dir.join(UNFINISHED)).map_err(&disk)?;
        fs::create_dir_all(dir.join("blobs")).map_err(&disk)?;
        // Do not rewrite the marker, so that a layout on a full disk can be opened to free space.
        if !dir.join(MARKER).exists() {
            let marker = json!({ "imageLayoutVersion": VERSION }).to_string();
            atomic_file::write(dir, MARKER, marker.as_bytes()).map_err(&disk)?;
        }
        Ok(LayoutWriter { layout, locked_dir, earlier_entries, earlier_omitted: earlier_left_out })
    }

    /// Returns whether a file exists for `blob`, without verifying it.
    pub fn has_file(&self, blob: Blob) -> bool {
        self.layout.path(&blob.digest).exists()
    }

    /// Starts or resumes writing a blob. Returns `None` if the layout already has an intact copy.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn begin(&self, blob: Blob) -> Result<Option<PartialBlob>, LayoutError> {
        match self.layout.verify(blob, |_| ()) {
            Ok(()) => Ok(None),
            Err(LayoutError::Missing(target) | LayoutError::Corrupt(target, _)) => {
                let path = self.layout.dir().join(UNFINISHED).join(blob.digest.hex());
                PartialBlob::open(blob, path, target).map(Some)
            }
            Err(error) => Err(error),
        }
    }

    /// Starts writing a blob whose digest is not known yet.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn begin_new(&self) -> Result<NewBlob, LayoutError> {
        NewBlob::create(self.layout.clone())
    }

    /// Adds a blob from memory, unless the layout already has an intact copy.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn add(&self, blob: Blob, bytes: &[u8]) -> Result<(), LayoutError> {
        // Partial data from an earlier writer is not worth resuming.
        let _ = fs::remove_file(self.layout.dir().join(UNFINISHED).join(blob.digest.hex()));
        let Some(mut partial) = self.begin(blob)? else { return Ok(()) };
        partial.append(bytes)?;
        partial.finish()
    }

    /// Deletes partially written blobs to free their space.
    ///
    /// # Errors
    /// Fails if they cannot be listed.
    pub fn discard_partial_blobs(&self) -> Result<(), LayoutError> {
        let dir = self.layout.dir().join(UNFINISHED);
        for file in fs::read_dir(&dir).map_err(LayoutError::io(&dir))?.flatten() {
            // A blob that has just been completed no longer exists here.
            let _ = fs::remove_file(file.path());
        }
        Ok(())
    }

    /// Returns the number of bytes by which `files` exceed the free disk space, or 0 if that is unknown.
    pub fn missing_space(&self, files: &[Blob]) -> u64 {
        // btrfs and XFS free the space of deleted files in the background.
        let _ = rustix::fs::syncfs(&self.locked_dir);
        let Ok(disk) = rustix::fs::fstatvfs(&self.locked_dir) else { return 0 };
        let free = if rustix::process::geteuid().is_root() { disk.f_bfree } else { disk.f_bavail };
        let to_add = files.iter().filter(|file| !self.layout.has(**file));
        // NFS reports its transfer size as the block size.
        let block = disk.f_frsize.clamp(1, 4096);
        let blocks = to_add.map(|file| file.size.div_ceil(block)).fold(0, u64::saturating_add);
        blocks.saturating_mul(block).saturating_sub(free.saturating_mul(disk.f_frsize))
    }

    /// Makes the directory entries of all finished blobs durable.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn sync(&self) -> Result<(), LayoutError> {
        let synced =
            sync_with_children(&self.layout.dir().join("blobs")).and_then(|()| self.locked_dir.sync_all());
        synced.map_err(LayoutError::io(self.layout.dir()))
    }

    /// Returns the entries that the layout had when it was opened.
    pub fn earlier_entries(&self) -> &[(EntryName, Entry)] {
        &self.earlier_entries
    }

    /// Writes `entries` as the index. When this returns, the whole layout is durable.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn finish(&self, entries: &[Entry], left_out: BlobList) -> Result<(), LayoutError> {
        let dir = self.layout.dir();
        let disk = LayoutError::io(dir);
        self.sync()?;
        let left_out = self.earlier_omitted.0.clone().into_iter().chain(left_out.0);
        let left_out = BlobList(left_out.filter(|(digest, _)| !self.layout.path(digest).exists()).collect());
        if left_out.0.is_empty() {
            atomic_file::remove(dir, OMITTED).map_err(&disk)?;
        } else {
            left_out.write(&dir.join(OMITTED))?;
        }
        atomic_file::write(dir, INDEX, index::to_json(entries).as_bytes()).map_err(&disk)?;
        fs::remove_dir_all(dir.join(UNFINISHED)).map_err(&disk)?;
        self.locked_dir.sync_all().map_err(&disk)
    }
}

impl Drop for LayoutWriter {
    fn drop(&mut self) {
        // Closing is not enough while a child process that is being spawned shares the descriptor.
        let _ = self.locked_dir.unlock();
    }
}

/// Returns whether `dir` is empty. The root of a new file system counts as empty.
fn is_empty(dir: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(dir)?.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")))
}

fn sync_with_children(dir: &Path) -> io::Result<()> {
    for child in fs::read_dir(dir)? {
        File::open(child?.path())?.sync_all()?;
    }
    File::open(dir)?.sync_all()
}
