//! Logging in as clients do it: by the challenge of `GET /v2/` or of the request itself, and with a
//! token from then on.
//!
//! What each client makes of an answer was read in its sources; the tests do the same over HTTP.

use std::sync::Arc;
use std::time::Duration;

use reqwest::{Method, RequestBuilder, Response};
use serde_json::Value;
use trow_api_oci::auth::{Htpasswd, Users};
use trow_api_oci::proxy::fake::Repo;
use trow_api_oci::registry::storage::fake::FakeBlobs;
use trow_api_oci::{AuthSettings, Settings};
use trow_api_spec::UpstreamName;
use trow_raft_consensus::Metadata;
use trow_raft_types::{Command, Digest, NodeId};

use crate::peers::Peers;
use crate::support::{BOUND, IMAGE, Registry, TOKEN, challenge, evidence, header, image, member, problem};

const ALICE: Option<(&str, &str)> = Some(("alice", "wonderland"));

fn htpasswd(password: &str) -> Htpasswd {
    Htpasswd::parse(&format!("alice:{}\n", bcrypt::hash(password, 4).unwrap())).unwrap()
}

fn auth(anonymous_pull: bool) -> AuthSettings {
    AuthSettings {
        users: Some(Users::new(htpasswd("wonderland"))),
        anonymous_pull,
        ..AuthSettings::default()
    }
}

/// Starts a registry whose images are public, as far as the settings allow.
async fn registry(auth: AuthSettings) -> Registry {
    let registry = Registry::with(Settings { auth, ..Settings::default() }).await;
    registry
        .set_rules("{who: [anyone], can: [pull], repos: ['**']}, {who: [users], can: [push], repos: ['**']}")
        .await;
    registry
}

/// The same with the prefix `hub` for docker.io.
fn with_a_prefix(anonymous_pull: bool) -> Settings {
    let hub = ("hub".parse().unwrap(), "docker.io".parse().unwrap());
    Settings { auth: auth(anonymous_pull), prefixes: [hub].into(), ..Settings::default() }
}

/// A parameter of a Bearer challenge.
fn parameter<'c>(challenge: &'c str, name: &str) -> Option<&'c str> {
    let parameters = challenge.strip_prefix("Bearer ").unwrap_or_else(|| panic!("{challenge:?}"));
    let mut parameters = parameters.split("\",").map(|parameter| parameter.trim_end_matches('"'));
    parameters.find_map(|parameter| parameter.strip_prefix(name)?.strip_prefix("=\""))
}

/// Gets a token from the realm of a challenge, as Docker, podman, crane, oras and regctl do it.
async fn token(registry: &Registry, realm: &str, user: Option<(&str, &str)>, scopes: &[&str]) -> Response {
    let scopes: String = scopes.iter().map(|scope| format!("&scope={scope}")).collect();
    let mut request = registry.anywhere(Method::GET, &format!("{realm}?service=trow{scopes}"));
    if let Some((user, password)) = user {
        request = request.basic_auth(user, Some(password));
    }
    request.send().await.unwrap()
}

/// The token that this user gets for these scopes.
async fn given(registry: &Registry, user: Option<(&str, &str)>, scopes: &[&str]) -> String {
    let reply = token(registry, &registry.url("/v2/token"), user, scopes).await;
    assert_eq!(reply.status(), 200);
    let reply: Value = reply.json().await.unwrap();
    reply["token"].as_str().unwrap().to_owned()
}

fn with(registry: &Registry, token: &str, method: Method, path: &str) -> RequestBuilder {
    registry.request(method, path).bearer_auth(token)
}

async fn status(request: RequestBuilder) -> u16 {
    request.send().await.unwrap().status().as_u16()
}

