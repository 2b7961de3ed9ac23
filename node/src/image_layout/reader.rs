//! Reads a layout and checks its files. It never writes, so the layout may be on a read-only medium.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use trow_raft_types::limits::MANIFEST_MAX;
use trow_raft_types::{Algorithm, Digest, Hasher};

use super::index::Index;
use super::{
    Blob, BlobList, Entry, INDEX, LEFT_OUT, LayoutError, MARKER, Manifest, Name, UNFINISHED, VERSION,
};

/// How much of a file is read at once, in bytes.
const PIECE: usize = 256 << 10;

/// A layout on disk.
#[derive(Clone, Debug)]
pub struct Layout {
    pub(super) dir: PathBuf,
}

impl Layout {
    /// Opens the layout in `dir`.
    ///
    /// # Errors
    /// There is none, or it is unfinished or of another version.
    pub fn open(dir: &Path) -> Result<Self, LayoutError> {
        let layout = Layout::at(dir);
        if layout.is_unfinished() {
            return Err(LayoutError::Unfinished(dir.to_owned()));
        }
        layout.check_version()?;
        Ok(layout)
    }

    /// The layout in `dir`, for a reader that does not go by its index.
    pub fn at(dir: &Path) -> Self {
        Layout { dir: dir.to_owned() }
    }

    /// Whether its writer was cut off, or is still at work.
    pub fn is_unfinished(&self) -> bool {
        self.dir.join(UNFINISHED).exists()
    }

    /// The digests that it has files for.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn digests(&self) -> Result<Vec<Digest>, LayoutError> {
        let mut digests = Vec::new();
        for algorithm in [Algorithm::Sha256, Algorithm::Sha512].map(Algorithm::as_str) {
            let dir = self.dir.join("blobs").join(algorithm);
            if !dir.is_dir() {
                continue;
            }
            for file in dir.read_dir().map_err(LayoutError::disk(&dir))? {
                let name = file.map_err(LayoutError::disk(&dir))?.file_name();
                digests.extend(format!("{algorithm}:{}", name.display()).parse::<Digest>());
            }
        }
        Ok(digests)
    }

    /// Whether there is a file of the right size for `blob`. It is not read.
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

    /// The entries of the index with their names.
    ///
    /// # Errors
    /// The index is missing or not valid.
    pub fn entries(&self) -> Result<Vec<(Name, Entry)>, LayoutError> {
        let path = self.dir.join(INDEX);
        let named = |entry: Entry| Ok((entry.name().map_err(|why| LayoutError::invalid(&path, why))?, entry));
        read_json::<Index>(&path)?.manifests.into_iter().flatten().map(named).collect()
    }

    /// The blobs that were left out, and where the receiver said it has them.
    ///
    /// # Errors
    /// The list is not valid.
    pub fn left_out(&self) -> Result<BlobList, LayoutError> {
        match BlobList::read(&self.dir.join(LEFT_OUT)) {
            Err(LayoutError::Missing(_)) => Ok(BlobList::default()),
            read => read,
        }
    }

    /// Where the file with this digest belongs.
    pub fn path(&self, digest: &Digest) -> PathBuf {
        self.dir.join("blobs").join(digest.algorithm().as_str()).join(digest.hex())
    }

    /// Reads a file piece by piece. The pieces are known to be right only when this has succeeded.
    ///
    /// # Errors
    /// It is missing, or has another size or digest.
    pub fn check(&self, blob: Blob, on_piece: impl FnMut(&[u8])) -> Result<(), LayoutError> {
        let path = self.path(&blob.digest);
        let (file, size) = open_file(&path)?;
        if size != blob.size {
            return Err(LayoutError::Damaged(path, format!("it has {size} bytes instead of {}", blob.size)));
        }
        let mut hasher = Hasher::new(blob.digest.algorithm());
        hash(file.take(size), &mut hasher, on_piece).map_err(LayoutError::disk(&path))?;
        match hasher.finish() {
            found if found == blob.digest => Ok(()),
            found => Err(LayoutError::Damaged(path, format!("its digest is {found}"))),
        }
    }

    /// The checked bytes of a manifest.
    ///
    /// # Errors
    /// As [`Self::check`], or it is too large.
    pub fn manifest_bytes(&self, file: Blob) -> Result<Bytes, LayoutError> {
        if file.size > MANIFEST_MAX as u64 {
            let why =
                format!("a manifest must not exceed {MANIFEST_MAX} bytes, but this one has {}", file.size);
            return Err(LayoutError::invalid(&self.path(&file.digest), why));
        }
        let mut bytes = Vec::new();
        self.check(file, |piece| bytes.extend_from_slice(piece))?;
        Ok(bytes.into())
    }

    /// What a manifest refers to.
    ///
    /// # Errors
    /// As [`Self::manifest_bytes`], or it is no manifest.
    pub fn manifest(&self, file: Blob, media_type: Option<&str>) -> Result<Manifest, LayoutError> {
        Manifest::parse(file.digest, media_type, self.manifest_bytes(file)?)
            .map_err(|why| LayoutError::invalid(&self.path(&file.digest), why))
    }
}

/// Gives the rest of `file` to `hasher` and to `on_piece`.
pub(super) fn hash(file: impl Read, hasher: &mut Hasher, mut on_piece: impl FnMut(&[u8])) -> io::Result<()> {
    let mut file = BufReader::with_capacity(PIECE, file);
    while !file.fill_buf()?.is_empty() {
        hasher.update(file.buffer());
        on_piece(file.buffer());
        file.consume(file.buffer().len());
    }
    Ok(())
}

/// A regular file and its size. A pipe or a device in its place might never end.
pub(super) fn open_file(path: &Path) -> Result<(File, u64), LayoutError> {
    let found = path.metadata().map_err(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => LayoutError::Missing(path.to_owned()),
        _ => LayoutError::Disk(path.to_owned(), error),
    })?;
    if !found.is_file() {
        return Err(LayoutError::invalid(path, "it must be a regular file"));
    }
    Ok((File::open(path).map_err(LayoutError::disk(path))?, found.len()))
}

/// Reads a file of JSON.
///
/// # Errors
/// It is missing or not valid.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, LayoutError> {
    serde_json::from_reader(BufReader::new(open_file(path)?.0)).map_err(|why| LayoutError::invalid(path, why))
}
