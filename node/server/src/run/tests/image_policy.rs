//! The policy as an object.

use super::*;

const OBJECT: &str = "/apis/trow.io/v1/namespaces/apps/imagepolicies/trow";

/// Writes the object as a user does, who leaves its status alone.
fn apply(api: &FakeApi, generation: i64, spec: &Value) {
    let status = api.object(OBJECT).map(|object| object["status"].clone()).unwrap_or_default();
    let metadata = json!({ "name": "trow", "uid": "1", "generation": generation });
    api.put(OBJECT, json!({ "metadata": metadata, "spec": spec, "status": status }));
}

/// What the object says of a condition once it has seen this generation.
async fn condition(api: &FakeApi, generation: i64, name: &str) -> (String, String) {
    let mut found = Value::Null;
    eventually(&format!("{name} of generation {generation}"), async || {
        let status = api.object(OBJECT).unwrap()["status"].clone();
        let all = status["conditions"].as_array().cloned().unwrap_or_default();
        found = all.into_iter().find(|one| one["type"] == name).unwrap_or_default();
        found["observedGeneration"] == generation && status["observedGeneration"] == generation
    })
    .await;
    (found["status"].as_str().unwrap().to_owned(), found["message"].as_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_policy_is_what_its_object_says_until_that_is_deleted() {
    let (api, dir, places) = (FakeApi::start().await, tempfile::tempdir().unwrap(), places(1));
    let dir = dir.path();
    api.scale(0, 1);
    api.put(WEBHOOKS, json!({ "metadata": { "name": "trow.apps" } }));
    let pod = Pod::start(&api, dir, &places, 0);
    eventually("it is ready", async || is_ready(&places[0]).await).await;
    let url = format!("http://{}/-/trow/v1/policy", places[0].client);
    let token = token(dir);
    let get =
        async || client().get(&url).bearer_auth(&token).send().await.unwrap().json::<Value>().await.unwrap();
    let set =
        async |text: &'static str| client().put(&url).bearer_auth(&token).body(text).send().await.unwrap();

    let spec =
        json!({ "version": 1, "mode": "warn", "default": "deny", "allow": [{ "image": "quay.io/**" }] });
    apply(&api, 1, &spec);
    assert_eq!(condition(&api, 1, "Accepted").await, ("True".to_owned(), String::new()));
    let (in_force, _) = condition(&api, 1, "InForce").await;
    assert!(api.object(WEBHOOKS).unwrap()["webhooks"][0].is_object(), "in force before it is registered");
    let first = get().await;
    assert_eq!(
        (in_force.as_str(), &api.object(OBJECT).unwrap()["status"]["revision"]),
        ("True", &first["revision"])
    );
    assert!(first["document"].as_str().unwrap().contains("quay.io/**"), "{first}");

    // Applied again, with another form of the same: no new revision.
    apply(&api, 2, &spec);
    condition(&api, 2, "InForce").await;
    assert_eq!(get().await, first);
    let refused = set("version: 1\ndefault: allow\n").await;
    assert_eq!(refused.status(), 409);
    let why = refused.text().await.unwrap();
    assert!(
        why.contains("ImagePolicy apps/trow")
            && why.contains("kubectl -n apps edit imagepolicies.trow.io trow"),
        "{why}"
    );

    let mut wrong = spec.clone();
    wrong["allow"][0]["signedby"] = json!(["me"]);
    apply(&api, 3, &wrong);
    let (accepted, why) = condition(&api, 3, "Accepted").await;
    assert_eq!(accepted, "False");
    assert!(why.starts_with("spec.allow[0].signedby: unknown field"), "{why}");
    assert_eq!(condition(&api, 3, "InForce").await.0, "False");
    assert_eq!(get().await, first, "the last good one stays");

    api.delete(OBJECT);
    assert_eq!(set("version: 1\ndefault: allow\n").await.status(), 200);
    assert_ne!(get().await["revision"], first["revision"]);
    pod.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_is_not_in_force_while_its_webhook_configuration_is_missing() {
    let (api, dir, places) = (FakeApi::start().await, tempfile::tempdir().unwrap(), places(1));
    api.scale(0, 1);
    apply(&api, 1, &json!({ "version": 1, "default": "allow" }));
    let pod = Pod::start(&api, dir.path(), &places, 0);
    for (replicas, why) in [(1, "was deleted"), (0, "stopping")] {
        api.scale(0, replicas);
        eventually(why, async || condition(&api, 1, "InForce").await.1.contains(why)).await;
        assert_eq!(condition(&api, 1, "InForce").await.0, "False");
    }
    pod.stop().await;
}
