//! Reads the files of a layout as asynchronous streams.

use std::io::Read as _;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _};

use super::{Blob, Content, Layout, LayoutError};

/// The size of each file read, in bytes.
const CHUNK_SIZE: u64 = 256 << 10;

/// The content of a file.
pub type Chunks = BoxStream<'static, Result<Bytes, LayoutError>>;

/// A place that blobs can be read from.
#[async_trait(?Send)]
pub trait BlobSource {
    /// Opens a blob and checks its size. The caller verifies the digest.
    async fn open_blob(&self, blob: Blob) -> Result<Chunks, LayoutError>;
}

#[async_trait(?Send)]
impl BlobSource for Layout {
    async fn open_blob(&self, blob: Blob) -> Result<Chunks, LayoutError> {
        match self.content(&blob.digest)? {
            file if file.size() == blob.size => Ok(file.into_chunks()),
            file => Err(LayoutError::wrong_size(file.path.clone(), file.size(), blob.size)),
        }
    }
}

impl Content {
    /// Reads the file on the blocking thread pool.
    pub fn into_chunks(self) -> Chunks {
        let next = async |mut file: Content| {
            let path = file.path.clone();
            let read = move || {
                let mut chunk = vec![0; file.size().min(CHUNK_SIZE) as usize];
                file.read_exact(&mut chunk)?;
                Ok((!chunk.is_empty()).then(|| (chunk.into(), file)))
            };
            let read = tokio::task::spawn_blocking(read).await.unwrap_or_else(|error| Err(error.into()));
            read.map_err(LayoutError::io(&path))
        };
        stream::try_unfold(self, next).boxed()
    }
}
