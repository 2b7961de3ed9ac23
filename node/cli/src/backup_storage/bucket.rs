//! Backups under a prefix of an S3 bucket.
//!
//! Some stores ignore conditional writes, so the bucket has no lock. The caller locks it in the cluster.

mod connect;
mod write;

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;
use std::str::FromStr;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use indicatif::ProgressBar;
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectStore, ObjectStoreExt as _};
use trow_raft_types::Digest;

use super::{DESCRIPTIONS, FILE_MAX, Storage, Writer, read_verified};
use crate::failure::Failure;
use crate::image_layout::{Blob, BlobSource, Chunks, LayoutError, MARKER, VERSION, file_name};
use crate::transfer::resume::resuming;

/// The object that marks the layout as unfinished. A bucket has no empty directories.
const UNFINISHED_OBJECT: &str = "trow-unfinished/backup";

/// A bucket and a prefix, which may be empty.
#[derive(Clone, Debug, PartialEq)]
pub struct BucketUrl {
    bucket: String,
    prefix: Path,
}

#[derive(Clone)]
pub(super) struct Bucket {
    url: BucketUrl,
    store: Arc<dyn ObjectStore>,
}

impl FromStr for BucketUrl {
    type Err = String;

    /// Parses the part after `s3://`.
    fn from_str(text: &str) -> Result<BucketUrl, String> {
        let (bucket, prefix) = text.split_once('/').unwrap_or((text, ""));
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !bucket.starts_with(|c: char| c.is_ascii_alphanumeric()) || !bucket.bytes().all(is_plain) {
            return Err(
                "expected s3://BUCKET/PREFIX; set the endpoint and credentials in AWS_* variables".into()
            );
        }
        let prefix = Path::parse(prefix).ok().filter(|_| !prefix.starts_with('/') && prefix.len() <= 800);
        let prefix =
            prefix.ok_or("the prefix must have at most 800 bytes, and no empty, `.` or `..` segments")?;
        Ok(BucketUrl { bucket: bucket.to_owned(), prefix })
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("s3://{}/{}", self.bucket, self.prefix).trim_end_matches('/'))
    }
}

impl Bucket {
    pub(super) fn from_env(url: &BucketUrl, use_instance_role: bool) -> Result<Bucket, Failure> {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
        let store = connect::open(&url.bucket, variables, use_instance_role).map_err(Failure::Usage)?;
        Ok(Bucket { url: url.clone(), store: Arc::new(store) })
    }

    fn key(&self, name: &str) -> Path {
        self.url.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    /// Converts the error of a read, for which a missing object is a valid result.
    fn read_error(&self, name: &str, error: object_store::Error) -> LayoutError {
        match error {
            object_store::Error::NotFound { .. } if !error.to_string().contains("NoSuchBucket") => {
                LayoutError::Missing(self.path(name))
            }
            error => self.error(name, &error),
        }
    }

    fn error(&self, name: &str, error: &object_store::Error) -> LayoutError {
        LayoutError::Remote(self.path(name), connect::describe(error))
    }

    async fn put(&self, name: &str, content: impl Into<Bytes>) -> Result<(), LayoutError> {
        let put = self.store.put(&self.key(name), content.into().into()).await;
        put.map(drop).map_err(|error| self.error(name, &error))
    }

    async fn download(self, blob: Blob, offset: u64) -> Result<Chunks, LayoutError> {
        let name = file_name(&blob.digest);
        let options =
            GetOptions { range: (offset > 0).then_some(GetRange::Offset(offset)), ..GetOptions::default() };
        let object = self.store.get_opts(&self.key(&name), options).await;
        let object = object.map_err(|error| self.read_error(&name, error))?;
        if object.meta.size != blob.size {
            return Err(LayoutError::wrong_size(self.path(&name), object.meta.size, blob.size));
        }
        Ok(object.into_stream().map_err(move |error| self.error(&name, &error)).boxed())
    }
}

#[async_trait(?Send)]
impl BlobSource for Bucket {
    async fn open_blob(&self, blob: Blob) -> Result<Chunks, LayoutError> {
        // The first request is sent here, so that a missing object fails before the stream starts.
        let (first, bucket) =
            (std::sync::Mutex::new(Some(self.clone().download(blob, 0).await?)), self.clone());
        let open = move |offset| {
            let (first, bucket) = (first.lock().ok().and_then(|mut first| first.take()), bucket.clone());
            async move {
                match first {
                    Some(first) => Ok(first),
                    None => bucket.download(blob, offset).await,
                }
            }
        };
        Ok(resuming(0..blob.size, open).boxed())
    }
}

#[async_trait(?Send)]
impl Storage for Bucket {
    fn path(&self, name: &str) -> PathBuf {
        format!("{}/{name}", self.url).trim_end_matches('/').into()
    }

    async fn list(&self, dir: &str) -> Result<Vec<String>, LayoutError> {
        let prefix = self.key(dir);
        let listed = self.store.list_with_delimiter(Some(&prefix)).await;
        let listed = listed.map_err(|error| self.error(dir, &error))?;
        let keys = listed.objects.into_iter().map(|object| object.location).chain(listed.common_prefixes);
        // A web console creates a folder as an empty object with the name of the prefix.
        Ok(keys.filter(|key| *key != prefix).filter_map(|key| key.filename().map(str::to_owned)).collect())
    }

    async fn blobs(&self) -> Result<HashMap<Digest, u64>, LayoutError> {
        let prefix = self.key("blobs");
        let blob = |object: object_store::ObjectMeta| {
            let name = object.location.as_ref().strip_prefix(prefix.as_ref())?.strip_prefix('/')?;
            let (algorithm, hex) = name.split_once('/')?;
            Some((format!("{algorithm}:{hex}").parse().ok()?, object.size))
        };
        let blobs =
            self.store.list(Some(&prefix)).try_filter_map(|object| std::future::ready(Ok(blob(object))));
        blobs.try_collect().await.map_err(|error| self.error("blobs", &error))
    }

    async fn read(&self, name: &str) -> Result<Bytes, LayoutError> {
        let object = self.store.get(&self.key(name)).await.map_err(|error| self.read_error(name, error))?;
        if object.meta.size > FILE_MAX as u64 {
            return Err(LayoutError::invalid(&self.path(name), format!("it has more than {FILE_MAX} bytes")));
        }
        object.bytes().await.map_err(|error| self.error(name, &error))
    }

    async fn verify(&self, blob: Blob, progress: &ProgressBar) -> Result<(), LayoutError> {
        let mut chunks = read_verified(self, blob).await?;
        while let Some(chunk) = chunks.try_next().await? {
            progress.inc(chunk.len() as u64);
        }
        Ok(())
    }

    async fn begin(&self) -> Result<Rc<dyn Writer>, LayoutError> {
        let names = self.list("").await?;
        if !names.iter().any(|name| name == MARKER) {
            if !names.is_empty() {
                return Err(LayoutError::NotEmpty(self.path("")));
            }
            self.put(MARKER, serde_json::json!({ "imageLayoutVersion": VERSION }).to_string()).await?;
        }
        if !names.iter().any(|name| name == DESCRIPTIONS) {
            self.put(&format!("{DESCRIPTIONS}/initialized"), Bytes::new()).await?;
        }
        self.put(UNFINISHED_OBJECT, Bytes::new()).await?;
        Ok(Rc::new(self.clone()))
    }
}
