//! Blob upload endpoints (end-4, end-5, end-6, end-13, end-14).
//!
//! This module parses requests and builds responses. [`Blobs`] manages the sessions.

use std::str::FromStr;

use axum::response::{IntoResponse, Response};
use futures::stream;
use http::header::{CONTENT_RANGE, LOCATION, RANGE};
use http::{HeaderMap, HeaderValue, StatusCode};
use serde_json::json;
use trow_api_spec::text::{excerpt, parse_digest};
use trow_api_spec::{Error, Problem};
use trow_raft_types::{Algorithm, Applied, Digest, RepoName};

use super::errors;
use super::storage::{Blobs, UploadError, UploadToken};
use crate::http::body::{ByteStream, RequestBody};
use crate::http::metrics::HttpMetrics;
use crate::http::query::Query;
use crate::http::{headers, range};

/// A request for an upload to `repo`.
pub(super) struct UploadRequest<'a> {
    pub(super) blobs: &'a dyn Blobs,
    pub(super) metrics: &'a HttpMetrics,
    pub(super) repo: &'a RepoName,
    pub(super) actor: &'a str,
}

impl UploadRequest<'_> {
    /// Handles POST, which uploads a whole blob or starts a session.
    pub(super) async fn post(&self, query: &Query, body: RequestBody) -> Result<Response, Error> {
        if let Some(digest) = query.get("digest") {
            let digest = parse_digest(digest)?;
            let token = self.blobs.start(self.repo, Some(digest.algorithm())).await?;
            let body = body.counted(self.metrics.clone());
            return self.finish_monolithic(&token, &digest, body).await;
        }
        let hint = query.get("digest-algorithm").map(Algorithm::from_str).transpose();
        let hint = hint.map_err(|why| {
            Error::new(Problem::DigestInvalid, why.to_string())
                .detail(json!({ "digest-algorithm": query.get("digest-algorithm").map(excerpt) }))
        })?;
        let token = self.blobs.start(self.repo, hint).await?;
        Ok(self.session(StatusCode::ACCEPTED, &token, 0))
    }

    async fn finish_monolithic(
        &self,
        token: &UploadToken,
        digest: &Digest,
        body: ByteStream,
    ) -> Result<Response, Error> {
        let done = self.blobs.finish(self.repo, token, digest, Some(0), body, self.actor).await;
        if done.is_err() {
            // The client has no `Location` with which to resume.
            let _ = self.blobs.cancel(self.repo, token).await;
        }
        self.finished(digest, done)
    }

    /// Handles PATCH, which appends a chunk or streams the whole blob.
    pub(super) async fn patch(
        &self,
        token: &UploadToken,
        request: &HeaderMap,
        body: RequestBody,
    ) -> Result<Response, Error> {
        let at = chunk_start(request, &body)?;
        let body = body.counted(self.metrics.clone());
        let appended = self.blobs.append(self.repo, token, at, body).await;
        let (token, length) = appended.map_err(|error| self.error(token, error))?;
        Ok(self.session(StatusCode::ACCEPTED, &token, length))
    }

    /// Handles PUT, which completes the upload, with or without a final chunk.
    pub(super) async fn put(
        &self,
        token: &UploadToken,
        query: &Query,
        request: &HeaderMap,
        body: RequestBody,
    ) -> Result<Response, Error> {
        let digest = query.get("digest").ok_or_else(|| {
            Error::new(
                Problem::DigestInvalid,
                "completing an upload requires ?digest=<digest of the whole blob>",
            )
            .detail(json!({ "parameter": "digest" }))
        })?;
        let digest = parse_digest(digest)?;
        let at = chunk_start(request, &body)?;
        let body: ByteStream = if body.length == Some(0) {
            Box::pin(stream::empty())
        } else {
            body.counted(self.metrics.clone())
        };
        let done = self.blobs.finish(self.repo, token, &digest, at, body, self.actor).await;
        match done {
            Ok(_) | Err(UploadError::DigestMismatch) => self.finished(&digest, done),
            Err(error) => Err(self.error(token, error)),
        }
    }

    /// Handles GET, which reports the upload's progress.
    pub(super) async fn get(&self, token: &UploadToken) -> Result<Response, Error> {
        let progress = self.blobs.progress(self.repo, token).await;
        let (token, length) = progress.map_err(|error| self.error(token, error))?;
        Ok(self.session(StatusCode::NO_CONTENT, &token, length))
    }

    /// Handles DELETE, which cancels the session. Any caller with its `Location` may do so.
    pub(super) async fn cancel(&self, token: &UploadToken) -> Result<Response, Error> {
        let cancelled = self.blobs.cancel(self.repo, token).await;
        cancelled.map_err(|error| self.error(token, error))?;
        Ok(StatusCode::NO_CONTENT.into_response())
    }

    fn finished(&self, digest: &Digest, done: Result<Applied, UploadError>) -> Result<Response, Error> {
        let applied = done.map_err(|error| match error {
            UploadError::DigestMismatch => Error::from(error).detail(json!({ "digest": digest })),
            error => error.into(),
        })?;
        Ok(headers::created(self.repo, "blobs", digest, errors::outcome(applied)?))
    }

    fn session(&self, status: StatusCode, token: &UploadToken, length: u64) -> Response {
        let mut response = status.into_response();
        headers::put(&mut response, LOCATION, &session_location(self.repo, token));
        headers::put(&mut response, RANGE, &session_range(length));
        headers::put(&mut response, headers::UPLOAD_ID, token.id());
        response
    }

    /// Converts an upload error into a response. For an out-of-order chunk, it tells the client where to resume.
    fn error(&self, token: &UploadToken, error: UploadError) -> Error {
        let UploadError::OutOfOrder { have, token: newer } = &error else {
            let named = json!({ "name": self.repo, "upload": token.id() });
            return match error {
                UploadError::Unknown | UploadError::ClientGone(_) => Error::from(error).detail(named),
                error => error.into(),
            };
        };
        let (have, token) = (*have, newer.as_ref().unwrap_or(token));
        let location = HeaderValue::from_str(&session_location(self.repo, token));
        let range = HeaderValue::from_str(&session_range(have));
        let mut error = Error::from(error).detail(json!({ "have": have }));
        if let (Ok(location), Ok(range)) = (location, range) {
            error = error.header(LOCATION, location).header(RANGE, range);
        }
        error
    }
}

