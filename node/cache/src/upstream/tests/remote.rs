//! The client of replication rules: catalog tokens, rate limits and error messages.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::response::Response;
use trow_raft_types::{Digest, RepoName};

use super::fake::{Fake, Seen, host_named, manifest, status, tag, with};
use crate::upstream::remote::{Remote, RemoteSettings};
use crate::upstream::{HostSettings, Purpose, UpstreamError};

fn remote(connection: HostSettings) -> Remote {
    let settings =
        RemoteSettings { host: host_named("registry.test"), connection, bandwidth: 0, min_free: 0 };
    Remote::new("old", &settings, Purpose::Background, None)
}

fn app() -> RepoName {
    "app".parse().unwrap()
}

fn challenge(seen: &Seen, scope: &str) -> Response {
    let header = format!("Bearer realm=\"http://{}/token\"{scope}", seen.header("host"));
    with(401, &[("www-authenticate", &header)], "")
}

#[tokio::test]
async fn the_catalog_is_read_with_the_scope_of_its_challenge_or_without_one() {
    let zot = (",scope=\"repository::pull\"", "scope=repository%3A%3Apull");
    let (quay, greedy) = (("", ""), (",scope=\"repository:app:push\"", ""));
    for (scope, accepted) in [zot, quay, greedy] {
        let fake = Fake::start(move |seen| match (seen.path.as_str(), seen.header("authorization")) {
            ("/token", _) if seen.query == accepted => with(200, &[], r#"{"token":"catalog"}"#),
            ("/token", _) if seen.query.contains("app%3Apull") => with(200, &[], r#"{"token":"app"}"#),
            ("/token", _) => status(400),
            ("/v2/_catalog", "Bearer catalog") => with(200, &[], r#"{"repositories":["app"]}"#),
            ("/v2/_catalog", _) => challenge(&seen, scope),
            (_, "Bearer app") => with(200, &[], r#"{"tags":[]}"#),
            _ => challenge(&seen, ""),
        })
        .await;
        let (fresh, used) = (remote(fake.settings()), remote(fake.settings()));
        used.tags(&app()).await.unwrap();
        for client in [fresh, used] {
            assert_eq!(client.catalog().await.unwrap().unwrap().names, ["app"], "{scope}");
        }
        assert!(fake.seen().iter().all(|seen| !seen.query.contains("push")));
    }
}

#[tokio::test]
async fn only_the_request_that_got_429_is_repeated() {
    let requests = AtomicUsize::new(0);
    let fake = Fake::start(move |seen| match requests.fetch_add(1, Ordering::Relaxed) {
        0 => challenge(&seen, ""),
        1 | 5 => status(429),
        _ if seen.path == "/token" => with(200, &[], r#"{"token":"t"}"#),
        _ if seen.header("authorization").is_empty() => challenge(&seen, ""),
        _ if seen.query.is_empty() => {
            with(200, &[("link", "</v2/app/tags/list?last=1>; rel=next")], r#"{"tags":["1"]}"#)
        }
        _ => with(200, &[], r#"{"tags":["2"]}"#),
    })
    .await;
    assert_eq!(remote(fake.settings()).tags(&app()).await.unwrap().unwrap(), ["1", "2"]);
    let queries: Vec<_> = fake.seen().into_iter().skip(4).map(|seen| seen.query).collect();
    assert_eq!(queries, ["", "last=1", "last=1"]);
}

#[tokio::test]
async fn a_long_rate_limit_fails_requests_and_names_the_setting() {
    for header in [("retry-after", "900"), ("ratelimit-remaining", "0;w=21600")] {
        let fake = Fake::start(move |_| with(429, &[header], "")).await;
        let client = remote(fake.settings());
        for _ in 0..2 {
            let error = client.manifest(&app(), &tag("1")).await.unwrap_err();
            assert!(error.to_string().ends_with("set remote.old.rate"), "{error}");
        }
        assert!(client.rate_limited_for(&app()).is_some() && fake.asked().len() == 1);
    }
}

#[tokio::test]
async fn the_reserve_of_a_quota_is_awaited_only_if_its_window_is_short() {
    for (remaining, is_awaited) in [("1;w=1", true), ("1;w=21600", false)] {
        let fake = Fake::start(move |_| {
            let mut response = manifest("{}");
            response.headers_mut().insert("ratelimit-limit", "100".parse().unwrap());
            response.headers_mut().insert("ratelimit-remaining", remaining.parse().unwrap());
            response
        })
        .await;
        let (client, began) = (remote(fake.settings()), std::time::Instant::now());
        client.manifest(&app(), &tag("1")).await.unwrap();
        assert_eq!(client.manifest(&app(), &tag("2")).await.is_ok(), is_awaited);
        assert!(!is_awaited || began.elapsed() >= Duration::from_secs(1));
    }
}

#[tokio::test]
async fn an_error_names_the_request_and_quotes_the_remote() {
    let body = r#"{"errors":[{"code":"UNKNOWN","message":"unknown error","detail":"schema\nversion 1"}]}"#;
    let fake = Fake::start(move |_| with(500, &[], body)).await;
    let error = remote(fake.settings()).resolve(&app(), &tag("1")).await.unwrap_err();
    assert!(matches!(error, UpstreamError::Unavailable { .. }));
    assert_eq!(
        error.to_string(),
        r#"remote old: returned 500: "schema\nversion 1" (request: /v2/app/manifests/1)"#
    );
}

#[tokio::test]
async fn a_response_about_one_manifest_does_not_show_that_there_is_no_referrers_api() {
    for (code, body, lacks_api) in [
        (404, "404 page not found", true),
        (404, r#"{"errors":[{"code":"NOT_FOUND"}]}"#, true),
        (405, "", true),
        (404, "", false),
        (404, r#"{"errors":[{"code":"MANIFEST_UNKNOWN"}]}"#, false),
        (400, r#"{"errors":[{"code":"MANIFEST_INVALID"}]}"#, false),
        (503, "unavailable", false),
    ] {
        let client = remote(Fake::start(move |_| with(code, &[], body)).await.settings());
        assert_eq!(
            client.lacks_referrers_api(&app(), &Digest::sha256(b"")).await,
            Ok(lacks_api),
            "{code} {body}"
        );
    }
}

#[tokio::test]
async fn an_endpoint_may_have_a_path() {
    let fake = Fake::start(|_| with(200, &[], r#"{"repositories":[]}"#)).await;
    let endpoint = format!("http://{}/artifactory/api/docker/key", fake.address).parse().ok();
    remote(HostSettings { endpoint, ..fake.settings() }).catalog().await.unwrap();
    assert_eq!(fake.asked(), ["GET /artifactory/api/docker/key/v2/_catalog"]);
}

#[tokio::test]
async fn a_server_error_that_mentions_a_rate_limit_does_not_name_the_setting() {
    let body = r#"{"errors":[{"code":"UNKNOWN","message":"storage rate limit exceeded"}]}"#;
    let fake = Fake::start(move |_| with(500, &[], body)).await;
    let error = remote(fake.settings()).tags(&app()).await.unwrap_err().to_string();
    assert!(error.contains("storage rate limit exceeded") && !error.contains("remote.old.rate"), "{error}");
}
