//! Reads a layout and verifies its files. It never writes, so the layout may be on a read-only medium.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use trow_raft_types::limits::MANIFEST_MAX;
use trow_raft_types::{Algorithm, Digest, Hasher};

use super::files::Files;
use super::index::Index;
use super::{
    Blob, BlobList, Content, Entry, EntryName, INDEX, LayoutError, MARKER, Manifest, OMITTED, UNFINISHED,
    VERSION,
};

/// The read buffer size in bytes.
const BUFFER_SIZE: usize = 256 << 10;

/// A layout on disk. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Layout {
    pub(super) files: Files,
    /// The files that are not under `blobs/`.
    elsewhere: Arc<BTreeMap<Digest, Location>>,
}

/// The location of a file that is not stored by its digest.
#[derive(Clone, Debug)]
pub(super) enum Location {
    Named(String),
    Memory(Bytes),
}

impl Layout {
    /// Opens the layout in `dir`.
    ///
    /// # Errors
    /// Fails if there is no layout, or if it is unfinished or has an unsupported version.
    pub fn open(dir: &Path) -> Result<Self, LayoutError> {
        let layout = Layout::at(dir);
        layout.check_readable()?;
        Ok(layout)
    }

    /// Returns the layout in `dir` without validating it, for a reader that does not use the index.
    pub fn at(dir: &Path) -> Self {
        Layout::of(Files::in_directory(dir))
    }

    pub(super) fn of(files: Files) -> Self {
        Layout { files, elsewhere: Arc::default() }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.files.dir
    }

    pub(super) fn check_readable(&self) -> Result<(), LayoutError> {
        if self.is_unfinished() {
            return Err(LayoutError::Unfinished(self.dir().to_owned()));
        }
        self.check_version()
    }

    /// Makes generated content readable like a file of the layout. It is kept in memory.
    pub fn add_generated(&mut self, bytes: Bytes) -> Blob {
        let blob = Blob { digest: Digest::sha256(&bytes), size: bytes.len() as u64 };
        self.locate(blob.digest, Location::Memory(bytes));
        blob
    }

    pub(super) fn locate(&mut self, digest: Digest, location: Location) {
        Arc::make_mut(&mut self.elsewhere).insert(digest, location);
    }

    /// Returns whether the layout's writer was interrupted or is still running.
    pub fn is_unfinished(&self) -> bool {
        self.files.exists(UNFINISHED)
    }

