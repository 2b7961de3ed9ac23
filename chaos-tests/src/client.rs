//! A distribution API client for one node, which behaves like Docker and containerd.
//!
//! It never retries, so that a history records what really happened. A response of any status is a [`Response`]. A
//! broken connection or a timeout is an [`Unknown`].

use std::fmt;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, stream};
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, LOCATION, RANGE};
use reqwest::{Body, Method, RequestBuilder};
use trow_raft_types::Digest;

use crate::content::{self, Content};

/// The `Accept` header of manifest requests.
const ACCEPTED: &str = "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, application/vnd.docker.distribution.manifest.list.v2+json";

/// The request's outcome is not known.
#[derive(Debug, thiserror::Error)]
#[error("{node}: {what}: {cause}")]
pub struct Unknown {
    /// The node that the request was sent to.
    pub node: String,
    /// The request.
    pub what: String,
    /// The error and its causes.
    pub cause: String,
}

/// A node's HTTP response.
#[derive(Clone, Debug)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
}

impl Response {
    /// Whether the status is 2xx.
    pub fn ok(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Returns a header's value.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the `Trow-Log-Id` header.
    pub fn log_id(&self) -> Option<u64> {
        self.header("trow-log-id")?.parse().ok()
    }

    /// Whether the response is marked as stale.
    pub fn stale(&self) -> bool {
        self.header("warning").is_some_and(|warning| warning.starts_with("299"))
    }

    /// Returns the OCI error code in the body.
    pub fn code(&self) -> Option<String> {
        let body: serde_json::Value = serde_json::from_slice(&self.body).ok()?;
        Some(body["errors"][0]["code"].as_str()?.to_owned())
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let body = String::from_utf8_lossy(&self.body[..self.body.len().min(400)]);
        write!(f, "{} {}", self.status, body.trim())
    }
}

/// The result of a blob download, which is hashed as it streams.
#[derive(Clone, Debug)]
pub struct Pulled {
    /// The HTTP status.
    pub status: u16,
    /// The number of bytes read.
    pub len: u64,
    /// The SHA-256 digest of the body.
    pub digest: Digest,
}

/// A client of one node.
#[derive(Clone, Debug)]
pub struct Client {
    /// The node's name.
    pub node: String,
    base: String,
    authorization: Option<String>,
    http: reqwest::Client,
}

/// Installs the rustls crypto provider. Call this before creating a client.
pub(crate) fn crypto() {
    static CRYPTO: OnceLock<()> = OnceLock::new();
    CRYPTO.get_or_init(|| {
        crate::crypto::install();
    });
}

/// Returns a plain HTTP client with the request timeout `limit`.
pub fn http(limit: Duration) -> reqwest::Client {
    crypto();
    let builder =
        reqwest::Client::builder().no_proxy().connect_timeout(Duration::from_secs(2)).timeout(limit);
    // Otherwise each client would parse the system's CA certificates.
    builder.tls_certs_only([]).build().expect("an HTTP client")
}

type Sent<T> = Result<T, Unknown>;

impl Client {
    /// Creates a client for the node `name`, whose client listener is `address`. Requests time out after a minute.
    pub fn new(name: &str, address: &str) -> Self {
        Client {
            node: name.to_owned(),
            base: format!("http://{address}"),
            authorization: None,
            http: http(Duration::from_secs(60)),
        }
    }

    /// Sets the request timeout, and starts a new connection pool.
    pub fn with_timeout(mut self, limit: Duration) -> Self {
        self.http = http(limit);
        self
    }

    /// Switches to HTTPS, and trusts `ca` for the certificate of `host`.
    pub fn with_tls(mut self, host: &str, ca: &[u8]) -> anyhow::Result<Self> {
        let address: std::net::SocketAddr = self.base.trim_start_matches("http://").parse()?;
        let builder =
            reqwest::Client::builder().no_proxy().timeout(Duration::from_secs(60)).resolve(host, address);
        let builder = builder.connect_timeout(Duration::from_secs(2));
        self.http = builder.tls_certs_only([reqwest::Certificate::from_pem(ca)?]).build()?;
        self.base = format!("https://{host}:{}", address.port());
        Ok(self)
    }

    /// Sets the `Authorization` header of every request.
    pub fn authorized(mut self, authorization: &str) -> Self {
        self.authorization = Some(authorization.to_owned());
        self
    }

    /// Starts building a request. `path` begins with a slash.
    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.http.request(method, format!("{}{path}", self.base));
        match &self.authorization {
            Some(authorization) => request.header(AUTHORIZATION, authorization),
            None => request,
        }
    }

