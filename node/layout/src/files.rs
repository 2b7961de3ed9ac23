//! The files of a layout by name, in either a directory or a tar archive.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::de::DeserializeOwned;

use super::archive::Archive;
use super::{Content, LayoutError};

/// The maximum size of a JSON file in an archive, in bytes. It bounds the memory that an import uses.
const ARCHIVED_JSON_MAX: u64 = 16 << 20;

/// A directory, or a directory in an archive.
#[derive(Clone, Debug)]
pub(super) struct Files {
    /// The directory's path. For an archive, it is used only in messages.
    pub(super) dir: PathBuf,
    /// The archive, and the directory's name in it, which is empty or ends with a slash.
    archive: Option<(Arc<Archive>, String)>,
}

impl Files {
    pub(super) fn in_directory(dir: &Path) -> Files {
        Files { dir: dir.to_owned(), archive: None }
    }

    pub(super) fn in_archive(archive: Archive, root: String) -> Files {
        Files { dir: archive.path.join(&root), archive: Some((Arc::new(archive), root)) }
    }

    /// Opens a file whose name Trow chose. In a directory, it may be a link to anywhere, as in Bazel's layouts.
    pub(super) fn open(&self, name: &str) -> Result<Content, LayoutError> {
        match &self.archive {
            Some((archive, root)) => archive.open_file(&format!("{root}{name}")),
            None => Content::open(&self.dir.join(name)),
        }
    }

    /// Opens a file whose name comes from the layout. Neither the name nor a link may lead outside.
    pub(super) fn open_inside(&self, name: &str) -> Result<Content, LayoutError> {
        let outside = || LayoutError::Outside(self.dir.clone(), name.to_owned());
        if name.starts_with('/')
            || name.contains(char::is_control)
            || name.split('/').any(|part| part == "..")
        {
            return Err(outside());
        }
        let real = |path: &Path| path.canonicalize().map_err(LayoutError::missing_or_io(path));
        if self.archive.is_none() && !real(&self.dir.join(name))?.starts_with(real(&self.dir)?) {
            return Err(outside());
        }
        self.open(name)
    }

    pub(super) fn exists(&self, name: &str) -> bool {
        match &self.archive {
            Some((archive, root)) => archive.contains(&format!("{root}{name}")),
            None => self.dir.join(name).exists(),
        }
    }

    /// Returns the names in the subdirectory `name`, which is empty or ends with a slash. It need not exist.
    pub(super) fn list(&self, name: &str) -> Result<Vec<String>, LayoutError> {
        if let Some((archive, root)) = &self.archive {
            return Ok(archive.list(&format!("{root}{name}")));
        }
        let dir = self.dir.join(name);
        if !dir.is_dir() {
            return Ok(Vec::new());
        }
        let files = dir.read_dir().map_err(LayoutError::io(&dir))?;
        let names = files.map(|file| Ok(file?.file_name().to_string_lossy().into_owned()));
        names.collect::<Result<_, _>>().map_err(LayoutError::io(&dir))
    }

    /// Parses a JSON file of this layout.
    pub(super) fn parse<T: DeserializeOwned>(&self, file: Content) -> Result<T, LayoutError> {
        if self.archive.is_some() && file.size() > ARCHIVED_JSON_MAX {
            let why =
                "it exceeds the limit of 16 MiB in an archive; unpack the archive and import the directory";
            return Err(LayoutError::invalid(&file.path, why));
        }
        parse_json(file)
    }
}

/// Parses a JSON file, which may start with a byte order mark.
fn parse_json<T: DeserializeOwned>(file: Content) -> Result<T, LayoutError> {
    const BOM: &[u8] = "\u{feff}".as_bytes();
    let (path, mut file) = (file.path.clone(), BufReader::new(file));
    if file.fill_buf().map_err(LayoutError::io(&path))?.starts_with(BOM) {
        file.consume(BOM.len());
    }
    serde_json::from_reader(file).map_err(|why| LayoutError::invalid(&path, why))
}
