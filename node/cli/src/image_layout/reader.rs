//! Reads a layout and verifies its files. It never writes, so the layout may be on a read-only medium.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use trow_raft_types::limits::MANIFEST_MAX;
use trow_raft_types::{Algorithm, Digest, Hasher};

use super::index::Index;
use super::{
    Blob, BlobList, Entry, EntryName, INDEX, LayoutError, MARKER, Manifest, OMITTED, UNFINISHED, VERSION,
};

/// The read buffer size in bytes.
const BUFFER_SIZE: usize = 256 << 10;

/// A layout on disk.
#[derive(Clone, Debug)]
pub struct Layout {
    pub(super) dir: PathBuf,
}

impl Layout {
    /// Opens the layout in `dir`.
    ///
    /// # Errors
    /// Fails if there is no layout, or if it is unfinished or has an unsupported version.
    pub fn open(dir: &Path) -> Result<Self, LayoutError> {
        let layout = Layout::at(dir);
        if layout.is_unfinished() {
            return Err(LayoutError::Unfinished(dir.to_owned()));
        }
        layout.check_version()?;
        Ok(layout)
    }

    /// Returns the layout in `dir` without validating it, for a reader that does not use the index.
    pub fn at(dir: &Path) -> Self {
        Layout { dir: dir.to_owned() }
    }

    /// Returns whether the layout's writer was interrupted or is still running.
    pub fn is_unfinished(&self) -> bool {
        self.dir.join(UNFINISHED).exists()
    }

    /// Returns the digests of all files in the layout.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn digests(&self) -> Result<Vec<Digest>, LayoutError> {
        let mut digests = Vec::new();
        for algorithm in [Algorithm::Sha256, Algorithm::Sha512].map(Algorithm::as_str) {
            let dir = self.dir.join("blobs").join(algorithm);
            if !dir.is_dir() {
                continue;
            }
            for file in dir.read_dir().map_err(LayoutError::io(&dir))? {
                let name = file.map_err(LayoutError::io(&dir))?.file_name();
                digests.extend(format!("{algorithm}:{}", name.display()).parse::<Digest>());
            }
        }
        Ok(digests)
    }

    /// Returns whether a file of the right size exists for `blob`, without reading it.
    pub fn has(&self, blob: Blob) -> bool {
        self.path(&blob.digest).metadata().is_ok_and(|found| found.is_file() && found.len() == blob.size)
    }

    pub(super) fn check_version(&self) -> Result<(), LayoutError> {
        let path = self.dir.join(MARKER);
        match read_json::<serde_json::Value>(&path) {
            Ok(marker) if marker["imageLayoutVersion"] == VERSION => Ok(()),
            Ok(_) => {
                Err(LayoutError::invalid(&path, format!("only imageLayoutVersion {VERSION} is supported")))
            }
            Err(LayoutError::Missing(_)) => Err(LayoutError::NoLayout(self.dir.clone())),
            Err(error) => Err(error),
        }
    }

    /// Returns the entries of the index with their names.
    ///
    /// # Errors
    /// Fails if the index is missing or invalid.
    pub fn entries(&self) -> Result<Vec<(EntryName, Entry)>, LayoutError> {
        let path = self.dir.join(INDEX);
        let named = |entry: Entry| Ok((entry.name().map_err(|why| LayoutError::invalid(&path, why))?, entry));
        read_json::<Index>(&path)?.manifests.into_iter().flatten().map(named).collect()
    }

    /// Returns the omitted blobs, with the repositories in which the destination reported having them.
    ///
    /// # Errors
    /// Fails if the list is invalid.
    pub fn omitted(&self) -> Result<BlobList, LayoutError> {
        match BlobList::read(&self.dir.join(OMITTED)) {
            Err(LayoutError::Missing(_)) => Ok(BlobList::default()),
            read => read,
        }
    }

    /// Returns the path of the file with this digest.
    pub fn path(&self, digest: &Digest) -> PathBuf {
        self.dir.join("blobs").join(digest.algorithm().as_str()).join(digest.hex())
    }

    /// Reads and verifies a file in chunks. The chunks can be trusted only after this has succeeded.
    ///
    /// # Errors
    /// Fails if the file is missing, or has the wrong size or digest.
    pub fn verify(&self, blob: Blob, on_piece: impl FnMut(&[u8])) -> Result<(), LayoutError> {
        let path = self.path(&blob.digest);
        let (file, size) = open_file(&path)?;
        if size != blob.size {
            return Err(LayoutError::Corrupt(path, format!("it has {size} bytes instead of {}", blob.size)));
        }
        let mut hasher = Hasher::new(blob.digest.algorithm());
        hash(file.take(size), &mut hasher, on_piece).map_err(LayoutError::io(&path))?;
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

/// Opens a regular file and returns it with its size. A pipe or device is rejected, as it might never end.
pub(super) fn open_file(path: &Path) -> Result<(File, u64), LayoutError> {
    let found = path.metadata().map_err(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => LayoutError::Missing(path.to_owned()),
        _ => LayoutError::Io(path.to_owned(), error),
    })?;
    if !found.is_file() {
        return Err(LayoutError::invalid(path, "it must be a regular file"));
    }
    Ok((File::open(path).map_err(LayoutError::io(path))?, found.len()))
}

/// Reads a JSON file.
///
/// # Errors
/// Fails if the file is missing or invalid.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, LayoutError> {
    serde_json::from_reader(BufReader::new(open_file(path)?.0)).map_err(|why| LayoutError::invalid(path, why))
}
