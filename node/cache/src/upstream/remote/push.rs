//! Pushes blobs and manifests to a remote.

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method};
use reqwest::Response;
use trow_raft_types::{Digest, Reference, RepoName};

use super::{OpenBlob, Remote};
use crate::upstream::error::UpstreamError;
use crate::upstream::manifests::ACCEPTED;
use crate::upstream::metrics::RequestKind;
use crate::upstream::registry::{Push, RegistryRequest};
use crate::upstream::request_body::RequestBody;

/// One request of a push.
struct Step<'a> {
    method: Method,
    kind: RequestKind,
    repo: &'a RepoName,
    /// The path relative to the repository.
    path: String,
    headers: HeaderMap,
    push: Push,
}

impl<'a> Step<'a> {
    fn new(method: Method, kind: RequestKind, repo: &'a RepoName, path: String) -> Step<'a> {
        Step { method, kind, repo, path, headers: HeaderMap::new(), push: Push::default() }
    }

    fn with_body(mut self, content_type: HeaderValue, body: RequestBody) -> Step<'a> {
        self.headers.insert(CONTENT_TYPE, content_type);
        self.push.body = Some(body);
        self
    }
}

impl Remote {
    /// Returns whether a reference is known to resolve to `digest`. Unlike [`Remote::resolve`], this works before the
    /// repository exists.
    ///
    /// # Errors
    /// See [`UpstreamError`], here and in the other methods.
    pub async fn has_manifest(
        &self,
        repo: &RepoName,
        reference: &Reference,
        digest: &Digest,
    ) -> Result<bool, UpstreamError> {
        let mut step = Step::new(Method::HEAD, RequestKind::Manifest, repo, format!("manifests/{reference}"));
        step.headers.insert(ACCEPT, HeaderValue::from_static(ACCEPTED));
        let Some(response) = self.send(step).await? else { return Ok(false) };
        let found = response.headers().get("docker-content-digest");
        Ok(found.map_or(matches!(reference, Reference::Digest(_)), |found| *found == digest.to_string()))
    }

    /// Uploads a blob in one request, which every registry supports. Returns false if the remote already has it.
    pub async fn push_blob(
        &self,
        repo: &RepoName,
        digest: &Digest,
        size: u64,
        open: OpenBlob,
    ) -> Result<bool, UpstreamError> {
        if self
            .send(Step::new(Method::HEAD, RequestKind::Blob, repo, format!("blobs/{digest}")))
            .await?
            .is_some()
        {
            return Ok(false);
        }
        let step = |method| Step::new(method, RequestKind::Blob, repo, "blobs/uploads/".to_owned());
        let binary = HeaderValue::from_static("application/octet-stream");
        let started = self
            .write(step(Method::POST).with_body(binary.clone(), RequestBody::Bytes(Bytes::new())))
            .await?;
        let target = self.registries.registry(&self.name_of(repo)?)?.transport().upload_target(&started);
        let mut upload = step(Method::PUT).with_body(binary, RequestBody::Blob { open, size });
        upload.push.url = self.found(target, format_args!("{repo}/{}", upload.path))?;
        if let Some(url) = &mut upload.push.url {
            url.query_pairs_mut().append_pair("digest", &digest.to_string());
        }
        self.write(upload).await.map(|_| true)
    }

    /// Stores a manifest. Returns whether the remote has added it to the referrers of its subject.
    pub async fn push_manifest(
        &self,
        repo: &RepoName,
        reference: &Reference,
        media_type: &str,
        bytes: Bytes,
    ) -> Result<bool, UpstreamError> {
        let bad = |why: String| UpstreamError::Bad(format!("remote {}: {why}", self.name));
        let media_type = HeaderValue::from_str(media_type)
            .map_err(|_| bad("the media type is no valid header".to_owned()))?;
        let step = Step::new(Method::PUT, RequestKind::Manifest, repo, format!("manifests/{reference}"));
        let response = self.write(step.with_body(media_type, RequestBody::Bytes(bytes))).await?;
        Ok(response.headers().contains_key("oci-subject"))
    }

    async fn write(&self, step: Step<'_>) -> Result<Response, UpstreamError> {
        let (repo, method, path) = (step.repo, step.method.clone(), step.path.clone());
        let expected = if method == Method::POST { 202 } else { 201 };
        let failed = |why: &str| {
            UpstreamError::Bad(format!("remote {}: {why} (request: {method} /v2/{repo}/{path})", self.name))
        };
        match self.send(step).await? {
            // The login page of a proxy is no confirmation.
            Some(response) if response.status().as_u16() == expected => Ok(response),
            Some(response) => {
                Err(failed(&format!("returned {} instead of {expected}", response.status().as_u16())))
            }
            None => Err(failed("returned 404; some registries require creating the repository first")),
        }
    }

    /// Returns a successful response, or `None` for 404.
    async fn send(
        &self,
        Step { method, kind, repo, path, headers, push }: Step<'_>,
    ) -> Result<Option<Response>, UpstreamError> {
        let (name, is_head) = (self.name_of(repo)?, method == Method::HEAD);
        let request = RegistryRequest {
            method,
            kind,
            name: &name,
            path: path.clone(),
            query: String::new(),
            headers,
            push: Some(push),
        };
        let registry = self.registries.registry(&name)?;
        let result = async {
            match registry.exchange(request).await? {
                sent if sent.response.status().is_success() => Ok(sent.response),
                // Some registries deny what does not exist, or lack HEAD. If this is a real error, the write explains it.
                sent if is_head && matches!(sent.response.status().as_u16(), 400..=405) => {
                    Err(UpstreamError::NotFound)
                }
                sent => registry.error_with_detail(sent).await.map(|sent| sent.response),
            }
        };
        self.found(result.await, format_args!("{repo}/{path}"))
    }
}
