//! Lists with different kinds of pages, and registries without lists of referrers.

use std::collections::HashMap;

use axum::response::Response;
use serde_json::{Value, json};
use trow_raft_types::Digest;

use super::fake::{Fake, Seen, name, status, with};
use crate::upstream::{ListPage, Registries, UpstreamError};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";

type Answer = fn(Seen) -> Response;

fn query(seen: &Seen) -> HashMap<String, String> {
    url::form_urlencoded::parse(seen.query.as_bytes()).into_owned().collect()
}

/// `count` of the tags `v0` to `v6` from number `at` on, with a link to the next page.
fn page(at: usize, count: usize, next: impl Fn(usize) -> String) -> Response {
    let tags: Vec<String> = (at..7).take(count).map(|n| format!("v{n}")).collect();
    let next = (count > 0 && at + count < 7)
        .then(|| format!("</v2/app/tags/list?{}>; rel=\"next\"", next(at + count)));
    let headers: Vec<_> = next.iter().map(|next| ("link", next.as_str())).collect();
    with(200, &headers, json!({ "name": "app", "tags": tags }).to_string())
}

/// As Quay did it: pages by number, always two tags, and `last` is ignored.
fn by_number(seen: Seen) -> Response {
    let at = query(&seen).get("next_page").map_or(0, |at| at.trim_end_matches("+/=").parse().unwrap());
    page(at, 2, |next| format!("next_page={next}%2B%2F%3D&n=2"))
}

/// As ECR does it: `last` is a token, and anything else is answered 405.
fn by_token(seen: Seen) -> Response {
    let query = query(&seen);
    if query.get("n").is_some_and(|n| n.parse::<usize>().unwrap() > 3) {
        return status(405);
    }
    match query.get("last").map(|last| last.strip_prefix("token")) {
        Some(None) => status(405),
        last => {
            page(last.flatten().map_or(0, |at| at.parse().unwrap()), 3, |next| format!("last=token{next}"))
        }
    }
}

/// As the distribution-spec says, but never more than three at once.
fn by_tag(seen: Seen) -> Response {
    let query = query(&seen);
    let at = query.get("last").map_or(0, |last| last[1..].parse::<usize>().unwrap() + 1);
    let count = query.get("n").map_or(3, |n| n.parse::<usize>().unwrap().min(3));
    page(at, count, |next| format!("last=v{}&n=3", next - 1))
}

/// As registries without pages do it.
fn at_once(_: Seen) -> Response {
    page(0, 7, |_| String::new())
}

fn tags(listed: &ListPage) -> Vec<String> {
    let json: Value = serde_json::from_slice(&listed.json).unwrap();
    json["tags"].as_array().unwrap().iter().map(|tag| tag.as_str().unwrap().to_owned()).collect()
}

/// All pages that a client gets. It goes on as it is told, or else after the last tag that it got.
async fn walk(registries: &Registries, n: Option<usize>, as_told: bool) -> Vec<Vec<String>> {
    let (mut pages, mut last) = (Vec::new(), None::<String>);
    loop {
        let listed = registries.tags(&name("app"), n, last.as_deref()).await.unwrap();
        pages.push(tags(&listed));
        assert!(pages.len() < 20, "tags repeat: {pages:?}");
        let Some(next) = listed.next else { return pages };
        last = if as_told { Some(next) } else { pages.last().unwrap().last().cloned() };
    }
}

#[tokio::test]
async fn each_tag_comes_once_whatever_a_registry_calls_its_pages() {
    let all: Vec<String> = (0..7).map(|n| format!("v{n}")).collect();
    let kinds: [(&str, Answer); 4] =
        [("number", by_number), ("token", by_token), ("tag", by_tag), ("at once", at_once)];
    for (kind, answer) in kinds {
        let fake = Fake::start(answer).await;
        let registries = fake.registries();
        for n in [None, Some(1), Some(2), Some(3), Some(4), Some(7), Some(1000)] {
            for as_told in [true, false] {
                let pages = walk(&registries, n, as_told).await;
                assert_eq!(pages.concat(), all, "by {kind}, {n:?} at once: {pages:?}");
                // Also if the registry gives fewer tags at once.
                let full = pages.iter().rev().skip(1).all(|page| n.is_none_or(|n| page.len() == n));
                assert!(full, "by {kind}, {n:?} at once: {pages:?}");
            }
        }
        assert_eq!(walk(&registries, Some(0), true).await, [[] as [String; 0]], "{kind}");
    }
}

