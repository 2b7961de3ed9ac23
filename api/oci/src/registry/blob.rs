//! Blob endpoints for this registry's own repositories (end-2, end-10): GET with ranges, HEAD and DELETE.
//!
//! A repository contains only the blobs that are linked to it, regardless of what else the node stores.

pub(crate) mod multipart;
pub(crate) mod reply;

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures::{FutureExt, StreamExt, stream};
use http::{HeaderMap, HeaderValue, StatusCode};
use serde_json::json;
use trow_api_spec::{Error, Problem};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Command, Digest, RepoName};

use super::link_grace::LinkGrace;
use super::metadata_reader::MetadataReader;
use super::propose::propose_everywhere;
use super::storage::{Blobs, ByteStream, ReadBlobError};
use crate::http::metrics::HttpMetrics;
use crate::http::range::ByteRanges;
use crate::http::{etag, headers};
use multipart::Multipart;

/// Returns the size of a blob if it is linked in the repository. A lost blob counts as missing.
pub fn visible_size(view: &View, repo: &RepoName, digest: &Digest) -> Result<Option<u64>, StateError> {
    if view.link(repo, digest)?.is_none() {
        return Ok(None);
    }
    Ok(view.blob(digest)?.filter(|blob| !blob.lost).map(|blob| blob.size))
}

fn unknown(repo: &RepoName, digest: &Digest, log_index: u64) -> Error {
    Error::new(Problem::BlobUnknown, "blob not found in the repository")
        .detail(json!({ "name": repo, "digest": digest }))
        .header(headers::LOG_ID, HeaderValue::from(log_index))
}

/// Handles HEAD. A client that gets 200 skips the upload, so the blob must be kept until its manifest arrives.
pub(super) async fn head(
    reader: &MetadataReader,
    link_grace: &LinkGrace,
    (repo, digest): (&RepoName, &Digest),
    request: &HeaderMap,
) -> Result<Response, Error> {
    let look = |view: &View| match visible_size(view, repo, digest)? {
        Some(size) => Ok(Some((size, link_grace.needs_renewal(view, repo, digest)?))),
        None => Ok(None),
    };
    let found = reader.by_digest(look).await?;
    let (size, needs_renewal) = found.value.ok_or_else(|| unknown(repo, digest, found.log_index))?;
    if needs_renewal && !Box::pin(link_grace.renew(repo, digest)).await {
        return Err(Error::new(
            Problem::Unavailable,
            "the cluster is too busy to protect this blob from garbage collection; try again",
        ));
    }
    if needs_renewal {
        // The blob may have been garbage collected just before the renewal.
        let found = reader.by_digest(look).await?;
        found.value.ok_or_else(|| unknown(repo, digest, found.log_index))?;
    }
    if etag::is_not_modified(request, digest) {
        return Ok(etag::not_modified(digest));
    }
    Ok(reply::reply(StatusCode::OK, digest, size, Body::empty()))
}

/// Handles GET of the whole blob, one range or several ranges.
pub(super) async fn get(
    reader: &MetadataReader,
    blobs: &Arc<dyn Blobs>,
    metrics: &HttpMetrics,
    (repo, digest): (&RepoName, &Digest),
    request: &HeaderMap,
) -> Result<Response, Error> {
    let found = reader.by_digest(|view| visible_size(view, repo, digest)).await?;
    let size = found.value.ok_or_else(|| unknown(repo, digest, found.log_index))?;
    if etag::is_not_modified(request, digest) {
        return Ok(etag::not_modified(digest));
    }
    let ranges = ByteRanges::parse(reply::requested_range(request, digest), size);
    let part = ranges.first(size).ok_or_else(|| reply::range_not_satisfiable(size))?;
    let stream = blobs.open(digest, size, part.clone()).await?;
    let stream = first_bytes(stream, part.is_empty()).await?;
    if let ByteRanges::Several(ranges) = ranges {
        let (blobs, digest) = (Arc::clone(blobs), *digest);
        let open = move |part| {
            let blobs = Arc::clone(&blobs);
            async move { blobs.open(&digest, size, part).await.map_err(io::Error::other) }.boxed()
        };
        return Ok(Multipart { digest, size, ranges }.into_response(stream, open, metrics));
    }
    let body = reply::body(stream, metrics.clone(), *digest);
    Ok(reply::full_or_partial(size, part, matches!(ranges, ByteRanges::One(_)), digest, body))
}

/// Waits for the first chunk, so that an early error can still be reported in the response status.
async fn first_bytes(mut stream: ByteStream, is_empty: bool) -> Result<ByteStream, Error> {
    if is_empty {
        return Ok(stream);
    }
    let first = stream.next().await.unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()));
    let first = first.map_err(|cause| {
        tracing::warn!(%cause, "failed to read blob from any replica");
        Error::from(ReadBlobError::NotHere)
    })?;
    Ok(Box::pin(stream::iter([Ok(first)]).chain(stream)))
}

/// Handles DELETE, which unlinks the blob from this repository only.
pub(super) async fn delete(
    metadata: &Metadata,
    actor: &str,
    repo: RepoName,
    digest: Digest,
) -> Result<Response, Error> {
    let named = json!({ "name": &repo, "digest": digest });
    let index = propose_everywhere(metadata, actor, Command::DeleteLink { repo, digest }).await;
    let index = index.map_err(|error| match error.problem() {
        Problem::ManifestUnknown => error.with_problem(Problem::BlobUnknown).detail(named),
        Problem::InUse => error.detail(named),
        _ => error,
    })?;
    let mut response = StatusCode::ACCEPTED.into_response();
    headers::log_id(&mut response, index);
    Ok(response)
}