#[tokio::test]
async fn docker_logs_in_pushes_and_pulls_whoever_else_may_pull() {
    for anonymous_pull in [true, false] {
        let registry = registry(auth(anonymous_pull)).await;
        registry.push_image_as_admin("a/b", "v1", "layer").await;
        // Docker decides by this answer alone whether it ever sends a password.
        let greeting = registry.get("/v2/").await;
        let expected = format!("Bearer realm=\"http://{}/v2/token\",service=\"trow\"", registry.address);
        assert_eq!((greeting.status().as_u16(), challenge(&greeting)), (401, expected.as_str()));
        assert_eq!(header(&greeting, "docker-distribution-api-version"), "registry/2.0");
        let realm = parameter(&expected, "realm").unwrap();

        // `docker login` gets a token without a scope, and repeats the request with it.
        let reply = token(&registry, realm, ALICE, &[]).await;
        assert_eq!((reply.status().as_u16(), header(&reply, "cache-control")), (200, "no-store"));
        let reply: Value = reply.json().await.unwrap();
        assert_eq!(reply["token"], reply["access_token"]);
        assert_eq!((&reply["expires_in"], &reply["scope"]), (&3600.into(), &"".into()));
        let known = ["token", "access_token", "expires_in", "scope"];
        assert!(reply.as_object().unwrap().keys().eq(known), "no refresh token, no time: {reply}");
        assert_eq!(status(with(&registry, reply["token"].as_str().unwrap(), Method::GET, "/v2/")).await, 200);
        let wrong = token(&registry, realm, Some(("alice", "looking-glass")), &[]).await;
        assert_eq!(problem(wrong).await, (401, "UNAUTHORIZED".into()));

        // `docker push`, `docker pull`.
        for (user, pushes, pulls) in [(ALICE, true, true), (None, false, anonymous_pull)] {
            let token = given(&registry, user, &["repository:a/b:pull,push"]).await;
            let upload = with(&registry, &token, Method::POST, "/v2/a/b/blobs/uploads/");
            assert_eq!(status(upload).await, if pushes { 202 } else { 401 }, "{user:?}");
            let put =
                with(&registry, &token, Method::PUT, "/v2/a/b/manifests/v2").header("content-type", IMAGE);
            let put = put.body(image("layer").to_string());
            assert_eq!(status(put).await, if pushes { 201 } else { 401 }, "{user:?}");
            let token = given(&registry, user, &["repository:a/b:pull"]).await;
            let get = with(&registry, &token, Method::GET, "/v2/a/b/manifests/v1");
            assert_eq!(status(get).await, if pulls { 200 } else { 401 }, "{user:?}");
        }
    }
}

#[tokio::test]
async fn containerd_sends_nothing_first_and_posts_a_form_when_it_is_asked() {
    let registry = registry(auth(true)).await;
    registry.push_image_as_admin("a/b", "v1", "layer").await;
    assert_eq!(registry.head("/v2/a/b/manifests/v1").await.status(), 200);
    let post = async |token: Option<&str>| {
        let mut request = registry.request(Method::POST, "/v2/a/b/blobs/uploads/");
        if let Some(token) = token {
            request = request.bearer_auth(token);
        }
        request.send().await.unwrap()
    };
    let asked = post(None).await;
    let challenge_text = challenge(&asked).to_owned();
    assert_eq!(parameter(&challenge_text, "scope"), Some("repository:a/b:pull,push"));
    // With an `error` in the challenge it would give up before it sent any credentials.
    assert_eq!(parameter(&challenge_text, "error"), None);

    let form = async |form: &str| {
        let request = registry.request(Method::POST, "/v2/token").body(form.to_owned());
        request.header("content-type", "application/x-www-form-urlencoded").send().await.unwrap()
    };
    let scope = "scope=repository%3Aa%2Fb%3Apull%2Cpush+repository%3Ac%3Apull&service=trow";
    let reply = form(&format!("grant_type=password&username=alice&password=wonderland&{scope}")).await;
    assert_eq!((reply.status().as_u16(), header(&reply, "cache-control")), (200, "no-store"));
    let reply: Value = reply.json().await.unwrap();
    assert_eq!(reply["scope"], "repository:a/b:pull,push repository:c:pull");
    assert_eq!(post(reply["access_token"].as_str()).await.status(), 202);

    // After each of these answers it tries GET.
    for (sent, expected) in [
        ("grant_type=password&username=alice&password=wrong", (401, "UNAUTHORIZED")),
        ("grant_type=refresh_token&refresh_token=x", (401, "UNAUTHORIZED")),
        ("grant_type=client_credentials", (400, "UNSUPPORTED")),
        ("", (400, "UNSUPPORTED")),
        ("grant_type=%", (400, "UNSUPPORTED")),
        ("x".repeat(70_000).as_str(), (400, "UNSUPPORTED")),
    ] {
        assert_eq!(problem(form(sent).await).await, (expected.0, expected.1.into()), "{:.50}", sent);
    }
    let reply: Value = form("grant_type=password&username=&password=").await.json().await.unwrap();
    // The token is refused again. Without an `error` the client would send it five times.
    let refused = post(reply["token"].as_str()).await;
    assert_eq!(parameter(challenge(&refused), "error"), Some("insufficient_scope"));
    assert_eq!(status(registry.request(Method::DELETE, "/v2/token")).await, 405);
}