#[tokio::test]
async fn what_a_registry_gives_at_once_is_passed_on_as_it_is() {
    let sent = r#"{"name":"app","tags":["b","a"],"manifest":{"sha256:x":{"tag":["a"]}}}"#;
    let fake = Fake::start(move |_| with(200, &[], sent)).await;
    assert_eq!(fake.registries().tags(&name("app"), Some(5), None).await.unwrap().json, sent);
    assert_eq!(fake.seen()[0].query, "n=5");
}

fn subject() -> Digest {
    Digest::sha256(b"subject")
}

fn descriptor(n: usize) -> Value {
    json!({ "mediaType": "a/b", "digest": Digest::sha256(&n.to_be_bytes()), "size": 1 })
}

fn index(descriptors: &[Value]) -> String {
    json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": descriptors }).to_string()
}

#[tokio::test]
async fn referrers_on_further_pages_are_in_the_list() {
    let fake = Fake::start(|seen| {
        let query = query(&seen);
        assert_eq!(query["artifactType"], "x/y");
        let at: usize = query.get("cursor").map_or(0, |at| at.parse().unwrap());
        if seen.path.starts_with("/v2/broken/") && at == 2 {
            return status(500);
        }
        // The first one was on the page before, too.
        let list = index(&[descriptor(at), descriptor(at + 1)]);
        let next = format!("</v2/app/referrers/x?artifactType=x%2Fy&cursor={}>; rel=\"next\"", at + 1);
        let headers = [("oci-filters-applied", "artifactType"), ("link", next.as_str())];
        with(200, &headers[..if at < 3 { 2 } else { 1 }], list)
    })
    .await;
    let registries = fake.registries();
    let listed = registries.referrers(&name("app"), &subject(), Some("x/y"), None).await.unwrap();
    assert_eq!(listed.json, index(&[0, 1, 2, 3, 4].map(descriptor)));
    assert_eq!((listed.next, listed.filtered), (None, true));
    // After an error the client gets the list so far, and how to go on.
    let part = registries.referrers(&name("broken"), &subject(), Some("x/y"), None).await.unwrap();
    assert_eq!(part.json, index(&[0, 1, 2].map(descriptor)));
    let last = part.next.unwrap();
    let error =
        registries.referrers(&name("broken"), &subject(), Some("x/y"), Some(&last)).await.unwrap_err();
    assert!(matches!(error, UpstreamError::Unavailable { .. }), "{error:?}");
    let rest = registries.referrers(&name("app"), &subject(), Some("x/y"), Some(&last)).await.unwrap();
    assert_eq!(rest.json, index(&[2, 3, 4].map(descriptor)));
}

#[tokio::test]
async fn a_registry_without_a_list_of_referrers_is_known_however_it_says_so() {
    let fake = Fake::start(|seen| match seen.path.split('/').nth(2).unwrap_or("html") {
        "html" => with(200, &[("content-type", "text/html")], "<html>Welcome</html>"),
        "login" => with(302, &[("location", "/login")], ""),
        "away" => with(302, &[("location", "ftp://registry.test/")], ""),
        "object" => with(200, &[], "{\"errors\":[]}"),
        "array" => with(200, &[], "[]"),
        "null" => with(200, &[], r#"{"schemaVersion":2,"manifests":null}"#),
        code => status(code.parse().unwrap_or(200)),
    })
    .await;
    let registries = fake.registries();
    for how in [
        "400", "401", "403", "404", "405", "406", "410", "415", "501", "html", "login", "away", "object",
        "array",
    ] {
        let answer = registries.referrers(&name(how), &subject(), None, None).await;
        assert_eq!(answer, Err(UpstreamError::NotFound), "{how}");
    }
    assert_eq!(registries.referrers(&name("null"), &subject(), None, None).await.unwrap().json, index(&[]));
    // An error that may pass does not mean that there are no lists.
    for how in ["500", "503", "429"] {
        let answer = registries.referrers(&name(how), &subject(), None, None).await;
        assert!(matches!(answer, Err(UpstreamError::Unavailable { .. })), "{how}: {answer:?}");
    }
}
