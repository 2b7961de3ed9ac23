//! The chart's `policies` and `robots`.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use reqwest::Method;
use trow_api_policy::access::robot::format_secret;

use super::*;

const CONFIG_MAP: &str = "/api/v1/namespaces/apps/configmaps/trow-policies";
const ROBOT_SECRET: &str = "/api/v1/namespaces/apps/secrets/ci";
const EVENTS: &str = "/apis/events.k8s.io/v1/namespaces/apps/events";
const ROBOT: &str = "[{ name: ci, expires: never, existingSecret: ci }]";

fn access(repo: &str) -> String {
    format!("access: {{ version: 1, rules: [{{ who: [robot+ci], can: [push], repos: [{repo}] }}] }}")
}

/// A release whose values the test changes.
struct Release {
    api: FakeApi,
    dir: tempfile::TempDir,
    places: Vec<Place>,
}

impl Release {
    async fn new(replicas: usize) -> Release {
        trow_tls::crypto::install();
        let api = FakeApi::start().await;
        api.scale(0, replicas as i32);
        Release { api, dir: tempfile::tempdir().unwrap(), places: places(replicas) }
    }

    async fn start(&self) -> Vec<Pod> {
        let start = |ordinal| Pod::start(&self.api, self.dir.path(), &self.places, ordinal);
        let pods = (0..self.places.len()).map(start).collect();
        for place in &self.places {
            eventually("it is ready", async || is_ready(place).await).await;
        }
        pods
    }

    fn declare(&self, policies: &str, robots: &str) {
        let text =
            format!("version: 1\npolicies: {{ trustRoots: [], pins: [], {policies} }}\nrobots: {robots}\n");
        self.api.put(
            CONFIG_MAP,
            json!({ "metadata": { "name": "trow-policies" }, "data": { "declaration.yaml": text } }),
        );
        let names = ["access", "image", "retention"].into_iter().filter(|name| policies.contains(name));
        let names = names.chain((robots != "[]").then_some("robots")).collect::<Vec<_>>().join(",");
        self.api.annotate("trow.io/declared", Some(if names.is_empty() { "none" } else { &names }));
    }

    /// Stores the robot account's secret, and changes the ConfigMap so that the leader notices immediately.
    fn set_secret(&self, seed: u8) {
        let data = json!({ "password": BASE64_STANDARD.encode(format_secret([seed; 32]) + "\n") });
        self.api.put(ROBOT_SECRET, json!({ "metadata": { "name": "ci" }, "data": data }));
        self.api.object(CONFIG_MAP).into_iter().for_each(|object| self.api.put(CONFIG_MAP, object));
    }

    async fn admin(&self, method: Method, path: &str, body: &str) -> (u16, Value) {
        let request = client().request(method, format!("http://{}/-/trow/v1/{path}", self.places[0].client));
        let response =
            request.bearer_auth(token(self.dir.path())).body(body.to_owned()).send().await.unwrap();
        (response.status().as_u16(), response.json().await.unwrap_or_default())
    }

    async fn get(&self, path: &str) -> Value {
        self.admin(Method::GET, path, "").await.1
    }

    /// Returns the status of an upload to `repo` through a node, with the robot account's secret or anonymously.
    async fn upload(&self, node: usize, repo: &str, seed: Option<u8>) -> u16 {
        let mut request =
            client().post(format!("http://{}/v2/{repo}/blobs/uploads/", self.places[node].client));
        if let Some(seed) = seed {
            request = request.basic_auth("robot+ci", Some(format_secret([seed; 32])));
        }
        request.send().await.map_or(0, |response| response.status().as_u16())
    }

    async fn until_upload(&self, repo: &str, seed: u8, status: u16) {
        let what = format!("an upload to {repo} with secret {seed} gets {status}");
        eventually(&what, async || self.upload(0, repo, Some(seed)).await == status).await;
    }