#[tokio::test]
async fn podman_asks_again_for_the_one_scope_that_it_is_told() {
    let registry = registry(auth(false)).await;
    registry.push_image_as_admin("a/b", "v1", "layer").await;
    for (method, path, scope) in [
        (Method::GET, "/v2/_catalog", "registry:catalog:*"),
        (Method::GET, "/v2/a/b/tags/list", "repository:a/b:pull"),
        (Method::POST, "/v2/a/b/blobs/uploads/", "repository:a/b:pull,push"),
    ] {
        for asked in [&[][..], &["repository:a:pull,push,delete"]] {
            let token = given(&registry, ALICE, asked).await;
            let refused = with(&registry, &token, method.clone(), path).send().await.unwrap();
            assert_eq!(refused.status(), 401, "{path}");
            assert_eq!(parameter(challenge(&refused), "error"), Some("insufficient_scope"));
            assert_eq!(parameter(challenge(&refused), "scope"), Some(scope));
        }
        let token = given(&registry, ALICE, &[scope]).await;
        assert!(status(with(&registry, &token, method, path)).await < 300, "{path}");
    }
}

#[tokio::test]
async fn whoever_shows_a_token_gets_no_less_than_whoever_shows_nothing() {
    let registry = registry(auth(true)).await;
    registry.push_image_as_admin("a", "v1", "layer").await;
    let token = given(&registry, ALICE, &["repository:other:pull"]).await;
    for path in ["/v2/", "/v2/a/manifests/v1", "/v2/a/tags/list", "/v2/_oci/ext/discover"] {
        assert_eq!(status(with(&registry, &token, Method::GET, path)).await, 200, "{path}");
    }
}

#[tokio::test]
async fn a_token_says_who_and_rights_are_looked_up_each_time() {
    let registry = registry(auth(true)).await;
    registry.push_image_as_admin("a", "v1", "layer").await;
    let all = ["repository:a:pull,push,delete", "repository:b:*", "nonsense", "repository:A:pull"];
    let reply = token(&registry, &registry.url("/v2/token"), ALICE, &all).await;
    let reply: Value = reply.json().await.unwrap();
    assert_eq!(reply["scope"], "repository:a:pull,push repository:b:pull,push", "no right, no error");
    let delete = with(&registry, reply["token"].as_str().unwrap(), Method::DELETE, "/v2/a/manifests/v1");
    assert_eq!(problem(delete.send().await.unwrap()).await, (403, "DENIED".into()));
    let nobody = token(&registry, &registry.url("/v2/token"), None, &all).await;
    assert_eq!(nobody.json::<Value>().await.unwrap()["scope"], "repository:a:pull repository:b:pull");

    // The administrator, as `skopeo delete` and `crane delete` ask.
    let admin = Some(("admin", TOKEN));
    let less = given(&registry, admin, &["repository:a:pull,push"]).await;
    let refused = with(&registry, &less, Method::DELETE, "/v2/a/manifests/v1").send().await.unwrap();
    assert_eq!(
        (refused.status().as_u16(), parameter(challenge(&refused), "scope")),
        (401, Some("repository:a:delete"))
    );
    for scope in ["repository:a:*", "repository:a:delete"] {
        registry.push_image_as_admin("a", "v1", "layer").await;
        let token = given(&registry, admin, &[scope]).await;
        assert_eq!(
            status(with(&registry, &token, Method::DELETE, "/v2/a/manifests/v1")).await,
            202,
            "{scope}"
        );
    }
}

#[tokio::test]
async fn a_forged_token_is_refused_everywhere_and_said_to_be_invalid() {
    let registry = registry(auth(true)).await;
    let good = given(&registry, ALICE, &["repository:a:pull"]).await;
    for bad in [&good[1..], &good[..good.len() - 1], &format!("{good}AAAA"), "x"] {
        for path in ["/v2/", "/v2/a/tags/list", "/v2/no/such/path"] {
            let refused = with(&registry, bad, Method::GET, path).send().await.unwrap();
            assert_eq!(
                (refused.status().as_u16(), parameter(challenge(&refused), "error")),
                (401, Some("invalid_token"))
            );
        }
    }
    // A token cannot be used to get another one, or it would never end.
    let again = with(&registry, &good, Method::GET, "/v2/token").send().await.unwrap();
    assert_eq!((again.status().as_u16(), challenge(&again).starts_with("Basic ")), (401, true));
}

