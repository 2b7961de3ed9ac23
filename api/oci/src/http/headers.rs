//! Response headers shared by several endpoints.

use axum::response::{IntoResponse, Response};
use http::header::{LINK, LOCATION, WARNING};
use http::{HeaderName, HeaderValue, StatusCode};
use trow_raft_types::{Digest, RepoName};

/// The index of the log entry that made the change, or the applied index at the time of a read.
pub const LOG_ID: HeaderName = HeaderName::from_static("trow-log-id");
/// A manifest's or tag's position in the push order. Set by imports, and returned on [`WANT_PUSH_ORDER`].
pub const PUSH_ORDER: HeaderName = HeaderName::from_static("trow-push-order");
/// Requests [`PUSH_ORDER`] with a manifest.
pub const WANT_PUSH_ORDER: HeaderName = HeaderName::from_static("trow-want-push-order");
/// Requests the headers that `trow export` and `trow import` need, which are the next five.
pub const WANT_DETAILS: HeaderName = HeaderName::from_static("trow-want-details");
/// The cluster's feature level.
pub const FEATURE_LEVEL: HeaderName = HeaderName::from_static("trow-feature-level");
/// Confirms that `ns=` is one of this registry's own hostnames.
pub const OWN_HOST: HeaderName = HeaderName::from_static("trow-own-host");
/// Set on a response with details if the registry has no accounts, and anyone can push to it.
pub const OPEN_REGISTRY: HeaderName = HeaderName::from_static("trow-open-registry");
/// Whether the caller can write a tag: `allowed`, `immutable`, `create-only` or `denied`.
pub const WRITE_ACCESS: HeaderName = HeaderName::from_static("trow-write-access");
/// Whether a manifest requires a login. Also set by imports.
pub const VISIBILITY: HeaderName = HeaderName::from_static("trow-visibility");
/// Marks an index that is stored without some of its platforms. Also set by imports.
pub const SPARSE: HeaderName = HeaderName::from_static("trow-sparse");
/// Asks that a request for a manifest does not count as a pull for retention or the expiry of cached manifests.
pub const IGNORE_PULL: HeaderName = HeaderName::from_static("trow-ignore-pull");
/// Marks a request of a mirror's client that does not fall back to the upstream registry.
pub const STRICT_MIRROR: HeaderName = HeaderName::from_static("trow-strict-mirror");
/// Marks a request whose credentials are those of its host, and not of the Pod that pulls.
pub(crate) const HOST_LOGIN: HeaderName = HeaderName::from_static("trow-host-login");
/// Marks a request of another cluster's replication rule. It is served only with a quorum, is never relayed, and does
/// not count as a pull.
pub const REPLICATION: HeaderName = HeaderName::from_static("trow-replication");
/// Reports to a replication rule that a list is affected by a migration, and its progress.
pub const MIGRATION: HeaderName = HeaderName::from_static("trow-migration");
/// Makes the deletion of a manifest fail if a tag or an index started to reference it after this log index.
pub const IF_UNCHANGED_SINCE: HeaderName = HeaderName::from_static("trow-if-unchanged-since");
/// The digest of the served or stored content.
pub const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
/// Confirms that the `subject` of a pushed manifest was processed.
pub(crate) const SUBJECT: HeaderName = HeaderName::from_static("oci-subject");
/// The tags that a push set.
pub(crate) const TAG: HeaderName = HeaderName::from_static("oci-tag");
/// The filters that were applied to a list of referrers.
pub(crate) const FILTERS: HeaderName = HeaderName::from_static("oci-filters-applied");
/// The `ns=` value that was applied.
pub(crate) const NAMESPACE: HeaderName = HeaderName::from_static("oci-namespace");
/// The ID of an upload session, which Docker clients log.
pub(crate) const UPLOAD_ID: HeaderName = HeaderName::from_static("docker-upload-uuid");
/// Tells nginx not to buffer a response. It would delay progress lines, and stop reading a large blob until this node
/// times out.
pub(crate) const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// The number of headers to preallocate, which is enough for a typical pull response.
pub(crate) const PULL_HEADER_CAPACITY: usize = 12;

/// Appends a header. The value is built from parsed input, so it should be visible ASCII.
pub(crate) fn put(response: &mut Response, name: HeaderName, text: &str) {
    match HeaderValue::from_str(text) {
        Ok(value) => drop(response.headers_mut().append(name, value)),
        Err(_) => {
            tracing::warn!(%name, "omitted response header with a non-ASCII value")
        }
    }
}

/// Sets `Trow-Log-Id`.
pub(crate) fn log_id(response: &mut Response, index: u64) {
    response.headers_mut().insert(LOG_ID, HeaderValue::from(index));
}

/// Adds `Docker-Content-Digest`.
pub(crate) fn digest(response: &mut Response, digest: &Digest) {
    put(response, CONTENT_DIGEST, &digest.to_string());
}

/// Returns the value of `Docker-Content-Digest`.
pub(crate) fn served_digest(response: &Response) -> Option<Digest> {
    response.headers().get(CONTENT_DIGEST)?.to_str().ok()?.parse().ok()
}

/// Adds `Warning`, if there is one.
pub(crate) fn warning(response: &mut Response, warning: Option<HeaderValue>) {
    if let Some(value) = warning {
        response.headers_mut().append(WARNING, value);
    }
}

/// Adds a `Warning` that the response may be stale. `why` may contain text from upstream registries.
pub(crate) fn stale(response: &mut Response, why: Option<&str>) {
    add_warning(response, "stale", why);
}

/// Adds a `Warning` header about `topic`, if there is a reason.
pub(crate) fn add_warning(response: &mut Response, topic: &str, why: Option<&str>) {
    let Some(why) = why else { return };
    // The text goes into a quoted string, so quotes and backslashes are replaced.
    let plain = |c: char| match c {
        '"' => '\'',
        ' '..='~' if c != '\\' => c,
        _ => '?',
    };
    let text: String = why.chars().map(plain).take(WARNING_MAX).collect();
    warning(response, HeaderValue::try_from(format!("299 - \"{topic}: {text}\"")).ok());
}

/// Maximum length of a warning, in characters.
const WARNING_MAX: usize = 500;

/// Builds the 201 response for content added by the log entry `index`. `kind` is `blobs` or `manifests`.
pub(crate) fn created(repo: &RepoName, kind: &str, content: &Digest, index: u64) -> Response {
    let mut response = StatusCode::CREATED.into_response();
    put(&mut response, LOCATION, &format!("/v2/{repo}/{kind}/{content}"));
    digest(&mut response, content);
    log_id(&mut response, index);
    response
}

/// Adds a `Link` to the next page: `path` with `parameters`, which this function percent-encodes.
pub(crate) fn next_page(response: &mut Response, path: &str, parameters: &[(&str, &str)]) {
    let query: Vec<String> =
        parameters.iter().map(|(name, value)| format!("{name}={}", percent_encode(value))).collect();
    put(response, LINK, &format!("<{path}?{}>; rel=\"next\"", query.join("&")));
}

fn percent_encode(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~' | b':') {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}