    /// Sends a request and reads the whole response.
    pub async fn send(&self, what: &str, request: RequestBuilder) -> Sent<Response> {
        let unknown = |error: reqwest::Error| self.unknown(what, &error);
        let reply = request.send().await.map_err(unknown)?;
        let (status, headers) = (reply.status().as_u16(), reply.headers().clone());
        let body = reply.bytes().await.map_err(unknown)?;
        Ok(Response { status, headers, body })
    }

    fn unknown(&self, what: &str, error: &dyn std::error::Error) -> Unknown {
        let mut cause = error.to_string();
        let mut next = error.source();
        while let Some(error) = next {
            cause = format!("{cause}: {error}");
            next = error.source();
        }
        Unknown { node: self.node.clone(), what: what.to_owned(), cause }
    }

    /// Starts an upload. The response's `Location` is the upload URL.
    pub async fn start_upload(&self, repo: &str) -> Sent<Response> {
        let path = format!("/v2/{repo}/blobs/uploads/");
        self.send("POST upload", self.request(Method::POST, &path).header("content-length", "0")).await
    }

    /// Pushes by POST and PUT, streaming.
    pub async fn push_blob(&self, repo: &str, content: Content, digest: &Digest) -> Sent<Response> {
        let started = self.start_upload(repo).await?;
        match location(&started) {
            Some(location) if started.status == 202 => self.finish_upload(&location, content, digest).await,
            _ => Ok(started),
        }
    }

    /// Pushes by POST, one streamed PATCH without a length, and PUT, as docker does.
    pub async fn push_blob_by_patch(&self, repo: &str, content: Content, digest: &Digest) -> Sent<Response> {
        let started = self.start_upload(repo).await?;
        let Some(location) = location(&started).filter(|_| started.status == 202) else { return Ok(started) };
        let patched = self.patch(&location, content).await?;
        let Some(location) = self::location(&patched).filter(|_| patched.status == 202) else {
            return Ok(patched);
        };
        self.finish_upload(&location, Content::empty(), digest).await
    }

    /// Like [`Self::push_blob_by_patch`], but spreads the bytes evenly over `takes` to simulate a slow link.
    pub async fn push_blob_slowly(
        &self,
        repo: &str,
        content: Content,
        digest: &Digest,
        takes: Duration,
    ) -> Sent<Response> {
        let started = self.start_upload(repo).await?;
        let Some(location) = location(&started).filter(|_| started.status == 202) else { return Ok(started) };
        let (began, len, mut sent) = (Instant::now(), content.len(), 0);
        let chunks = stream::iter(content.chunks()).then(move |chunk| {
            sent += chunk.len() as u64;
            let due = takes.mul_f64(sent as f64 / len as f64);
            async move {
                tokio::time::sleep(due.saturating_sub(began.elapsed())).await;
                Ok::<_, std::convert::Infallible>(chunk)
            }
        });
        let request = self.request(Method::PATCH, &location).header(CONTENT_TYPE, "application/octet-stream");
        let patched = self.send("PATCH upload", request.body(Body::wrap_stream(chunks))).await?;
        match self::location(&patched) {
            Some(location) if patched.status == 202 => {
                self.finish_upload(&location, Content::empty(), digest).await
            }
            _ => Ok(patched),
        }
    }

    /// Pushes in a single POST.
    pub async fn push_blob_by_post(&self, repo: &str, content: Content, digest: &Digest) -> Sent<Response> {
        let path = format!("/v2/{repo}/blobs/uploads/?digest={digest}");
        let request = self.request(Method::POST, &path).header("content-length", content.len());
        self.send("POST blob", request.header(CONTENT_TYPE, "application/octet-stream").body(body(content)))
            .await
    }

    /// Appends to an upload.
    pub async fn patch(&self, location: &str, content: Content) -> Sent<Response> {
        let request = self.request(Method::PATCH, location).header(CONTENT_TYPE, "application/octet-stream");
        self.send("PATCH upload", request.body(body(content))).await
    }

    /// Completes an upload with its final bytes.
    pub async fn finish_upload(&self, location: &str, content: Content, digest: &Digest) -> Sent<Response> {
        let mark = if location.contains('?') { '&' } else { '?' };
        let request = self.request(Method::PUT, &format!("{location}{mark}digest={digest}"));
        let request =
            request.header("content-length", content.len()).header(CONTENT_TYPE, "application/octet-stream");
        self.send("PUT upload", request.body(body(content))).await
    }

