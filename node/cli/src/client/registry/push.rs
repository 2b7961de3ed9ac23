//! Writing to a registry: blobs, manifests and tags. All operations are idempotent.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH};
use reqwest::{Body, Method, Response, StatusCode};
use tokio::sync::watch;
use tokio::time::sleep;
use trow_api_oci::http::headers::{PUSH_ORDER, SPARSE, VISIBILITY};
use trow_layout::{Blob, BlobSource, Manifest};
use trow_raft_types::command::TagCondition;
use trow_raft_types::{Digest, RepoName, SourceOrder, Tag, Visibility};

use super::{Registry, below_v2, header, invalid_response, with_retries};
use crate::failure::Failure;

/// The timeout for an upload without progress. After its last byte, several nodes sync it to disk.
const STALL_MAX: Duration = Duration::from_secs(300);

/// The properties of a manifest push.
pub struct ManifestOptions<'a> {
    /// The tag to point to the manifest.
    pub tag: Option<&'a Tag>,
    /// The state that the tag must be in.
    pub condition: Option<TagCondition>,
    /// The push order at the source, for a copy from another registry.
    pub order: Option<SourceOrder>,
    /// The visibility of an imported upstream image. `None` leaves it unchanged.
    pub visibility: Option<Visibility>,
}

impl Registry {
    /// Pushes a blob to `repo`. Returns true if it was uploaded from `source`, or false if it was mounted.
    /// `on_progress` receives the number of bytes sent.
    pub async fn push_blob(
        &self,
        repo: &RepoName,
        blob: Blob,
        source: &dyn BlobSource,
        mut on_progress: impl FnMut(u64),
    ) -> Result<bool, Failure> {
        let algorithm = blob.digest.algorithm().as_str();
        let start = format!("{repo}/blobs/uploads/?mount={}&digest-algorithm={algorithm}", blob.digest);
        with_retries(async || {
            let reply = self.send(self.request(Method::POST, &start).header(CONTENT_LENGTH, 0)).await?;
            if reply.status() == StatusCode::CREATED {
                return Ok(false);
            }
            let session = header(&reply, "location").and_then(below_v2);
            let session = session.ok_or_else(|| invalid_response(&reply, "missing Location header"))?;
            let uploaded = self.upload(Method::PUT, session, blob, source, &mut on_progress).await;
            if uploaded.is_err() {
                // Frees the space now. If this fails too, the session expires.
                let _ = self.send(self.request(Method::DELETE, session)).await;
            }
            uploaded.map(|()| true)
        })
        .await
    }

    /// Links a blob of the repository `from` into `repo`.
    pub(crate) async fn mount_blob(
        &self,
        repo: &RepoName,
        digest: Digest,
        from: &RepoName,
    ) -> Result<(), Failure> {
        let path = format!("{repo}/blobs/uploads/?mount={digest}&from={from}");
        let reply = with_retries(async || {
            self.send(self.request(Method::POST, &path).header(CONTENT_LENGTH, 0)).await
        });
        let reply = reply.await?;
        if reply.status() == StatusCode::CREATED {
            return Ok(());
        }
        self.cancel_upload(&reply).await;
        Err(Failure::Failed(format!(
            "the registry did not mount {digest} from {from} into {repo}: check the image with `trow inspect`, and the \
             quota with `trow quota list`"
        )))
    }

    /// Uploads a blob from memory.
    pub(crate) async fn push_small_blob(&self, repo: &RepoName, bytes: Bytes) -> Result<(), Failure> {
        let path = format!("{repo}/blobs/uploads/?digest={}", Digest::sha256(&bytes));
        let request = || self.request(Method::POST, &path).header(CONTENT_TYPE, "application/octet-stream");
        with_retries(async || self.send(request().body(bytes.clone())).await).await.map(drop)
    }

    /// Ends the upload session that `started` has opened. If this fails, the session expires.
    async fn cancel_upload(&self, started: &Response) {
        if let Some(session) = header(started, "location").and_then(below_v2) {
            let _ = self.send(self.request(Method::DELETE, session)).await;
        }
    }

