//! Entity tags and conditional reads (RFC 9110, section 13.1.2).
//!
//! The entity tag is the quoted digest. It is strong, because the content of a digest never changes. A manifest
//! read by tag has the entity tag of the manifest that the tag currently points to.

use std::fmt::Write as _;

use axum::body::Body;
use axum::response::Response;
use http::header::{ETAG, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue, StatusCode};
use trow_raft_types::Digest;

use crate::http::headers;

/// Returns the entity tag for `digest`.
pub(crate) fn from_digest(digest: &Digest) -> String {
    let mut tag = String::with_capacity(r#""sha512:""#.len() + 128);
    let _ = write!(tag, "\"{digest}\"");
    tag
}

/// Returns whether `If-None-Match` matches `digest`. The header may be `*` or a list of strong, weak or
/// unquoted entity tags.
pub(crate) fn is_not_modified(request: &HeaderMap, digest: &Digest) -> bool {
    if !request.contains_key(IF_NONE_MATCH) {
        return false;
    }
    let tag = from_digest(digest);
    let values = request.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    let mut listed = values.flat_map(|value| value.split(',')).map(str::trim);
    listed.any(|one| {
        let one = one.strip_prefix("W/").unwrap_or(one);
        one == "*" || one == tag || tag.trim_matches('"') == one
    })
}

/// Builds a 304 response with the entity tag and digest of the full response.
pub(crate) fn not_modified(digest: &Digest) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NOT_MODIFIED;
    put(&mut response, digest);
    response
}

/// Adds `ETag` and `Docker-Content-Digest`.
pub(crate) fn put(response: &mut Response, digest: &Digest) {
    let tag = from_digest(digest);
    if let Ok(value) = HeaderValue::from_str(&tag) {
        response.headers_mut().insert(ETAG, value);
    }
    headers::put(response, headers::CONTENT_DIGEST, tag.trim_matches('"'));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listed_tag_is_known_however_it_is_written() {
        let (digest, other) = (Digest::sha256(b"x"), Digest::sha256(b"y"));
        let known = |values: &[&str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(IF_NONE_MATCH, value.parse().unwrap());
            }
            is_not_modified(&headers, &digest)
        };
        let tag = from_digest(&digest);
        for one in [tag.as_str(), &format!("W/{tag}"), &digest.to_string(), "*", &format!("\"a\", {tag}")] {
            assert!(known(&[one]), "{one}");
        }
        assert!(known(&[&from_digest(&other), &tag]));
        for one in ["", "\"\"", &from_digest(&other), &tag[..70], &tag.to_uppercase()] {
            assert!(!known(&[one]), "{one}");
        }
        assert!(!known(&[]));
    }
}