    /// Downloads a blob. An interrupted body is an [`Unknown`].
    pub async fn pull_blob(&self, repo: &str, digest: &Digest) -> Sent<Pulled> {
        self.pull_blob_watched(repo, digest, async |_| ()).await
    }

    /// Like [`Self::pull_blob`], but calls `progress` with the total bytes read after each chunk. Reading pauses until
    /// it returns, so a scenario can stall a transfer mid-body.
    pub async fn pull_blob_watched(
        &self,
        repo: &str,
        digest: &Digest,
        mut progress: impl AsyncFnMut(u64),
    ) -> Sent<Pulled> {
        let unknown = |error: reqwest::Error| self.unknown("GET blob", &error);
        let request = self.request(Method::GET, &format!("/v2/{repo}/blobs/{digest}"));
        let reply = request.send().await.map_err(unknown)?;
        let status = reply.status().as_u16();
        let (mut body, mut hasher, mut len) = (reply.bytes_stream(), content::hasher(), 0);
        while let Some(piece) = body.next().await {
            let piece = piece.map_err(unknown)?;
            hasher.update(&piece);
            len += piece.len() as u64;
            progress(len).await;
        }
        Ok(Pulled { status, len, digest: hasher.finish() })
    }

    /// Like [`Self::pull_blob`], but spreads the blob's `len` bytes evenly over `takes` to simulate a slow link.
    pub async fn pull_blob_slowly(
        &self,
        repo: &str,
        digest: &Digest,
        len: u64,
        takes: Duration,
    ) -> Sent<Pulled> {
        let unknown = |error: reqwest::Error| self.unknown("GET blob", &error);
        let request = self.request(Method::GET, &format!("/v2/{repo}/blobs/{digest}"));
        let reply = request.send().await.map_err(unknown)?;
        let status = reply.status().as_u16();
        let (began, mut body, mut hasher, mut read) =
            (Instant::now(), reply.bytes_stream(), content::hasher(), 0);
        while let Some(piece) = body.next().await {
            let piece = piece.map_err(unknown)?;
            hasher.update(&piece);
            read += piece.len() as u64;
            let due = takes.mul_f64(read as f64 / len as f64);
            tokio::time::sleep(due.saturating_sub(began.elapsed())).await;
        }
        Ok(Pulled { status, len: read, digest: hasher.finish() })
    }

    /// Reads bytes `from..=to` of a blob.
    pub async fn blob_range(&self, repo: &str, digest: &Digest, from: u64, to: u64) -> Sent<Response> {
        let request = self.request(Method::GET, &format!("/v2/{repo}/blobs/{digest}"));
        self.send("GET range", request.header(RANGE, format!("bytes={from}-{to}"))).await
    }

    /// Sends a HEAD request for a blob.
    pub async fn head_blob(&self, repo: &str, digest: &Digest) -> Sent<Response> {
        self.send("HEAD blob", self.request(Method::HEAD, &format!("/v2/{repo}/blobs/{digest}"))).await
    }

    /// Pushes a manifest by tag or digest.
    pub async fn put_manifest(
        &self,
        repo: &str,
        reference: &str,
        media: &str,
        bytes: Bytes,
    ) -> Sent<Response> {
        let request = self.request(Method::PUT, &format!("/v2/{repo}/manifests/{reference}"));
        self.send("PUT manifest", request.header(CONTENT_TYPE, media).body(bytes)).await
    }

    /// Reads a manifest by tag or digest.
    pub async fn manifest(&self, repo: &str, reference: &str) -> Sent<Response> {
        let request = self.request(Method::GET, &format!("/v2/{repo}/manifests/{reference}"));
        self.send("GET manifest", request.header(ACCEPT, ACCEPTED)).await
    }

    /// Lists tags.
    pub async fn tags(&self, repo: &str) -> Sent<Response> {
        self.send("GET tags", self.request(Method::GET, &format!("/v2/{repo}/tags/list"))).await
    }
}

/// Returns the path in `Location`, which may be relative, as Trow sends it, or absolute, as the spec allows.
pub fn location(response: &Response) -> Option<String> {
    let text = response.headers.get(LOCATION)?.to_str().ok()?;
    match text.split_once("://") {
        Some((_, rest)) => Some(rest[rest.find('/')?..].to_owned()),
        None => Some(text.to_owned()),
    }
}

fn body(content: Content) -> Body {
    Body::wrap_stream(stream::iter(content.chunks().map(Ok::<_, std::convert::Infallible>)))
}