    /// Checks that the login may push to `repo`, by starting an upload and cancelling it.
    pub async fn check_push(&self, repo: &RepoName) -> Result<(), Failure> {
        let start =
            || self.request(Method::POST, &format!("{repo}/blobs/uploads/")).header(CONTENT_LENGTH, 0);
        let reply = with_retries(async || self.send(start()).await).await?;
        self.cancel_upload(&reply).await;
        Ok(())
    }

    /// Uploads a lost blob in a single request, which quotas do not apply to.
    pub async fn repair_blob(
        &self,
        repo: &RepoName,
        blob: Blob,
        source: &dyn BlobSource,
        mut on_progress: impl FnMut(u64),
    ) -> Result<(), Failure> {
        let uploads = format!("{repo}/blobs/uploads/");
        with_retries(async || self.upload(Method::POST, &uploads, blob, source, &mut on_progress).await).await
    }

    /// Removes a blob from `repo`. The registry rejects that while a manifest there uses it.
    pub async fn unlink_blob(&self, repo: &RepoName, blob: Blob) -> Result<(), Failure> {
        self.send(self.request(Method::DELETE, &format!("{repo}/blobs/{}", blob.digest))).await.map(drop)
    }

    async fn upload(
        &self,
        method: Method,
        session: &str,
        blob: Blob,
        source: &dyn BlobSource,
        mut on_progress: impl FnMut(u64),
    ) -> Result<(), Failure> {
        let (count, mut sent) = watch::channel(0);
        let pieces = source
            .open_blob(blob)
            .await?
            .inspect_ok(move |piece| count.send_modify(|sent| *sent += piece.len() as u64));
        let separator = if session.contains('?') { '&' } else { '?' };
        let request = self
            .request(method, &format!("{session}{separator}digest={}", blob.digest))
            .header(CONTENT_TYPE, "application/octet-stream")
            .header(CONTENT_LENGTH, blob.size)
            .body(Body::wrap_stream(pieces));
        let mut sending = pin!(self.client.send(request));
        let reply = loop {
            tokio::select! {
                reply = &mut sending => break reply.map_err(|error| self.client.connection_error(&error))?,
                Ok(()) = sent.changed() => on_progress(*sent.borrow()),
                () = sleep(STALL_MAX) => return Err(self.client.timeout_error().into()),
            }
        };
        self.check_status(reply).await.map(drop)
    }

    /// Pushes a manifest by digest, since a push by tag always uses SHA-256. Returns whether the registry recorded
    /// its order.
    pub async fn push_manifest(
        &self,
        repo: &RepoName,
        manifest: &Manifest,
        bytes: Bytes,
        ManifestOptions { tag, condition, order, visibility }: ManifestOptions<'_>,
    ) -> Result<bool, Failure> {
        let query = tag.map(|tag| format!("?tag={tag}")).unwrap_or_default();
        let path = format!("{repo}/manifests/{}{query}", manifest.file.digest);
        let headers = [
            Some((CONTENT_TYPE, manifest.media_type.clone())),
            order.map(|order| (PUSH_ORDER, order.to_string())),
            visibility.map(|visibility| (VISIBILITY, visibility.to_string())),
            manifest.is_sparse.then(|| (SPARSE, "true".to_owned())),
            condition.map(|condition| match condition {
                TagCondition::Absent => (IF_NONE_MATCH, "*".to_owned()),
                TagCondition::Is(digest) => (IF_MATCH, format!("\"{digest}\"")),
            }),
        ];
        let request = || {
            let request = self.request(Method::PUT, &path);
            headers.iter().flatten().fold(request, |request, (name, value)| request.header(name, value))
        };
        let reply = with_retries(async || self.send(request().body(bytes.clone())).await).await?;
        if tag.is_some() && header(&reply, "oci-tag").is_none() {
            return Err(invalid_response(
                &reply,
                "the tag was not confirmed; check that --server is a Trow node",
            ));
        }
        Ok(reply.headers().contains_key(PUSH_ORDER))
    }
}
