//! Fetches manifests from an upstream. A returned manifest always matches its returned digest and media type.

use std::collections::HashMap;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use serde::de::IgnoredAny;
use trow_api_spec::UpstreamName;
use trow_api_spec::manifest::kind;
use trow_raft_types::{Digest, Reference};

use super::error::UpstreamError;
use super::metrics::RequestKind;
use super::registry::{Registry, RegistryRequest, RegistryResponse, needs_get};

/// The largest manifest, in bytes.
const BYTES_MAX: usize = 4 << 20;
/// All manifest media types, as container runtimes request them.
pub(super) const ACCEPTED: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json, */*";
const DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
/// The longest media type that is accepted.
const MEDIA_TYPE_MAX: usize = 255;

/// A manifest's digest, media type and size, as reported by an upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestInfo {
    /// The requested digest. For a tag, the digest that the upstream reported, or else that of the body.
    pub digest: Digest,
    /// The media type that the upstream reported.
    pub media_type: String,
    /// The size in bytes.
    pub size: u64,
    /// The body, if it had to be fetched to determine the other fields.
    pub bytes: Option<Bytes>,
}

/// A manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The digest of the bytes.
    pub digest: Digest,
    /// The media type declared in the manifest, or else the one that the upstream reported.
    pub media_type: String,
    /// The body, at most 4 MiB.
    pub bytes: Bytes,
}

impl ManifestInfo {
    /// Drops the body, so that it must be fetched by digest. That confirms a digest that was computed from the body.
    #[must_use]
    pub fn without_body(self) -> ManifestInfo {
        ManifestInfo { bytes: None, ..self }
    }
}

impl From<Manifest> for ManifestInfo {
    fn from(manifest: Manifest) -> ManifestInfo {
        let Manifest { digest, media_type, bytes } = manifest;
        ManifestInfo { digest, media_type, size: bytes.len() as u64, bytes: Some(bytes) }
    }
}

/// Resolves a manifest with HEAD, falling back to GET if the response is insufficient.
pub(super) async fn describe(
    registry: &Registry,
    name: &UpstreamName,
    reference: &Reference,
) -> Result<ManifestInfo, UpstreamError> {
    let answer = registry.exchange(request(Method::HEAD, name, reference)).await?;
    if needs_get(&answer.response) {
        // The GET needs a permit of its own.
        drop(answer);
        return fetch(registry, name, reference).await.map(ManifestInfo::from);
    }
    let response = registry.error_for_status(answer)?.response;
    let headers = response.headers();
    let size = headers.get(CONTENT_LENGTH).and_then(|size| size.to_str().ok()?.parse::<u64>().ok());
    let named = header_digest(registry, headers)?;
    let digest = match reference {
        Reference::Digest(digest) => Some(check_digest(registry, digest, named)?),
        Reference::Tag(_) => named,
    };
    match (digest, media_type(headers), size.filter(|size| *size > 0)) {
        (_, _, Some(size)) if size > BYTES_MAX as u64 => {
            Err(registry.bad(format_args!("returned more than {} MiB", BYTES_MAX >> 20)))
        }
        (Some(digest), Some(media_type), Some(size)) => {
            Ok(ManifestInfo { digest, media_type, size, bytes: None })
        }
        _ => fetch(registry, name, reference).await.map(ManifestInfo::from),
    }
}

/// Returns the digest that a response names or contains. A status of 200 is not enough, because a login page has it too.
pub(super) async fn served_digest(
    registry: &Registry,
    name: &UpstreamName,
    reference: &Reference,
) -> Result<Digest, UpstreamError> {
    let answer = registry.exchange(request(Method::HEAD, name, reference)).await?;
    // The response is dropped here, because a GET needs a permit of its own.
    let named = match Some(answer).filter(|answer| !needs_get(&answer.response)) {
        Some(answer) => header_digest(registry, registry.error_for_status(answer)?.response.headers())?,
        None => None,
    };
    match (named, reference) {
        (Some(named), Reference::Tag(_)) => Ok(named),
        (Some(named), Reference::Digest(asked)) if named == *asked => Ok(named),
        _ => Ok(fetch(registry, name, reference).await?.digest),
    }
}

/// Like [`describe`], but starts with GET unless that may count against a pull limit. The result has the body only if
/// it matches a digest from the request or the response headers.
pub(super) async fn describe_with_body(
    registry: &Registry,
    name: &UpstreamName,
    reference: &Reference,
) -> Result<ManifestInfo, UpstreamError> {
    if registry.has_unlimited_pulls() {
        let get = async {
            let answer = registry.get(request(Method::GET, name, reference)).await?;
            let is_checked = matches!(reference, Reference::Digest(_))
                || header_digest(registry, answer.response.headers())?.is_some();
            let info = ManifestInfo::from(read(registry, reference, answer).await?);
            Ok(if is_checked { info } else { info.without_body() })
        };
        match get.await {
            // HEAD can still identify a signed schema 1 manifest, whose digest excludes its signatures.
            Err(UpstreamError::Bad(_) | UpstreamError::NotFound) => {}
            result => return result,
        }
    }
    describe(registry, name, reference).await.map(ManifestInfo::without_body)
}

pub(super) async fn fetch(
    registry: &Registry,
    name: &UpstreamName,
    reference: &Reference,
) -> Result<Manifest, UpstreamError> {
    read(registry, reference, registry.get(request(Method::GET, name, reference)).await?).await
}

/// Reads the manifest in the response to a GET, and checks its digest.
async fn read(
    registry: &Registry,
    reference: &Reference,
    answer: RegistryResponse,
) -> Result<Manifest, UpstreamError> {
    let named = header_digest(registry, answer.response.headers())?;
    let media_type = media_type(answer.response.headers());
    let bytes = registry.read(answer, BYTES_MAX).await?;
    let digest = match (reference, named) {
        (Reference::Digest(digest), named) => check_digest(registry, digest, named)?,
        (Reference::Tag(_), Some(named)) => named,
        (Reference::Tag(_), None) if is_manifest(&bytes) => Digest::sha256(&bytes),
        (Reference::Tag(_), None) => {
            return Err(registry.bad("sent something other than a manifest, such as an error page"));
        }
    };
    if Digest::of(digest.algorithm(), &bytes) != digest {
        return Err(registry.bad(format_args!("sent a manifest whose digest is not {digest}")));
    }
    let media_type = kind::detect(&bytes, media_type.as_deref()).filter(|kind| is_media_type(kind));
    let media_type = media_type.ok_or_else(|| registry.bad("sent a manifest without a media type"))?;
    Ok(Manifest { digest, media_type, bytes })
}

/// Returns whether a body could be a manifest of any format. A proxy may send its error page with status 200.
fn is_manifest(body: &[u8]) -> bool {
    let fields = serde_json::from_slice::<HashMap<String, IgnoredAny>>(body).unwrap_or_default();
    fields.contains_key("schemaVersion") || fields.contains_key("mediaType")
}

fn request<'a>(method: Method, name: &'a UpstreamName, reference: &Reference) -> RegistryRequest<'a> {
    RegistryRequest {
        method,
        kind: RequestKind::Manifest,
        name,
        path: format!("manifests/{reference}"),
        query: String::new(),
        headers: HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(ACCEPTED))]),
        push: None,
    }
}

/// Returns the digest in the response headers. A digest with an unknown algorithm is ignored.
fn header_digest(registry: &Registry, headers: &HeaderMap) -> Result<Option<Digest>, UpstreamError> {
    let Some(value) = headers.get(DIGEST) else { return Ok(None) };
    let text = value.to_str().map_err(|_| registry.bad("sent an invalid Docker-Content-Digest"))?;
    Ok(text.parse().ok())
}

/// Returns the requested digest, or fails if the upstream reported a different one of the same algorithm.
fn check_digest(registry: &Registry, asked: &Digest, named: Option<Digest>) -> Result<Digest, UpstreamError> {
    match named {
        Some(named) if named.algorithm() == asked.algorithm() && named != *asked => {
            Err(registry.bad(format_args!("returned {named} instead of {asked}")))
        }
        _ => Ok(*asked),
    }
}

/// Returns the media type in the response headers, without parameters.
fn media_type(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(CONTENT_TYPE)?.to_str().ok()?;
    let text = value.split(';').next().unwrap_or_default().trim();
    is_media_type(text).then(|| text.to_owned())
}

fn is_media_type(text: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"!#$&-^_.+/".contains(&b);
    let is_plain = text.len() <= MEDIA_TYPE_MAX && text.bytes().all(plain);
    is_plain && text.split('/').filter(|part| !part.is_empty()).count() == 2
}
