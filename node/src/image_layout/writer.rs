//! Writes a layout, adds to one, or goes on with one whose writer was cut off. It never removes a finished blob.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use serde_json::json;
use trow_raft_disk::atomic_file;

use super::{
    Blob, BlobList, Entry, INDEX, LEFT_OUT, Layout, LayoutError, MARKER, Name, NewBlob, PartialBlob,
    UNFINISHED, VERSION, index,
};

/// The only writer of a layout. Until [`Self::finish`] the layout is marked as unfinished.
#[derive(Debug)]
pub struct LayoutWriter {
    layout: Layout,
    locked_dir: File,
    earlier_entries: Vec<(Name, Entry)>,
    earlier_left_out: BlobList,
}

impl LayoutWriter {
    /// Begins to write to `dir`, which is made if need be.
    ///
    /// # Errors
    /// It holds something else, has another writer, or cannot be written.
    pub fn open(dir: &Path) -> Result<Self, LayoutError> {
        LayoutWriter::begin_in(dir, true)
    }

    /// The same for a writer that has no use for the index that is there, which may then be damaged.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn replacing_index(dir: &Path) -> Result<Self, LayoutError> {
        LayoutWriter::begin_in(dir, false)
    }

    fn begin_in(dir: &Path, keeps_index: bool) -> Result<Self, LayoutError> {
        let disk = LayoutError::disk(dir);
        fs::create_dir_all(dir).map_err(&disk)?;
        let locked_dir = File::open(dir).map_err(&disk)?;
        // Other errors mean a file system without such locks, which is written to all the same.
        if let Err(TryLockError::WouldBlock) = locked_dir.try_lock() {
            return Err(LayoutError::InUse(dir.to_owned()));
        }
        let layout = Layout { dir: dir.to_owned() };
        if dir.join(MARKER).exists() {
            layout.check_version()?;
        } else if !dir.join(UNFINISHED).exists() && !is_empty(dir).map_err(&disk)? {
            return Err(LayoutError::NotEmpty(dir.to_owned()));
        }
        let earlier_entries =
            if keeps_index && dir.join(INDEX).exists() { layout.entries()? } else { Vec::new() };
        let earlier_left_out = layout.left_out()?;
        fs::create_dir_all(dir.join(UNFINISHED)).map_err(&disk)?;
        fs::create_dir_all(dir.join("blobs")).map_err(&disk)?;
        // Not written again, so that a layout on a full disk can be opened to make room.
        if !dir.join(MARKER).exists() {
            let marker = json!({ "imageLayoutVersion": VERSION }).to_string();
            atomic_file::write(dir, MARKER, marker.as_bytes()).map_err(&disk)?;
        }
        Ok(LayoutWriter { layout, locked_dir, earlier_entries, earlier_left_out })
    }

    /// Whether there is a file for `blob`, right or wrong.
    pub fn has_file(&self, blob: Blob) -> bool {
        self.layout.path(&blob.digest).exists()
    }

    /// Begins a blob, or goes on with it. None if the layout has it, with the right bytes.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn begin(&self, blob: Blob) -> Result<Option<PartialBlob>, LayoutError> {
        match self.layout.check(blob, |_| ()) {
            Ok(()) => Ok(None),
            Err(LayoutError::Missing(target) | LayoutError::Damaged(target, _)) => {
                let path = self.layout.dir.join(UNFINISHED).join(blob.digest.hex());
                PartialBlob::open(blob, path, target).map(Some)
            }
            Err(error) => Err(error),
        }
    }

    /// Begins a blob whose digest is not known yet.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn begin_new(&self) -> Result<NewBlob, LayoutError> {
        NewBlob::create(self.layout.clone())
    }

    /// Adds a blob that is in memory, unless the layout has it with the right bytes.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn add(&self, blob: Blob, bytes: &[u8]) -> Result<(), LayoutError> {
        // What an earlier writer left of it is not worth going on with.
        let _ = fs::remove_file(self.layout.dir.join(UNFINISHED).join(blob.digest.hex()));
        let Some(mut partial) = self.begin(blob)? else { return Ok(()) };
        partial.append(bytes)?;
        partial.finish()
    }

    /// Deletes the blobs that have only partly arrived, to free their space.
    ///
    /// # Errors
    /// They cannot be listed.
    pub fn discard_partial_blobs(&self) -> Result<(), LayoutError> {
        let dir = self.layout.dir.join(UNFINISHED);
        for file in fs::read_dir(&dir).map_err(LayoutError::disk(&dir))?.flatten() {
            // One that is just being completed is no longer there.
            let _ = fs::remove_file(file.path());
        }
        Ok(())
    }

    /// How many bytes more than its disk has free the layout needs to add `files`. 0 if that is unknown.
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

    /// Makes the names of all finished blobs durable.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn sync(&self) -> Result<(), LayoutError> {
        let synced =
            sync_with_children(&self.layout.dir.join("blobs")).and_then(|()| self.locked_dir.sync_all());
        synced.map_err(LayoutError::disk(&self.layout.dir))
    }

    /// The entries that the layout had when it was opened.
    pub fn earlier_entries(&self) -> &[(Name, Entry)] {
        &self.earlier_entries
    }

    /// Makes `entries` the index. When this returns everything is on the disk.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn finish(&self, entries: &[Entry], left_out: BlobList) -> Result<(), LayoutError> {
        let dir = &self.layout.dir;
        let disk = LayoutError::disk(dir);
        self.sync()?;
        let left_out = self.earlier_left_out.0.clone().into_iter().chain(left_out.0);
        let left_out = BlobList(left_out.filter(|(digest, _)| !self.layout.path(digest).exists()).collect());
        if left_out.0.is_empty() {
            atomic_file::remove(dir, LEFT_OUT).map_err(&disk)?;
        } else {
            left_out.write(&dir.join(LEFT_OUT))?;
        }
        atomic_file::write(dir, INDEX, index::text(entries).as_bytes()).map_err(&disk)?;
        fs::remove_dir_all(dir.join(UNFINISHED)).map_err(&disk)?;
        self.locked_dir.sync_all().map_err(&disk)
    }
}

impl Drop for LayoutWriter {
    fn drop(&mut self) {
        // Closing is not enough while a process that is just being started shares the descriptor.
        let _ = self.locked_dir.unlock();
    }
}

/// The root of a fresh file system counts as empty.
fn is_empty(dir: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(dir)?.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")))
}

fn sync_with_children(dir: &Path) -> io::Result<()> {
    for child in fs::read_dir(dir)? {
        File::open(child?.path())?.sync_all()?;
    }
    File::open(dir)?.sync_all()
}