#[tokio::test]
async fn an_empty_file_of_users_asks_for_a_login_too() {
    let auth = AuthSettings { users: Some(Users::new(Htpasswd::default())), ..AuthSettings::default() };
    let registry = registry(auth).await;
    assert_eq!(registry.get("/v2/").await.status(), 401);
    assert_eq!(registry.head("/v2/").await.status(), 401);
    assert_eq!(registry.get("/v2/_catalog").await.status(), 200);
    let nobody = given(&registry, None, &[]).await;
    assert_eq!(status(with(&registry, &nobody, Method::GET, "/v2/")).await, 200);
    assert_eq!(status(registry.request(Method::GET, "/v2/").basic_auth("admin", Some(TOKEN))).await, 200);
}

#[tokio::test]
async fn mirrors_of_docker_hub_are_not_asked_for_its_password() {
    let hostnames = vec!["trow.example.com".to_owned()];
    for anonymous_pull in [true, false] {
        let settings = Settings { hostnames: hostnames.clone(), ..with_a_prefix(anonymous_pull) };
        let registry = Registry::with(settings).await;
        for path in ["/f/docker.io/v2/", "/hub/v2/", "/v2/?ns=docker.io", "/v2/?ns=trow.example.com"] {
            let greeting = registry.get(path).await;
            if anonymous_pull {
                assert_eq!(
                    (greeting.status().as_u16(), header(&greeting, "www-authenticate")),
                    (200, ""),
                    "{path}"
                );
            } else {
                assert_eq!(
                    (greeting.status().as_u16(), challenge(&greeting).starts_with("Bearer ")),
                    (401, true)
                );
            }
        }
        assert_eq!(registry.get("/v2/").await.status(), 401);
    }
}

#[tokio::test]
async fn scopes_are_for_the_name_that_the_client_wrote() {
    // Over plain HTTP, a mirror sends no challenge.
    let auth = AuthSettings { tls: true, ..auth(true) };
    let registry = Registry::with(Settings { auth, ..with_a_prefix(true) }).await;
    let name = UpstreamName::new("docker.io".parse().unwrap(), &"library/nginx".parse().unwrap()).unwrap();
    let (text, layer) = (image("layer").to_string(), "layer");
    let mut repo = Repo { requires_auth: true, ..Repo::default() };
    let digest = Digest::sha256(text.as_bytes());
    repo.manifests.insert(digest, (IMAGE.into(), text.into()));
    repo.tags.insert("v1".parse().unwrap(), digest);
    repo.blobs.insert(Digest::sha256(layer.as_bytes()), layer.into());
    repo.evidence = vec![evidence(NodeId(1))];
    registry.upstreams.put(name, repo);
    for (written, path) in [
        ("library/nginx", "/v2/library/nginx/manifests/v1?ns=docker.io"),
        ("nginx", "/v2/nginx/manifests/v1?ns=docker.io"),
        ("library/nginx", "/hub/v2/library/nginx/manifests/v1"),
        ("library/nginx", "/f/docker.io/v2/library/nginx/manifests/v1"),
        ("hub/nginx", "/v2/hub/nginx/manifests/v1"),
        ("f/docker.io/library/nginx", "/v2/f/docker.io/library/nginx/manifests/v1"),
    ] {
        let scope = format!("repository:{written}:pull");
        let refused = registry.get(path).await;
        assert_eq!(
            (refused.status().as_u16(), parameter(challenge(&refused), "scope")),
            (401, Some(scope.as_str())),
            "{path}"
        );
        let token = given(&registry, ALICE, &[&scope]).await;
        assert_eq!(status(with(&registry, &token, Method::GET, path)).await, 200, "{path}");
        let other = given(&registry, ALICE, &["repository:other:pull"]).await;
        let refused = with(&registry, &other, Method::GET, path).send().await.unwrap();
        assert_eq!(parameter(challenge(&refused), "error"), Some("insufficient_scope"), "{path}");
    }

    // A mount needs the scope to pull from the source.
    registry.push_image_as_admin("secret", "v1", "ours").await;
    for (from, layer) in [("secret", "ours"), ("hub/nginx", "layer")] {
        let path = format!("/v2/y/blobs/uploads/?mount={}&from={from}", Digest::sha256(layer.as_bytes()));
        let source = format!("repository:{from}:pull");
        for (scopes, expected) in
            [(&["repository:y:pull,push"][..], 202), (&["repository:y:pull,push", &source][..], 201)]
        {
            let token = given(&registry, ALICE, scopes).await;
            assert_eq!(
                status(with(&registry, &token, Method::POST, &path)).await,
                expected,
                "{from} {scopes:?}"
            );
        }
        registry
            .request(Method::DELETE, &format!("/v2/y/blobs/{}", Digest::sha256(layer.as_bytes())))
            .bearer_auth(TOKEN)
            .send()
            .await
            .unwrap();
    }
    let anywhere = format!("/v2/y/blobs/uploads/?mount={}", Digest::sha256(b"ours"));
    for (scopes, expected) in [
        (&["repository:y:pull,push"][..], 202),
        (&["repository:y:pull,push", "repository:secret:pull"][..], 201),
    ] {
        let token = given(&registry, ALICE, scopes).await;
        assert_eq!(status(with(&registry, &token, Method::POST, &anywhere)).await, expected, "{scopes:?}");
    }
}

