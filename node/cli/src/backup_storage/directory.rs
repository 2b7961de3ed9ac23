//! Backups in a local directory. A file lock excludes other writers.

use std::collections::HashMap;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt as _;
use indicatif::ProgressBar;
use trow_layout::{
    Blob, BlobList, BlobSource, Chunks, Content, Entry, Layout, LayoutError, LayoutWriter, PartialBlob,
    UNFINISHED,
};
use trow_raft_disk::atomic_file;
use trow_raft_types::{BackupId, Digest};

use super::{DESCRIPTIONS, Download, FILE_MAX, Storage, Unfinished, Writer};
use crate::failure::Failure;
use crate::transfer::{download_file, run_blocking};

pub(super) struct Directory {
    dir: PathBuf,
    layout: Layout,
}

struct DirectoryWriter {
    descriptions: PathBuf,
    layout: Layout,
    writer: Arc<LayoutWriter>,
}

impl Directory {
    pub(super) fn at(dir: &Path) -> Directory {
        Directory { dir: dir.to_owned(), layout: Layout::at(dir) }
    }
}

#[async_trait(?Send)]
impl BlobSource for Directory {
    async fn open_blob(&self, blob: Blob) -> Result<Chunks, LayoutError> {
        self.layout.open_blob(blob).await
    }
}

#[async_trait(?Send)]
impl Storage for Directory {
    fn path(&self, name: &str) -> PathBuf {
        if name.is_empty() { self.dir.clone() } else { self.dir.join(name) }
    }

    async fn descriptions(&self) -> Result<Option<Vec<String>>, LayoutError> {
        let dir = self.path(DESCRIPTIONS);
        let files = match fs::read_dir(&dir) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            files => files.map_err(LayoutError::io(&dir))?,
        };
        let names = files.map(|file| Ok(file?.file_name().to_string_lossy().into_owned()));
        names.collect::<Result<_, _>>().map(Some).map_err(LayoutError::io(&dir))
    }

    async fn unfinished(&self) -> Result<Option<Unfinished>, LayoutError> {
        Ok(self.path(UNFINISHED).exists().then_some(Unfinished { backup: None }))
    }

    async fn blobs(&self) -> Result<HashMap<Digest, u64>, LayoutError> {
        let layout = self.layout.clone();
        run_blocking(move || {
            let size = |digest| {
                Some((digest, layout.path(&digest).metadata().ok().filter(fs::Metadata::is_file)?.len()))
            };
            Ok(layout.digests()?.into_iter().filter_map(size).collect())
        })
        .await
    }

    async fn read(&self, name: &str) -> Result<Bytes, LayoutError> {
        Content::open(&self.path(name))?.read_all(FILE_MAX)
    }

    async fn verify(&self, blob: Blob, progress: &ProgressBar) -> Result<(), LayoutError> {
        let (layout, progress) = (self.layout.clone(), progress.clone());
        run_blocking(move || layout.verify(blob, |chunk| progress.inc(chunk.len() as u64))).await
    }

    async fn begin(&self, _backup: BackupId) -> Result<Rc<dyn Writer>, LayoutError> {
        let (writer, descriptions) = (LayoutWriter::replacing_index(&self.dir)?, self.path(DESCRIPTIONS));
        fs::create_dir_all(&descriptions).map_err(LayoutError::io(&descriptions))?;
        // A new backup reuses older files, which other users may be able to read. Some file systems have no modes.
        let blobs = self.path("blobs");
        if let Ok(found) = blobs.metadata() {
            let _ = fs::set_permissions(&blobs, fs::Permissions::from_mode(found.mode() & !0o007));
        }
        Ok(Rc::new(DirectoryWriter { descriptions, layout: self.layout.clone(), writer: Arc::new(writer) }))
    }
}

#[async_trait(?Send)]
impl Writer for DirectoryWriter {
    fn disk(&self) -> Option<&Arc<LayoutWriter>> {
        Some(&self.writer)
    }

    async fn add_new(&self, mut content: Download<'_>) -> Result<Blob, Failure> {
        let mut file = self.writer.begin_new()?;
        while let Some(chunk) = content.try_next().await? {
            file.append(&chunk)?;
        }
        Ok(run_blocking(move || file.finish()).await?)
    }

    async fn add<'a>(
        &self,
        blob: Blob,
        _exists: bool,
        open: &(dyn Fn(u64) -> Download<'a> + 'a),
    ) -> Result<Option<u64>, Failure> {
        let fetch_rest = async |partial: &mut PartialBlob| {
            let mut rest = open(partial.written());
            while let Some(chunk) = rest.try_next().await? {
                partial.append(&chunk)?;
            }
            Ok(())
        };
        download_file(&self.writer, blob, fetch_rest).await
    }

    async fn write(&self, name: &str, content: Vec<u8>) -> Result<(), LayoutError> {
        let (writer, dir, name) = (self.writer.clone(), self.descriptions.clone(), name.to_owned());
        run_blocking(move || {
            writer.sync()?;
            atomic_file::write(&dir, &name, &content).map_err(LayoutError::io(&dir.join(&name)))
        })
        .await
    }

    async fn remove(&self, name: &str) -> Result<(), LayoutError> {
        atomic_file::remove(&self.descriptions, name).map_err(LayoutError::io(&self.descriptions))
    }

    async fn remove_blobs(&self, digests: &[Digest]) -> Result<(), LayoutError> {
        let paths: Vec<PathBuf> = digests.iter().map(|digest| self.layout.path(digest)).collect();
        run_blocking(move || {
            paths.iter().try_for_each(|path| fs::remove_file(path).map_err(LayoutError::io(path)))
        })
        .await
    }

    fn disk_usage(&self, digests: &[Digest]) -> u64 {
        let files = digests.iter().filter_map(|digest| self.layout.path(digest).metadata().ok());
        files.map(|file| file.len().max(file.blocks() * 512)).sum()
    }

    async fn finish(&self, entries: Vec<Entry>) -> Result<(), LayoutError> {
        let writer = self.writer.clone();
        run_blocking(move || writer.finish(&entries, BlobList::default())).await
    }
}
