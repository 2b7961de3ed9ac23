//! Images that were imported under upstream names.

use std::time::{Duration, SystemTime};

use reqwest::Method;
use serde_json::{Value, json};
use trow_api_oci::auth::{Htpasswd, Users};
use trow_api_oci::proxy::fake::Repo;
use trow_api_oci::{AuthSettings, Settings};
use trow_api_policy::retention::RetentionPolicy;
use trow_api_policy::retention::immutable::ImmutableTags;
use trow_api_policy::retention::plan::{Clock, plan};
use trow_api_spec::UpstreamName;
use trow_raft_types::Command;

use crate::retention::{apply, digest, index};
use crate::support::{IMAGE, INDEX, Registry, TOKEN, descriptor, header, image, next_page};

const STORED: &str = "f/imported_from/docker.io/library/nginx";
const UPSTREAM: &str = "f/docker.io/library/nginx";

async fn with_users() -> Registry {
    let hash = bcrypt::hash("wonderland", 4).unwrap();
    let users = Some(Users::new(Htpasswd::parse(&format!("alice:{hash}\n")).unwrap()));
    let auth = AuthSettings { users, ..AuthSettings::default() };
    Registry::with(Settings { auth, ..Settings::default() }).await
}

/// Pushes a manifest as an import would, and returns the status.
async fn put(registry: &Registry, reference: &str, manifest: &Value, headers: &[(&str, &str)]) -> u16 {
    let request =
        registry.request(Method::PUT, &format!("/v2/{STORED}/manifests/{reference}")).bearer_auth(TOKEN);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(manifest.to_string()).send().await.unwrap().status().as_u16()
}

/// Imports an image whose tag is also the content of its layer.
async fn import(registry: &Registry, tag: &str, visibility: Option<&str>) -> String {
    let manifest = registry.push_image_as_admin(STORED, tag, tag).await;
    if let Some(visibility) = visibility {
        assert_eq!(put(registry, tag, &image(tag), &[("trow-visibility", visibility)]).await, 201);
    }
    manifest
}

/// Returns the statuses of anonymous requests for an image's tag, manifest and layer.
async fn anonymous(registry: &Registry, tag: &str) -> [u16; 3] {
    let manifest = digest(&image(tag).to_string());
    let mut statuses = Vec::new();
    for path in
        [format!("manifests/{tag}"), format!("manifests/{manifest}"), format!("blobs/{}", digest(tag))]
    {
        statuses
            .push(registry.get(&format!("/v2/library/nginx/{path}?ns=docker.io")).await.status().as_u16());
    }
    statuses.try_into().unwrap()
}

fn upstream_has(registry: &Registry, tag: &str, layer: &str) {
    let (mut repo, manifest) = (Repo::default(), image(layer).to_string());
    repo.tags.insert(tag.parse().unwrap(), digest(&manifest));
    repo.manifests.insert(digest(&manifest), (IMAGE.into(), manifest.into()));
    repo.blobs.insert(digest(layer), layer.to_owned().into());
    registry.upstreams.put(UpstreamName::from_stored(&UPSTREAM.parse().unwrap()).unwrap(), repo);
}

async fn json_of(registry: &Registry, path: &str) -> Value {
    serde_json::from_slice(&registry.get(path).await.bytes().await.unwrap()).unwrap()
}

#[tokio::test]
async fn each_image_has_its_own_visibility() {
    for registry in [with_users().await, Registry::start().await] {
        for (tag, status) in [("public", 200), ("restricted", 401), ("private", 401), ("unknown", 401)] {
            import(&registry, tag, Some(tag).filter(|tag| *tag != "unknown")).await;
            assert_eq!(anonymous(&registry, tag).await, [status; 3], "{tag}");
        }
        // An import that does not know the visibility leaves it as it is.
        import(&registry, "private", None).await;
        assert_eq!(anonymous(&registry, "private").await, [401; 3]);
        import(&registry, "public", Some("private")).await;
        assert_eq!(anonymous(&registry, "public").await, [401; 3]);
    }
}