/// Another node of the cluster of `metadata`.
async fn node(metadata: &Metadata, auth: AuthSettings) -> Registry {
    let blobs = Arc::new(FakeBlobs::new(metadata.clone(), vec![evidence(NodeId(1))]));
    Registry::over(metadata.clone(), blobs, Settings { auth, ..Settings::default() }, Vec::new()).await
}

#[tokio::test]
async fn users_reach_the_nodes_one_after_another() {
    let [two, one] = ["other", "wonderland"].map(|password| Users::new(htpasswd(password)));
    let with_users = |users: &Users| AuthSettings {
        users: Some(users.clone()),
        anonymous_pull: false,
        ..AuthSettings::default()
    };
    let first = Registry::with(Settings { auth: with_users(&one), ..Settings::default() }).await;
    let second = node(&first.metadata, with_users(&two)).await;
    let scope = ["repository:a:pull,push"];
    let gets = async |registry: &Registry, token: &str| {
        status(with(registry, token, Method::GET, "/v2/a/tags/list")).await
    };
    // The second node has not read the user's new line yet, which the first one knows.
    let token = given(&first, ALICE, &scope).await;
    assert_eq!((gets(&first, &token).await, gets(&second, &token).await), (404, 404));
    // Now the first node has a third line, which the second has not read either.
    one.replace(htpasswd("looking-glass"));
    assert_eq!((gets(&first, &token).await, gets(&second, &token).await), (401, 404));
    let newer = given(&first, Some(("alice", "looking-glass")), &scope).await;
    assert_eq!((gets(&first, &newer).await, gets(&second, &newer).await), (404, 404));
    // A removed user is refused from the next request on.
    one.replace(Htpasswd::default());
    let refused = with(&first, &newer, Method::GET, "/v2/a/tags/list").send().await.unwrap();
    assert_eq!(
        (refused.status().as_u16(), parameter(challenge(&refused), "error")),
        (401, Some("invalid_token"))
    );
    // A node that has no users yet accepts the token as anonymous.
    let third = node(&first.metadata, AuthSettings::default()).await;
    assert_eq!(gets(&third, &newer).await, 404);
    assert_eq!(gets(&first, &given(&third, ALICE, &scope).await).await, 401);
}

