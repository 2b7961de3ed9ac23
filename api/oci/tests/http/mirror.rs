//! The logins of hosts that use the registry as a mirror.

use reqwest::Method;
use trow_api_oci::auth::mirror::{self, MirrorSecret};
use trow_api_oci::auth::{Htpasswd, Users};
use trow_api_oci::proxy::fake::Repo;
use trow_api_oci::records::{self, UpdateError};
use trow_api_oci::{AuthSettings, Settings};
use trow_api_spec::UpstreamName;
use trow_raft_types::Digest;

use crate::support::{IMAGE, Registry, challenge, image};

const PUSHED: &str = "/v2/shop/web/manifests/v1";

/// Starts a registry with the user nodes, a pushed image, and a public and a private upstream image.
async fn registry(tls: bool) -> Registry {
    let users = Htpasswd::parse(&format!("nodes:{}\n", bcrypt::hash("secret", 4).unwrap())).unwrap();
    let auth = AuthSettings { users: Some(Users::new(users)), tls, ..AuthSettings::default() };
    let registry = Registry::with(Settings { auth, ..Settings::default() }).await;
    registry.push_image_as_admin("shop/web", "v1", "layer").await;
    for (name, requires_auth) in [("public", false), ("private", true)] {
        let (mut repo, text) = (Repo { requires_auth, ..Repo::default() }, image(name).to_string());
        let digest = Digest::sha256(text.as_bytes());
        repo.manifests.insert(digest, (IMAGE.into(), text.into()));
        repo.tags.insert("v1".parse().unwrap(), digest);
        registry
            .upstreams
            .put(UpstreamName::new("up.test".parse().unwrap(), &name.parse().unwrap()).unwrap(), repo);
    }
    registry
}

async fn new_secret(registry: &Registry) -> String {
    let secret = mirror::new_secret();
    let accept = |view: &_| Ok::<_, UpdateError>(MirrorSecret::accept(view, Some(&secret))?);
    records::update(&registry.metadata, "test", accept).await.unwrap();
    secret
}

/// Returns the statuses for the pushed, the public and the private image.
async fn pulls(registry: &Registry, secret: &str) -> Vec<u16> {
    let mut statuses = Vec::new();
    for path in [PUSHED, "/v2/public/manifests/v1?ns=up.test", "/v2/private/manifests/v1?ns=up.test"] {
        let request = registry.request(Method::GET, path).basic_auth(mirror::USER, Some(secret));
        statuses.push(request.send().await.unwrap().status().as_u16());
    }
    statuses
}

#[tokio::test]
async fn the_generated_secret_pulls_pushed_and_public_images_until_a_policy_decides() {
    let registry = registry(false).await;
    let (replaced, current) = (new_secret(&registry).await, new_secret(&registry).await);
    for secret in [&replaced, &current] {
        assert_eq!(pulls(&registry, secret).await, [200, 200, 403]);
    }
    assert_eq!(pulls(&registry, &mirror::new_secret()).await, [401, 200, 403], "an unknown one is anonymous");
    registry.set_rules("{who: ['system:authenticated'], can: [pull], repos: ['**']}").await;
    assert_eq!(pulls(&registry, &current).await, [401, 403, 403]);
    registry.set_rules("{who: ['system:mirror'], can: [pull], repos: [f/**]}").await;
    assert_eq!(pulls(&registry, &current).await, [401, 200, 200]);
}

#[tokio::test]
async fn a_mirror_asks_for_the_password_of_another_registry_only_over_tls() {
    for (tls, status) in [(false, 403), (true, 401)] {
        let response = registry(tls).await.get("/v2/private/manifests/v1?ns=up.test").await;
        assert_eq!(
            (response.status().as_u16(), response.headers().contains_key("www-authenticate")),
            (status, tls)
        );
    }
}

#[tokio::test]
async fn a_denied_host_is_challenged_so_that_the_secret_of_its_pod_gets_a_turn() {
    let registry = registry(false).await;
    registry.set_rules("{who: [nodes], can: [pull], repos: [base/**]}").await;
    let request = || registry.request(Method::GET, PUSHED).basic_auth("nodes", Some("secret"));
    assert_eq!(request().send().await.unwrap().status(), 403);
    let response = request().header("Trow-Host-Login", "1").send().await.unwrap();
    assert_eq!(response.status(), 401);
    assert!(challenge(&response).contains("repository:shop/web:pull"));
}