/// Returns the chunk's offset, if the request specifies one.
fn chunk_start(request: &HeaderMap, body: &RequestBody) -> Result<Option<u64>, Error> {
    let Some(value) = request.get(CONTENT_RANGE) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let chunk = range::content_range(text, body.length).map(|(start, _)| Some(start));
    chunk
        .map_err(|error| error.detail(json!({ "contentRange": excerpt(text), "contentLength": body.length })))
}

/// Builds the upload token from the ID in the request's path and the state in its query.
pub(super) fn token(id: &str, query: &Query) -> Result<UploadToken, Error> {
    let state = query.get("_state").unwrap_or_default();
    let unknown = || Error::from(UploadError::Unknown).detail(json!({ "upload": id }));
    UploadToken::new(id, state).ok_or_else(unknown)
}

/// Returns the `Location` of an upload session.
pub(crate) fn session_location(repo: &RepoName, token: &UploadToken) -> String {
    let base = format!("/v2/{repo}/blobs/uploads/{}", token.id());
    if token.state().is_empty() { base } else { format!("{base}?_state={}", token.state()) }
}

/// Returns the `Range` of an upload session with `length` bytes. A range cannot express an empty session, for
/// which clients expect `0-0`.
pub(crate) fn session_range(length: u64) -> String {
    format!("0-{}", length.saturating_sub(1))
}