#[tokio::test]
async fn a_user_pulls_by_the_upstream_name_if_the_policy_allows_it_and_never_by_the_stored_one() {
    let registry = with_users().await;
    import(&registry, "1", Some("private")).await;
    let as_alice = async |method, path: String| {
        registry.request(method, &path).basic_auth("alice", Some("wonderland")).send().await.unwrap().status()
    };
    assert_eq!(as_alice(Method::GET, format!("/v2/{UPSTREAM}/manifests/1")).await, 200);
    assert_eq!(as_alice(Method::GET, format!("/v2/{STORED}/manifests/1")).await, 403);
    assert_eq!(as_alice(Method::POST, format!("/v2/{STORED}/blobs/uploads/")).await, 403);
    for (repo, from) in [("one", String::new()), ("two", format!("&from={UPSTREAM}"))] {
        let mount = format!("/v2/{repo}/blobs/uploads/?mount={}{from}", digest("1"));
        assert_eq!(as_alice(Method::POST, mount).await, 201, "{from}");
        assert_eq!(registry.delete(&format!("/v2/{repo}/blobs/{}", digest("1"))).await.status(), 202);
    }

    let policy =
        "version: 1\nrules: [{who: [anyone], can: [push], repos: ['**'], except: ['f/docker.io/**']}]";
    apply(&registry, Command::SetAccess { base: None, document: policy.into() }).await;
    assert_eq!(as_alice(Method::GET, format!("/v2/{UPSTREAM}/manifests/1")).await, 403);
    for from in [String::new(), format!("&from={STORED}"), format!("&from={UPSTREAM}")] {
        let mount = format!("/v2/own/blobs/uploads/?mount={}{from}", digest("1"));
        assert_eq!(as_alice(Method::POST, mount).await, 202, "{from}");
    }
    assert_eq!(json_of(&registry, "/v2/_catalog").await["repositories"], json!([]));
}

#[tokio::test]
async fn an_imported_tag_hides_the_upstreams_but_not_the_upstreams_layers() {
    let registry = with_users().await;
    upstream_has(&registry, "1", "2");
    assert_eq!(registry.get(&format!("/v2/{UPSTREAM}/manifests/1")).await.status(), 200);
    let imported = import(&registry, "1", Some("public")).await;
    assert_eq!(registry.get(&format!("/v2/{UPSTREAM}/manifests/1")).await.text().await.unwrap(), imported);
    import(&registry, "1", Some("private")).await;
    import(&registry, "2", Some("private")).await;
    assert_eq!(anonymous(&registry, "1").await, [401; 3]);
    assert_eq!(anonymous(&registry, "2").await, [401, 200, 200]);
}

#[tokio::test]
async fn lists_include_the_imported_content_that_the_caller_can_pull() {
    let registry = with_users().await;
    upstream_has(&registry, "b", "b");
    let subject = import(&registry, "a", Some("public")).await;
    import(&registry, "c", Some("public")).await;
    import(&registry, "hidden", None).await;
    let tags = format!("/v2/{UPSTREAM}/tags/list");
    assert_eq!(json_of(&registry, &tags).await["tags"], json!(["a", "b", "c"]));
    let next = next_page(&registry.get(&format!("{tags}?n=2")).await).unwrap();
    assert_eq!(json_of(&registry, &next).await["tags"], json!(["c"]));

    for visibility in ["public", "private"] {
        let mut referrer = image("a");
        (referrer["subject"], referrer["artifactType"]) = (descriptor(&subject, IMAGE), visibility.into());
        let reference = digest(&referrer.to_string()).to_string();
        assert_eq!(put(&registry, &reference, &referrer, &[("trow-visibility", visibility)]).await, 201);
    }
    let referrers = json_of(&registry, &format!("/v2/{UPSTREAM}/referrers/{}", digest(&subject))).await;
    let types: Vec<_> =
        referrers["manifests"].as_array().unwrap().iter().map(|one| &one["artifactType"]).collect();
    assert_eq!(types, ["public"]);
}

#[tokio::test]
async fn a_signature_follows_the_visibility_of_its_image() {
    for registry in [with_users().await, Registry::start().await] {
        let tag = format!("sha256-{}.sig", digest(&import(&registry, "1", Some("public")).await).hex());
        import(&registry, &tag, None).await;
        assert_eq!(anonymous(&registry, &tag).await, [200; 3]);
        import(&registry, "1", Some("private")).await;
        for visibility in [None, Some("public")] {
            import(&registry, &tag, visibility).await;
            assert_eq!(anonymous(&registry, &tag).await, [401; 3]);
        }
    }
}