    /// Returns the digests of all files in the layout.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn digests(&self) -> Result<Vec<Digest>, LayoutError> {
        let mut digests = Vec::new();
        for algorithm in [Algorithm::Sha256, Algorithm::Sha512].map(Algorithm::as_str) {
            let names = self.files.list(&format!("blobs/{algorithm}/"))?;
            digests.extend(names.iter().flat_map(|name| format!("{algorithm}:{name}").parse::<Digest>()));
        }
        Ok(digests)
    }

    /// Returns whether a file of the right size exists for `blob`, without reading it.
    pub fn has(&self, blob: Blob) -> bool {
        self.path(&blob.digest).metadata().is_ok_and(|found| found.is_file() && found.len() == blob.size)
    }

    /// Returns whether the layout has a file for this digest, of any size.
    pub fn contains(&self, digest: &Digest) -> bool {
        self.elsewhere.contains_key(digest) || self.files.exists(&file_name(digest))
    }

    pub(super) fn check_version(&self) -> Result<(), LayoutError> {
        let path = self.dir().join(MARKER);
        match self.json::<serde_json::Value>(MARKER) {
            Ok(marker) if marker["imageLayoutVersion"] == VERSION => Ok(()),
            Ok(_) => {
                Err(LayoutError::invalid(&path, format!("only imageLayoutVersion {VERSION} is supported")))
            }
            Err(LayoutError::Missing(_)) => Err(LayoutError::NoLayout(self.dir().to_owned())),
            Err(error) => Err(error),
        }
    }

    /// Returns the entries of the index with their names.
    ///
    /// # Errors
    /// Fails if the index is missing or invalid.
    pub fn entries(&self) -> Result<Vec<(EntryName, Entry)>, LayoutError> {
        let path = self.dir().join(INDEX);
        let named = |entry: Entry| Ok((entry.name().map_err(|why| LayoutError::invalid(&path, why))?, entry));
        self.json::<Index<Entry>>(INDEX)?.manifests.into_iter().flatten().map(named).collect()
    }

    pub(super) fn json<T: DeserializeOwned>(&self, name: &str) -> Result<T, LayoutError> {
        self.files.parse(self.files.open(name)?)
    }

    /// Returns the omitted blobs, with the repositories in which the destination reported having them.
    ///
    /// # Errors
    /// Fails if the list is invalid.
    pub fn omitted(&self) -> Result<BlobList, LayoutError> {
        match self.files.open(OMITTED).and_then(BlobList::parse) {
            Err(LayoutError::Missing(_)) => Ok(BlobList::default()),
            read => read,
        }
    }

    /// Returns the path of the file with this digest.
    pub fn path(&self, digest: &Digest) -> PathBuf {
        self.dir().join(file_name(digest))
    }

    /// Opens the file with this digest, without verifying it.
    ///
    /// # Errors
    /// Fails if the file is missing or unreadable.
    pub fn content(&self, digest: &Digest) -> Result<Content, LayoutError> {
        match self.elsewhere.get(digest) {
            Some(Location::Named(name)) => self.files.open_inside(name),
            Some(Location::Memory(bytes)) => Ok(Content::in_memory(bytes.clone(), self.path(digest))),
            None => self.files.open(&file_name(digest)),
        }
    }

    /// Reads and verifies a file in chunks. The chunks can be trusted only after this has succeeded.
    ///
    /// # Errors
    /// Fails if the file is missing, or has the wrong size or digest.
    pub fn verify(&self, blob: Blob, on_piece: impl FnMut(&[u8])) -> Result<(), LayoutError> {
        let file = self.content(&blob.digest)?;
        let (path, size) = (file.path.clone(), file.size());
        if size != blob.size {
            return Err(LayoutError::wrong_size(path, size, blob.size));
        }
        let mut hasher = Hasher::new(blob.digest.algorithm());
        hash(file, &mut hasher, on_piece).map_err(LayoutError::io(&path))?;
        match hasher.finish() {
            found if found == blob.digest => Ok(()),
            found => Err(LayoutError::Corrupt(path, format!("its digest is {found}"))),
        }
    }

    /// Returns the verified bytes of a manifest.
    ///
    /// # Errors
    /// Fails like [`Self::verify`], or if the manifest is too large.
    pub fn manifest_bytes(&self, file: Blob) -> Result<Bytes, LayoutError> {
        if file.size > MANIFEST_MAX as u64 {
            let why =
                format!("a manifest must not exceed {MANIFEST_MAX} bytes, but this one has {}", file.size);
            return Err(LayoutError::invalid(&self.path(&file.digest), why));
        }
        let mut bytes = Vec::new();
        self.verify(file, |piece| bytes.extend_from_slice(piece))?;
        Ok(bytes.into())
    }

    /// Reads and parses a manifest.
    ///
    /// # Errors
    /// Fails like [`Self::manifest_bytes`], or if the file is not a valid manifest.
    pub fn manifest(&self, file: Blob, media_type: Option<&str>) -> Result<Manifest, LayoutError> {
        Manifest::parse(file.digest, media_type, self.manifest_bytes(file)?)
            .map_err(|why| LayoutError::invalid(&self.path(&file.digest), why))
    }
}

/// Passes the rest of `file` to `hasher` and `on_piece`.
pub(super) fn hash(file: impl Read, hasher: &mut Hasher, mut on_piece: impl FnMut(&[u8])) -> io::Result<()> {
    let mut file = BufReader::with_capacity(BUFFER_SIZE, file);
    while !file.fill_buf()?.is_empty() {
        hasher.update(file.buffer());
        on_piece(file.buffer());
        file.consume(file.buffer().len());
    }
    Ok(())
}

/// Returns the name of the file with this digest, relative to the layout.
pub fn file_name(digest: &Digest) -> String {
    format!("blobs/{}/{}", digest.algorithm().as_str(), digest.hex())
}
