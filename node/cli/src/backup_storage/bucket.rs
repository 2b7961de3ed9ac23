//! Backups under a prefix of an S3 bucket.
//!
//! Some stores ignore conditional writes, so the bucket has no lock. The caller locks it in the cluster.
//! Some keep listing a folder after its last object is deleted, so only objects count as content.

mod advice;
mod connect;
mod responses;
#[cfg(test)]
mod tests;
mod write;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::rc::Rc;
use std::str::FromStr;
use std::sync::Once;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use indicatif::ProgressBar;
use object_store::aws::AmazonS3;
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectStore as _, ObjectStoreExt as _};
use trow_layout::{Blob, BlobSource, Chunks, LayoutError, MARKER, VERSION, file_name};
use trow_raft_types::{BackupId, Digest};

use super::{DESCRIPTIONS, FILE_MAX, Storage, Unfinished, Writer, file_state, read_verified};
use crate::failure::Failure;
use crate::output::note;
use crate::transfer::resume::resuming;
use responses::Truncated;

/// The object that marks the layout as unfinished. It contains the ID of the backup that wrote it.
const UNFINISHED_OBJECT: &str = "trow-unfinished/backup";
const TRUNCATED: &str =
    "the store truncates listings and cannot continue them, because it lacks ListObjectsV2";

/// A bucket and a prefix, which may be empty.
#[derive(Clone, Debug, PartialEq)]
pub struct BucketUrl {
    bucket: String,
    prefix: Path,
}

#[derive(Clone)]
pub(super) struct Bucket {
    url: BucketUrl,
    store: AmazonS3,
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
        Ok(Bucket { url: url.clone(), store })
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
        LayoutError::Remote(self.path(name), advice::describe(error))
    }

    async fn put(&self, name: &str, content: impl Into<Bytes>) -> Result<(), LayoutError> {
        let put = self.store.put(&self.key(name), content.into().into()).await;
        put.map(drop).map_err(|error| self.error(name, &error))
    }

    /// Passes the name, relative to `dir`, and the size of each object below `dir` to `visit`, until that breaks.
    /// Returns `false` if the store ends the listing early.
    async fn visit(
        &self,
        dir: &str,
        mut visit: impl FnMut(&str, u64) -> ControlFlow<()>,
    ) -> Result<bool, LayoutError> {
        let prefix = format!("{}/", self.key(dir));
        let (prefix, mut next) = (prefix.trim_start_matches('/'), PaginatedListOptions::default());
        loop {
            let page = self.store.list_paginated(Some(prefix), next.clone()).await;
            let page = page.map_err(|error| self.error(dir, &error))?;
            let keys = page.result.objects.iter().map(|object| (object.location.as_ref(), object.size));
            let mut names = keys.clone().filter_map(|(key, size)| Some((key.strip_prefix(prefix)?, size)));
            if names.any(|(name, size)| visit(name, size).is_break()) {
                return Ok(true);
            }
            let last = keys.map(|(key, _)| key.to_owned()).next_back();
            match page.page_token.filter(|token| !token.is_empty()) {
                Some(token) if next.page_token.as_ref() == Some(&token) => return Ok(false),
                Some(token) => next.page_token = Some(token),
                None if page.result.extensions.get::<Truncated>().is_none() => return Ok(true),
                None if last > next.offset => (next.offset, next.page_token) = (last, None),
                None => return Ok(false),
            }
        }
    }

    /// Returns whether any object below the prefix has content. A web console creates a folder as an empty object.
    async fn has_content(&self) -> Result<bool, LayoutError> {
        let mut found = false;
        let is_complete = self.visit("", |_, size| {
            found = size > 0;
            if found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        Ok(!is_complete.await? || found)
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
            (parking_lot::Mutex::new(Some(self.clone().download(blob, 0).await?)), self.clone());
        let open = move |offset| {
            let (first, bucket) = (first.lock().take(), bucket.clone());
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

    async fn descriptions(&self) -> Result<Option<Vec<String>>, LayoutError> {
        let mut names = BTreeSet::new();
        let is_complete = self.visit(DESCRIPTIONS, |name, _| {
            names.insert(name.to_owned());
            ControlFlow::Continue(())
        });
        if !is_complete.await? {
            return Err(LayoutError::Remote(
                self.path(DESCRIPTIONS),
                format!("{TRUNCATED}; use another store"),
            ));
        }
        Ok((!names.is_empty()).then(|| names.into_iter().collect()))
    }

    async fn unfinished(&self) -> Result<Option<Unfinished>, LayoutError> {
        let marker = file_state(self.read(UNFINISHED_OBJECT).await)?.ok();
        Ok(marker.map(|id| Unfinished { backup: String::from_utf8_lossy(&id).parse().ok() }))
    }

    async fn blobs(&self) -> Result<HashMap<Digest, u64>, LayoutError> {
        let mut blobs = HashMap::new();
        let is_complete = self.visit("blobs", |name, size| {
            blobs.extend(name.replacen('/', ":", 1).parse().ok().map(|digest: Digest| (digest, size)));
            ControlFlow::Continue(())
        });
        // This costs time and space, but is safe: a blob that is not listed is neither trusted nor deleted.
        if !is_complete.await? {
            static WARNED: Once = Once::new();
            let effect = "Unlisted blobs are transferred again, and are never pruned";
            WARNED.call_once(|| note(&format_args!("warning: {TRUNCATED}. {effect}")));
        }
        Ok(blobs)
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

    async fn begin(&self, backup: BackupId) -> Result<Rc<dyn Writer>, LayoutError> {
        if file_state(self.read(MARKER).await)?.is_err() {
            if self.has_content().await? {
                return Err(LayoutError::NotEmpty(self.path("")));
            }
            self.put(MARKER, serde_json::json!({ "imageLayoutVersion": VERSION }).to_string()).await?;
        }
        if self.descriptions().await?.is_none() {
            self.put(&format!("{DESCRIPTIONS}/initialized"), Bytes::new()).await?;
        }
        self.put(UNFINISHED_OBJECT, backup.to_string()).await?;
        Ok(Rc::new(self.clone()))
    }
}
