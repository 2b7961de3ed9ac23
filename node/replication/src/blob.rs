//! Copies one blob, through the same path as an upload.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::time::sleep;
use trow_api_oci::{ByteStream, UploadError};
use trow_cache::upstream::{BlobStream, UnavailableCause, UpstreamError};
use trow_raft_types::{Command, Digest, Outcome, Reference, RepoName};

use crate::error::CopyError;
use crate::repository::Repo;

/// The delays before a download is resumed, in seconds. They start over once it makes progress.
const RESUME_DELAYS: [u64; 4] = [0, 1, 2, 4];
/// The size of the largest blob that needs no download slot, in bytes. Such a blob would mostly use its slot to wait
/// for the commit, and would queue behind large layers. The remote's `concurrency` still applies.
const SMALL_BLOB_MAX: u64 = 1 << 20;
/// The number of downloaded blobs that are remembered. That matters only until their manifests are stored.
const DOWNLOADED_MAX: usize = 20_000;

/// Makes a blob available in the local repository. Returns the number of bytes downloaded, or `None` if neither side
/// has the blob.
pub(crate) async fn copy(repo: &Repo, digest: Digest, size: u64) -> Result<Option<u64>, CopyError> {
    let (cx, check_size) = (&repo.rule.cx, |found| check_size(&digest, found, size));
    let _lock = cx.lock_blob(digest).await;
    if let Some(found) = repo.local_blob(&digest)? {
        return check_size(found).map(|()| Some(0));
    }
    let stored = repo.view().blob(&digest)?.filter(|blob| !blob.lost);
    if let Some((stored, from)) = stored.zip(copied_to(repo, &digest)?) {
        // Without this, a manifest at the source could claim any blob of another team.
        if repo.remote()?.blob_size(&repo.source, &digest).await?.is_none() {
            return Ok(None);
        }
        check_size(stored.size)?;
        let mount = Command::MountBlob { from, to: repo.local.clone(), digest };
        if cx.metadata.propose(&repo.rule.actor(), mount).await?.outcome == Outcome::Done {
            return Ok(Some(0));
        }
    }
    let _permit = if size > SMALL_BLOB_MAX { Some(repo.rule.downloads.acquire().await) } else { None };
    // The primary has enforced the quotas.
    if !repo.rule.is_secondary() {
        let quota = cx.quotas.check_upload(&cx.metadata, None, &repo.local, size).await;
        quota.map_err(|error| CopyError::Rejected(error.message().to_owned()))?;
    }
    let Some(body) = repo.remote()?.blob(&repo.source, &digest, 0).await? else { return Ok(None) };
    body.size.map_or(Ok(()), check_size)?;
    upload(Download { repo: repo.clone(), digest, size, offset: 0, body: Some(body) }).await?;
    let mut downloaded = repo.rule.remote()?.downloaded.lock();
    if downloaded.len() >= DOWNLOADED_MAX {
        downloaded.clear();
    }
    downloaded.insert(digest);
    Ok(Some(size))
}

/// Returns a repository of the rule that has the blob from the source. For any other blob, such as one that was pushed
/// only here, the source must send the content.
fn copied_to(repo: &Repo, blob: &Digest) -> Result<Option<RepoName>, CopyError> {
    let is_downloaded = repo.rule.remote()?.downloaded.lock().contains(blob);
    let (view, record) = (repo.view(), repo.rule.record()?);
    for other in view.repos_of(blob)? {
        let is_copy = |manifest: &Digest| {
            Ok(view.seen(&record, &other, &Reference::Digest(*manifest))?.is_some_and(|seen| !seen.is_local))
        };
        if Repo::new(&repo.rule, &other)?.is_some()
            && (is_downloaded || view.any_manifest_referencing(&other, blob, is_copy)?)
        {
            return Ok(Some(other));
        }
    }
    Ok(None)
}

/// Completes a purge that these blobs' downloads have overtaken since the log index `began`. Blobs in use are kept.
pub(crate) async fn purge_again(repo: &Repo, blobs: &[Digest], began: u64) -> Result<(), CopyError> {
    for blob in blobs {
        if repo.purged_at(blob)? > began && repo.view().blob(blob)?.is_some() {
            let purge = Command::Purge { manifests: Vec::new(), blobs: vec![*blob] };
            repo.rule.cx.metadata.propose(&repo.rule.actor(), purge).await?;
        }
    }
    Ok(())
}

