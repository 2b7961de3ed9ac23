//! Resolving and fetching a manifest in one request.

use axum::response::Response;
use http::Method;
use trow_raft_types::Digest;

use super::fake::{Fake, MANIFEST, Seen, manifest, name, registries, status, tag, with};
use crate::upstream::{HostSettings, ManifestInfo, Purpose, UpstreamError};

const BODY: &str = "{\"schemaVersion\":2}";
const OTHER_BODY: &str = "{\"schemaVersion\":2 }";

/// Resolves the tags `0`, `1` and so on. Returns the last result and the methods of all requests.
async fn resolve(
    tags: usize,
    respond: impl Fn(Seen) -> Response + Send + Sync + 'static,
) -> (Result<ManifestInfo, UpstreamError>, Vec<String>) {
    let fake = Fake::start(respond).await;
    let client = registries(HostSettings { purpose: Purpose::Background, ..fake.settings() });
    let mut last = Err(UpstreamError::NotFound);
    for number in 0..tags {
        last = client.manifest_info_with_body(&name("app"), &tag(&number.to_string())).await;
    }
    (last, fake.seen().iter().map(|seen| seen.method.to_string()).collect())
}

#[tokio::test]
async fn one_request_is_enough_after_the_registry_has_served_a_manifest_without_a_limit() {
    let (last, methods) = resolve(3, |_| manifest(BODY)).await;
    assert_eq!(methods, ["HEAD", "GET", "GET"]);
    assert_eq!(last.unwrap().bytes.unwrap(), BODY);
}

#[tokio::test]
async fn a_miss_does_not_show_that_there_is_no_limit() {
    let (_, methods) = resolve(2, |_| status(404)).await;
    assert_eq!(methods, ["HEAD", "HEAD"]);
}

#[tokio::test]
async fn no_pull_is_spent_on_resolving_once_any_response_has_announced_a_limit() {
    let (_, methods) = resolve(4, |seen| {
        let mut response = manifest(BODY);
        if seen.path.ends_with("/1") {
            response.headers_mut().insert("ratelimit-remaining", "90;w=21600".parse().unwrap());
        }
        response
    })
    .await;
    assert_eq!(methods, ["HEAD", "GET", "HEAD", "HEAD"]);
}

#[tokio::test]
async fn a_body_without_a_digest_header_is_never_returned() {
    for tags in [1, 2] {
        let (last, _) = resolve(tags, |_| with(200, &[("content-type", MANIFEST)], BODY)).await;
        let info = last.unwrap();
        assert_eq!((info.digest, info.bytes), (Digest::sha256(BODY.as_bytes()), None), "{tags}");
    }
}

#[tokio::test]
async fn head_decides_if_the_body_is_wrong_or_missing() {
    for code in [200, 404] {
        let digest = Digest::sha256(BODY.as_bytes());
        let (last, _) = resolve(2, move |seen| match seen.method {
            Method::GET => {
                let headers = [("content-type", MANIFEST), ("docker-content-digest", &digest.to_string())];
                with(code, &headers, OTHER_BODY)
            }
            _ => manifest(BODY),
        })
        .await;
        let info = last.unwrap();
        assert_eq!((info.digest, info.bytes), (digest, None), "{code}");
    }
}