#[tokio::test]
async fn until_all_nodes_know_tokens_everything_is_as_before() {
    let (dir, id) = (tempfile::tempdir().unwrap(), NodeId(1));
    // Without a delay, the leader would raise the feature level automatically during the test.
    let level_delay = Duration::from_secs(3600);
    let settings = trow_raft_consensus::Settings {
        level_delay,
        ..trow_raft_consensus::Settings::single_node(id, dir.path())
    };
    let metadata = Metadata::open(settings).await.unwrap();
    metadata.initialize([id].into()).await.unwrap();
    let mut old = member(id);
    old.max_level = 3;
    tokio::time::timeout(BOUND, metadata.bootstrap(1, vec![old])).await.unwrap();
    // Wait until the node has published the level that it supports. The cluster must still be at the old level.
    let mut applied = metadata.applied();
    let published = applied.wait_for(|_| metadata.local().member(id).unwrap().unwrap().max_level > 3);
    tokio::time::timeout(BOUND, published).await.unwrap().unwrap();
    let open = node(&metadata, auth(true)).await;
    let closed = node(&metadata, auth(false)).await;
    for (registry, status) in [(&open, 200), (&closed, 401)] {
        let greeting = registry.get("/v2/").await;
        assert_eq!((greeting.status().as_u16(), challenge(&greeting).starts_with("Basic ")), (status, true));
        let push = registry.request(Method::POST, "/v2/a/blobs/uploads/").send().await.unwrap();
        assert_eq!((push.status().as_u16(), challenge(&push).starts_with("Basic ")), (401, true));
    }
    assert_eq!(problem(open.get("/v2/token").await).await, (404, "UNSUPPORTED".into()));
    assert_eq!(problem(closed.get("/v2/token").await).await, (401, "UNAUTHORIZED".into()));

    let raised = metadata.propose("test", Command::SetLevel { level: 4, kept: None }).await.unwrap();
    assert_eq!(raised.outcome, trow_raft_types::Outcome::Done);
    for registry in [&open, &closed] {
        assert_eq!(registry.get("/v2/token").await.status(), 200);
        let greeting = registry.get("/v2/").await;
        assert_eq!((greeting.status().as_u16(), challenge(&greeting).starts_with("Bearer ")), (401, true));
    }
}

#[tokio::test]
async fn the_realm_is_where_the_client_came_by() {
    let asked = async |auth: AuthSettings, headers: &[(&str, &str)]| {
        let registry = registry(auth).await;
        let mut request = registry.request(Method::GET, "/v2/");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let greeting = request.send().await.unwrap();
        (greeting.status().as_u16(), challenge(&greeting).to_owned())
    };
    let (host, https) = (("host", "Registry.example:8443"), ("x-forwarded-proto", "https"));
    let trusting = || AuthSettings { trusted_proxies: vec!["127.0.0.0/8".parse().unwrap()], ..auth(true) };
    let realm = |text: &str| (401, format!("Bearer realm=\"{text}/v2/token\",service=\"trow\""));
    assert_eq!(asked(auth(true), &[("host", "10.0.0.7:30500")]).await, realm("http://10.0.0.7:30500"));
    assert!(asked(auth(true), &[host]).await.1.starts_with("Basic "));
    assert_eq!(asked(trusting(), &[host, https]).await, realm("https://Registry.example:8443"));
    assert_eq!(
        asked(AuthSettings { tls: true, ..auth(true) }, &[host]).await,
        realm("https://Registry.example:8443")
    );
    let set = || AuthSettings { realm: Some("https://a.example/v2/token".to_owned()), ..auth(true) };
    assert_eq!(asked(set(), &[host]).await, realm("https://a.example"));
    assert_eq!(asked(set(), &[host, https]).await, realm("https://a.example"));
    for (requested, expected) in
        [("registry.example", "https://registry.example"), ("10.0.0.7", "http://10.0.0.7")]
    {
        let settings =
            AuthSettings { extra_realms: vec!["https://registry.example/v2/token".to_owned()], ..set() };
        assert_eq!(asked(settings, &[("host", requested)]).await, realm(expected));
    }
    // The proxy is not trusted, so its headers change nothing.
    for (anonymous_pull, status) in [(true, 200), (false, 401)] {
        let (found, text) = asked(auth(anonymous_pull), &[host, https]).await;
        assert_eq!((found, text.starts_with("Basic ")), (status, true));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_are_made_and_checked_without_a_quorum() {
    let mut peers = Peers::start(2).await;
    let settings = || Settings { auth: auth(false), ..Settings::default() };
    let registry = peers.registry_with(1, settings()).await;
    registry.push_image_as_admin("a", "v1", "layer").await;
    let metadata = peers.metadata(1);
    peers.stop(2).await;
    let lost = async {
        while metadata.leadership().quorum {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(BOUND, lost).await.unwrap();
    let token = given(&registry, ALICE, &["repository:a:pull"]).await;
    let blob = format!("/v2/a/blobs/{}", Digest::sha256(b"layer"));
    assert_eq!(status(with(&registry, &token, Method::GET, &blob)).await, 200);
    assert_eq!(registry.get(&blob).await.status(), 401);
}