async fn upload(download: Download) -> Result<(), CopyError> {
    let (repo, digest) = (download.repo.clone(), download.digest);
    let (blobs, failure) = (&repo.rule.cx.blobs, Arc::new(OnceLock::new()));
    let convert = |error| match error {
        UploadError::DigestMismatch => {
            let remote = &repo.rule.rule.remote;
            CopyError::Remote(UpstreamError::Bad(format!(
                "remote {remote}: the blob {digest} has the wrong content"
            )))
        }
        UploadError::TooLarge { .. } => {
            CopyError::Rejected(format!("{digest}: {error}; raise uploads.max_bytes"))
        }
        other => {
            failure.get().cloned().unwrap_or(CopyError::Local(format!("failed to store a blob: {other}")))
        }
    };
    let token = blobs.start(&repo.local, Some(digest.algorithm())).await.map_err(convert)?;
    // This also frees the session if the task is cancelled.
    let session = scopeguard::guard((blobs.clone(), repo.local.clone(), token), |(blobs, repo, token)| {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { blobs.cancel(&repo, &token).await });
        }
    });
    let body = download.into_stream(failure.clone());
    let applied = blobs.finish(&repo.local, &session.2, &digest, Some(0), body, &repo.rule.actor()).await;
    match applied.map_err(convert)?.outcome {
        Outcome::Done => drop(scopeguard::ScopeGuard::into_inner(session)),
        Outcome::Rejected(why) => return Err(CopyError::Local(format!("failed to store a blob: {why}"))),
    }
    Ok(())
}

/// A download that resumes by range, so that the upload does not notice an interruption.
struct Download {
    repo: Repo,
    digest: Digest,
    size: u64,
    /// The number of bytes passed on.
    offset: u64,
    /// The current response. Its `from` is the offset of its next byte.
    body: Option<BlobStream>,
}

impl Download {
    /// Converts the download to a stream, which stores the cause of its error in `failure`.
    fn into_stream(self, failure: Arc<OnceLock<CopyError>>) -> ByteStream {
        Box::pin(stream::try_unfold((self, failure), |(mut download, failure)| async move {
            match download.next().await {
                Ok(chunk) => Ok(chunk.map(|chunk| (chunk, (download, failure)))),
                Err(error) => Err(io::Error::other(failure.get_or_init(|| error).to_string())),
            }
        }))
    }

    async fn next(&mut self) -> Result<Option<Bytes>, CopyError> {
        let mut delays = RESUME_DELAYS.into_iter();
        while self.offset < self.size {
            match (self.read().await, delays.next()) {
                (Err(CopyError::Remote(UpstreamError::Unavailable { .. })), Some(seconds)) => {
                    sleep(Duration::from_secs(seconds)).await;
                }
                (result, _) => return result.map(Some),
            }
        }
        Ok(None)
    }

    async fn read(&mut self) -> Result<Bytes, CopyError> {
        let (remote, digest) = (self.repo.rule.remote()?, self.digest);
        let mut body = match self.body.take() {
            Some(body) => body,
            None => remote
                .background
                .blob(&self.repo.source, &digest, self.offset)
                .await?
                .ok_or_else(|| absent(&digest))?,
        };
        while let Some(Ok(chunk)) = body.body.next().await {
            remote.bandwidth.take(chunk.len()).await;
            // A registry that ignores ranges sends the blob from its start.
            let wanted = self.offset - body.from..self.size - body.from;
            body.from += chunk.len() as u64;
            if body.from > self.offset {
                let chunk = chunk.slice(wanted.start as usize..wanted.end.min(chunk.len() as u64) as usize);
                (self.offset, self.body) = (self.offset + chunk.len() as u64, Some(body));
                return Ok(chunk);
            }
        }
        let why = format!("remote {}: the download of {digest} was interrupted", self.repo.rule.rule.remote);
        Err(UpstreamError::Unavailable { why, retry: Duration::ZERO, cause: UnavailableCause::Other }.into())
    }
}

/// Fails unless a blob has the size that its manifest declares.
pub(crate) fn check_size(digest: &Digest, found: u64, declared: u64) -> Result<(), CopyError> {
    let why = || format!("the blob {digest} has {found} bytes, but its manifest says {declared}");
    if found == declared { Ok(()) } else { Err(CopyError::Broken(why())) }
}

/// Returns the error for a blob that an image needs and the source lacks.
pub(crate) fn absent(digest: &Digest) -> CopyError {
    CopyError::Broken(format!("the source lacks the blob {digest}"))
}
