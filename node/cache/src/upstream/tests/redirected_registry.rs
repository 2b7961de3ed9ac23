//! Registries that redirect to another one, which wants a token of its own.

use axum::response::Response;

use super::fake::{Fake, Seen, manifest, name, settled, tag, with};
use crate::upstream::UpstreamError;

const BODY: &str = "{\"schemaVersion\":2}";
const LOGIN: &str = r#"{"auths": {"registry.test": {"username": "user", "password": "hunter2"}}}"#;

/// A public registry: it gives tokens to anybody, each for one repository.
fn public(seen: &Seen) -> Response {
    if seen.path == "/token" {
        let repo = seen.query.split("repository%3A").nth(1).unwrap().split("%3A").next().unwrap();
        return with(200, &[], format!("{{\"token\":\"for-{repo}\"}}"));
    }
    let repo = seen.path.strip_prefix("/v2/").unwrap().split("/manifests/").next().unwrap();
    if seen.header("authorization") == format!("Bearer for-{}", repo.replace('/', "%2F")) {
        return manifest(BODY);
    }
    let realm = format!("Bearer realm=\"http://{}/token\",service=\"s\"", seen.header("host"));
    let scope =
        if repo.starts_with("bare/") { String::new() } else { format!(",scope=\"repository:{repo}:pull\"") };
    with(401, &[("www-authenticate", &(realm + &scope))], "")
}

/// A registry that redirects to `to`, where the repositories have longer names.
async fn leading(to: &Fake, under: &'static str) -> Fake {
    let to = to.address;
    Fake::start(move |seen| {
        let rest = seen.path.strip_prefix("/v2/").unwrap();
        with(307, &[("location", &format!("http://{to}/v2/{under}/{rest}"))], "")
    })
    .await
}

#[tokio::test]
async fn a_registry_behind_a_redirect_is_shown_a_token_that_anybody_gets() {
    let there = Fake::start(|seen| public(&seen)).await;
    for under in ["org", "bare"] {
        let fake = leading(&there, under).await;
        let registries = fake.registries();
        for _ in 0..2 {
            assert_eq!(
                &registries.manifest(&name("app"), &tag("1")).await.unwrap().bytes[..],
                BODY.as_bytes()
            );
        }
        registries.manifest_info(&name("app"), &tag("1")).await.unwrap();
        assert!(fake.seen().iter().all(|seen| seen.header("authorization").is_empty()));
    }
    let tokens: Vec<_> = there.seen().into_iter().filter(|seen| seen.path == "/token").collect();
    let queries: Vec<_> = tokens.iter().map(|seen| seen.query.as_str()).collect();
    let query = |repo: &str| format!("scope=repository%3A{repo}%2Fapp%3Apull&service=s");
    assert_eq!(queries, [query("org"), query("bare")], "one token for each, as it calls the repository");
}

#[tokio::test]
async fn credentials_do_not_go_where_an_address_leads() {
    let there = Fake::start(|seen| public(&seen)).await;
    let to = there.address;
    let fake = Fake::start(move |seen| match seen.header("authorization") {
        "" => with(401, &[("www-authenticate", "Basic realm=x")], ""),
        _ => with(302, &[("location", &format!("http://{to}/v2/org/app/manifests/1"))], ""),
    })
    .await;
    let registries = settled(&fake, LOGIN);
    for _ in 0..2 {
        registries.manifest(&name("app"), &tag("1")).await.unwrap();
    }
    let shown: Vec<_> = there.seen().iter().map(|seen| seen.header("authorization").to_owned()).collect();
    assert!(shown.iter().all(|shown| shown.is_empty() || shown == "Bearer for-org%2Fapp"), "{shown:?}");
}

#[tokio::test]
async fn a_registry_that_refuses_its_own_token_is_not_asked_for_ever() {
    let there = Fake::start(|seen| match seen.path.as_str() {
        "/token" => with(200, &[], "{\"token\":\"t\"}"),
        _ => {
            let realm = format!("Bearer realm=\"http://{}/token\"", seen.header("host"));
            with(401, &[("www-authenticate", &realm)], "")
        }
    })
    .await;
    let fake = leading(&there, "org").await;
    let error = fake.registries().manifest(&name("app"), &tag("1")).await.unwrap_err();
    assert!(matches!(error, UpstreamError::Denied(_)), "{error:?}");
    assert!(there.asked().len() <= 6, "{:?}", there.asked());
    // If it wants a password it gets none.
    let there = Fake::start(|_| with(401, &[("www-authenticate", "Basic realm=x")], "")).await;
    let fake = leading(&there, "org").await;
    let error = settled(&fake, LOGIN).manifest(&name("app"), &tag("1")).await.unwrap_err();
    assert!(matches!(error, UpstreamError::Denied(_)), "{error:?}");
    assert_eq!(there.asked().len(), 1);
}