#[tokio::test]
async fn without_users_neither_a_mount_nor_an_orphaned_attestation_exposes_a_private_image() {
    let registry = Registry::start().await;
    let subject = digest(&import(&registry, "1", Some("private")).await);
    for from in [String::new(), format!("&from={UPSTREAM}")] {
        let mount = format!("/v2/own/blobs/uploads/?mount={}{from}", digest("1"));
        assert_eq!(registry.request(Method::POST, &mount).send().await.unwrap().status(), 202, "{from}");
    }
    // The second attestation moves the tag, and leaves the first manifest untagged.
    let (tag, mut attestations) = (format!("sha256-{}.att", subject.hex()), image("1"));
    for count in [1, 2] {
        attestations["layers"] = vec![descriptor("1", "application/vnd.dsse.envelope.v1+json"); count].into();
        assert_eq!(put(&registry, &tag, &attestations, &[]).await, 201);
    }
    assert_eq!(anonymous(&registry, "1").await, [401; 3]);
    assert_eq!(registry.delete(&format!("/v2/{STORED}/manifests/{subject}")).await.status(), 202);
    assert_eq!(registry.get(&format!("/v2/{UPSTREAM}/manifests/{tag}")).await.status(), 401);
}

#[tokio::test]
async fn a_tag_that_is_immutable_by_its_upstream_name_is_not_overwritten() {
    let registry = Registry::start().await;
    import(&registry, "1", None).await;
    import(&registry, "2", None).await;
    let policy = "version: 1\nrules: []\nimmutable: [{repos: ['f/docker.io/**'], tags: ['*']}]";
    apply(&registry, Command::SetAccess { base: None, document: policy.into() }).await;
    assert_eq!(put(&registry, "1", &image("2"), &[]).await, 403);
}

#[tokio::test]
async fn a_sparse_index_is_accepted_on_request_and_its_platform_shares_its_visibility() {
    let registry = with_users().await;
    let index = index(&[&import(&registry, "amd64", None).await, "not exported"]);
    assert_eq!(put(&registry, "1", &index, &[]).await, 404);
    assert_eq!(
        put(&registry, "1", &index, &[("trow-sparse", "true"), ("trow-visibility", "public")]).await,
        201
    );
    assert_eq!(anonymous(&registry, "amd64").await, [200; 3]);
    let request = registry.request(Method::GET, &format!("/v2/{UPSTREAM}/manifests/1"));
    let response = request.header("trow-want-details", "1").send().await.unwrap();
    let details = ["content-type", "trow-sparse", "trow-visibility"].map(|name| header(&response, name));
    assert_eq!(details, [INDEX, "true", "public"]);
    // The header does not excuse a missing layer.
    assert_eq!(put(&registry, "2", &image("never pushed"), &[("trow-sparse", "true")]).await, 404);
}

#[tokio::test]
async fn retention_deletes_imported_images_only_if_a_rule_names_them() {
    let registry = Registry::start().await;
    import(&registry, "1", None).await;
    let delete = |repos| format!("delete: [{{repos: ['{repos}'], tags: ['*'], unless: {{pushed: 1d}}}}]\n");
    for (rules, count) in [
        (delete("**"), 0),
        (delete("f/**"), 0),
        (delete("f/imported_from/**"), 1),
        (delete("f/imported_from/**") + "keep: [{repos: ['f/docker.io/**']}]", 0),
    ] {
        let policy = RetentionPolicy::parse(&format!("version: 1\n{rules}")).unwrap();
        let day = Duration::from_secs(86_400);
        let clock = Clock { now: SystemTime::now() + 10 * day, grace: day };
        let view = registry.metadata.local();
        let due = plan(&view, &policy, &ImmutableTags::load(&view).unwrap(), &STORED.parse().unwrap(), clock)
            .unwrap()
            .due;
        assert_eq!(due.len(), count, "{rules}");
    }
}