    async fn warning(&self, kind: &str) -> Option<String> {
        let status = self.get("status").await;
        let found = status["warnings"].as_array().unwrap().iter().find(|warning| warning["kind"] == kind)?;
        Some(found["text"].as_str().unwrap().to_owned())
    }

    async fn until_warning(&self, kind: &str, text: &str) {
        eventually(text, async || self.warning(kind).await.is_some_and(|found| found.contains(text))).await;
    }

    async fn has_metric(&self, sample: &str) -> bool {
        let page = client().get(format!("http://{}/metrics", self.places[0].ops)).send().await.unwrap();
        page.text().await.unwrap().lines().any(|line| line == sample)
    }

    fn has_event(&self, reason: &str) -> bool {
        self.api.changes(EVENTS).iter().any(|(_, _, event)| event["reason"] == reason)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_accepts_only_the_admin_token_until_its_policy_is_applied() {
    let release = Release::new(3).await;
    release.declare(&access("a"), ROBOT);
    let pull = async |node: usize| {
        let response =
            client().get(format!("http://{}/v2/a/tags/list", release.places[node].client)).send().await;
        response.map_or(0, |response| response.status().as_u16())
    };
    let probe = async {
        // The default permissions would give 202 and 404.
        for node in (0..3).cycle() {
            let statuses = [release.upload(node, "a", None).await, pull(node).await];
            assert!(statuses.iter().all(|status| [0, 401, 503].contains(status)), "{statuses:?}");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let start = async {
        let pods = release.start().await;
        release.until_warning("declaration_failed", "failed to read the Secret ci").await;
        pods
    };
    let _pods = tokio::select! { () = probe => unreachable!(), pods = start => pods };
    assert_eq!((pull(1).await, &release.get("access").await["locked"]), (401, &json!(true)));
    eventually("an Event says why", async || release.has_event("DeclarationFailed")).await;
    assert!(release.has_metric("trow_declaration_failed 1").await);

    release.set_secret(1);
    release.until_upload("a", 1, 202).await;
    eventually("the warning ends", async || release.warning("declaration_failed").await.is_none()).await;
    assert!(release.has_metric("trow_declaration_failed 0").await);
    assert_eq!(release.get("access/history").await["revisions"][0]["by"], "ConfigMap apps/trow-policies");
    assert!(release.has_event("DeclarationApplied"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_existing_cluster_keeps_its_state_while_the_declaration_is_invalid() {
    let release = Release::new(1).await;
    release.declare("", "[]");
    let _pods = release.start().await;
    let default = release.get("access").await;
    assert_eq!(release.api.reads(CONFIG_MAP), 0, "nothing is declared");

    release.set_secret(1);
    release.declare(
        &format!("{}, image: {{ version: 1, vulnerabilities: {{ severity: high }} }}", access("a")),
        ROBOT,
    );
    release.until_warning("declaration_failed", "scanning is disabled").await;
    assert_eq!(release.get("access").await, default);
    assert_eq!(release.get("robots").await["robots"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn declared_objects_are_locked_until_the_values_drop_them() {
    let release = Release::new(1).await;
    release.set_secret(1);
    release.declare(&access("a"), ROBOT);
    let _pods = release.start().await;
    release.until_upload("a", 1, 202).await;
    let apply = json!({ "files": { "access.yaml": "version: 1" } }).to_string();
    for (method, path, body, field) in [
        (Method::PUT, "access", "version: 1", "`policies.access`"),
        (Method::POST, "apply", &apply, "`policies.access`"),
        (Method::POST, "robots/ci/secret", "", "`robots`"),
        (Method::DELETE, "robots/ci", "", "`robots`"),
    ] {
        let (status, body) = release.admin(method, path, body).await;
        assert!(status == 409 && body.to_string().contains(field), "{path}: {body}");
    }

    release.api.delete(CONFIG_MAP);
    release.until_warning("declaration_failed", "failed to read ConfigMap apps/trow-policies").await;
    assert_eq!(release.upload(0, "a", Some(1)).await, 202, "a missing ConfigMap deletes nothing");

    release.api.annotate("trow.io/declared", Some("none"));
    let reads = release.api.reads(CONFIG_MAP);
    eventually("it is read again", async || release.api.reads(CONFIG_MAP) > reads).await;
    assert_eq!(release.get("robots").await["robots"][0]["locked"], true);

    // An earlier chart has no annotation.
    release.api.annotate("trow.io/declared", None);
    eventually("it is unlocked", async || release.get("robots").await["robots"][0]["locked"] == false).await;
    assert_eq!(
        (release.upload(0, "a", Some(1)).await, release.warning("declaration_failed").await),
        (202, None)
    );
    assert_eq!(release.get("robots").await["robots"][0]["source"], "chart");
    let (_, rotated) = release.admin(Method::POST, "robots/ci/secret", "").await;
    assert!(rotated["warnings"].to_string().contains("still belongs to the chart"), "{rotated}");

    release.declare(&access("b"), ROBOT);
    release.until_upload("b", 1, 202).await;
    release.declare("", "[]");
    release.until_upload("b", 1, 401).await;
    eventually("it is released", async || release.get("access").await["source"].is_null()).await;
    assert_eq!(release.upload(0, "b", None).await, 401, "the policy stays in force");
    assert_eq!(release.admin(Method::PUT, "access", "version: 1").await.0, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_override_lasts_until_the_policys_declaration_changes() {
    let release = Release::new(1).await;
    release.set_secret(1);
    release.declare(&access("a"), ROBOT);
    let _pods = release.start().await;
    release.until_upload("a", 1, 202).await;
    let declared = release.get("access").await["document"].as_str().unwrap().to_owned();
    let set =
        async |text: &str| assert_eq!(release.admin(Method::PUT, "access?override=true", text).await.0, 200);

    set("version: 1").await;
    release.declare(&format!("{}, retention: {{ version: 1 }}", access("a")), ROBOT);
    eventually("another change is applied", async || release.get("retention").await["locked"] == true).await;
    release.until_warning("policy_overridden", "the access policy").await;
    assert!(release.has_metric("trow_declaration_overridden_policies 1").await);
    assert_eq!(release.upload(0, "a", Some(1)).await, 403);
    set(&declared).await;
    assert_eq!(
        (release.upload(0, "a", Some(1)).await, release.warning("policy_overridden").await),
        (202, None)
    );
    assert!(release.has_metric("trow_declaration_overridden_policies 0").await);

    set("version: 1").await;
    release.declare(&access("b"), ROBOT);
    release.until_upload("b", 1, 202).await;
    assert_eq!(release.warning("policy_overridden").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disabled_secret_stays_rejected_through_pruning_and_rollbacks() {
    let release = Release::new(1).await;
    release.set_secret(1);
    release.declare(&access("a"), ROBOT);
    let _pods = release.start().await;
    release.until_upload("a", 1, 202).await;
    assert_eq!(release.admin(Method::POST, "robots/ci/disable", "").await.0, 200);
    assert_eq!(release.upload(0, "a", Some(1)).await, 401);

    release.declare(&access("a"), "[]");
    eventually("it is pruned", async || release.get("robots").await["robots"] == json!([])).await;
    release.declare(&access("a"), ROBOT);
    release.until_warning("declaration_skipped", "was disabled").await;
    assert_eq!(release.upload(0, "a", Some(1)).await, 401);

    release.set_secret(2);
    release.until_upload("a", 2, 202).await;
    assert_eq!(release.upload(0, "a", Some(1)).await, 401, "the overlap does not revive it");
    release.set_secret(1);
    eventually("it is rolled back", async || release.get("robots").await["robots"][0]["disabled"] == true)
        .await;
    assert_eq!([release.upload(0, "a", Some(1)).await, release.upload(0, "a", Some(2)).await], [401, 202]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_policy_object_wins_over_the_values() {
    let (release, path) = (Release::new(1).await, "/apis/trow.io/v1/namespaces/apps/imagepolicies/trow");
    let spec = json!({ "version": 1, "mode": "audit" });
    release
        .api
        .put(path, json!({ "metadata": { "name": "trow", "uid": "1", "generation": 1 }, "spec": spec }));
    release.declare("image: { version: 1, mode: warn }", "[]");
    let _pods = release.start().await;
    let has_mode =
        async |mode| release.get("policy").await["document"].as_str().is_some_and(|text| text.contains(mode));
    release.until_warning("declaration_skipped", "ImagePolicy apps/trow").await;
    eventually("the object's policy applies", async || has_mode("audit").await).await;
    assert_eq!(release.get("policy/history").await["revisions"].as_array().unwrap().len(), 1);

    release.api.delete(path);
    release.declare("image: { version: 1, mode: warn }", "[]");
    eventually("the declared policy applies", async || has_mode("warn").await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fixing_another_error_neither_ends_an_override_nor_revives_a_rejected_one() {
    let release = Release::new(1).await;
    release.set_secret(1);
    release.declare(&access("a"), ROBOT);
    let _pods = release.start().await;
    release.until_upload("a", 1, 202).await;

    release.declare(&access("b"), &ROBOT.replace("Secret: ci", "Secret: ci, secretKey: absent"));
    release.until_warning("declaration_failed", "has no key absent").await;
    assert_eq!(release.admin(Method::PUT, "access?override=true&revision=1", "version: 1").await.0, 409);
    assert_eq!(release.warning("policy_overridden").await, None);
    release.declare(&access("b"), ROBOT);
    release.until_upload("b", 1, 202).await;

    release.declare(&format!("{}, retention: {{ typo: 1 }}", access("c")), ROBOT);
    release.until_warning("declaration_failed", "typo").await;
    assert_eq!(release.admin(Method::PUT, "access?override=true", "version: 1").await.0, 200);
    release.declare(&format!("{}, retention: {{ version: 1 }}", access("c")), ROBOT);
    eventually("the fix is applied", async || release.get("retention").await["locked"] == true).await;
    assert!(
        release.upload(0, "c", Some(1)).await == 403 && release.warning("policy_overridden").await.is_some()
    );
    release.declare(&access("d"), ROBOT);
    release.until_upload("d", 1, 202).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_rollback_removes_the_last_administrator_without_a_confirmation() {
    let release = Release::new(1).await;
    release.set_secret(1);
    release.declare(&access("a"), ROBOT);
    let _pods = release.start().await;
    release.until_upload("a", 1, 202).await;
    release.declare("access: { version: 1, rules: [{ who: [robot+ci], cluster: [admin] }] }", ROBOT);
    release.until_upload("b", 1, 202).await;
    release.declare(&access("c"), ROBOT);
    release.until_warning("declaration_failed", "`policies.confirm.lockout`").await;
    release.declare(&access("a"), ROBOT);
    release.until_upload("b", 1, 403).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_override_outlasts_a_change_that_was_declared_just_before_it() {
    let release = Release::new(1).await;
    release.set_secret(1);
    release.declare(&access("a"), ROBOT);
    let _pods = release.start().await;
    release.until_upload("a", 1, 202).await;
    release.api.delete(ROBOT_SECRET);
    release.declare(&format!("{}, retention: {{ version: 1 }}", access("b")), ROBOT);
    assert_eq!(release.admin(Method::PUT, "access?override=true", "version: 1").await.0, 200);
    release.set_secret(1);
    eventually("the rest is applied", async || release.get("retention").await["revision"].is_u64()).await;
    assert!(
        release.upload(0, "b", Some(1)).await == 403 && release.warning("policy_overridden").await.is_some()
    );
}
