//! `trow tag add`, abbreviated digests, prefixes, and what lists say after a rollback.

use serde_json::{Value, json};

use crate::run::ask_with;
use crate::team::{INDEX, MANIFEST, Registry, digest};

/// Pushes a cosign manifest with these signatures of `image`, and returns its tag.
fn sign(registry: &Registry, repo: &str, image: &Value, signatures: &[&str]) -> String {
    let payload = registry.blob(repo, "application/vnd.dev.cosign.simplesigning.v1+json", "payload");
    let layer = |signature: &&str| {
        let mut layer = payload.clone();
        layer["annotations"] = json!({ "dev.cosignproject.cosign/signature": signature });
        layer
    };
    let config = registry.blob(repo, "application/vnd.oci.image.config.v1+json", "{}");
    let tag = digest(image).replace(':', "-") + ".sig";
    let layers = Value::from_iter(signatures.iter().map(layer));
    registry.manifest(repo, &tag, MANIFEST, json!({ "config": config, "layers": layers }));
    tag
}

#[test]
fn a_promoted_index_arrives_with_its_platforms_and_attachments_and_no_signature_is_lost() {
    let registry = Registry::start();
    let child = registry.image("team/staging", "", "a");
    let index = registry.manifest("team/staging", "rc", INDEX, json!({ "manifests": [child] }));
    let empty = registry.blob("team/staging", "application/vnd.oci.empty.v1+json", "{}");
    let sbom = json!({ "artifactType": "application/spdx+json", "config": empty, "layers": [empty], "subject": child });
    let sbom = registry.manifest("team/staging", "", MANIFEST, sbom);
    let tag = sign(&registry, "team/staging", &index, &["AAAA"]);
    sign(&registry, "team/prod", &index, &["BBBB"]);
    registry.image("team/staging", "other", "b");

    let pusher = registry.logged_in("pusher");
    for previous in [Value::Null, digest(&index).into()] {
        let done = pusher.json("tag add team/staging:rc team/prod:v1");
        assert_eq!((&done["attachments"], &done["previous"]), (&2.into(), &previous));
    }
    assert_eq!(registry.digest_of("team/prod:v1").as_deref(), Some(digest(&index)));
    let get =
        |path: &str| registry.send("admin", "GET", &format!("/v2/team/prod/{path}"), "text/plain", "").body;
    assert!(get(&format!("referrers/{}", digest(&child))).contains(digest(&sbom)));
    let signatures = get(&format!("manifests/{tag}"));
    assert_eq!(["AAAA", "BBBB"].map(|it| signatures.matches(it).count()), [1, 1]);
    let listed = pusher.json("ls team/prod");
    assert_eq!((&listed["tags"], &listed["images"][0]["by"]), (&1.into(), &"pusher".into()));
}

#[test]
fn concurrent_promotions_of_one_signed_image_all_succeed() {
    let registry = Registry::start();
    let (image, pusher) = (registry.image("team/staging", "rc", "a"), registry.logged_in("pusher"));
    let signatures = sign(&registry, "team/staging", &image, &["AAAA"]);
    std::thread::scope(|threads| {
        for _ in 0..4 {
            threads.spawn(|| pusher.run("tag add team/staging:rc team/prod:v1").expect(0));
        }
    });
    assert_eq!(registry.digest_of("team/prod:v1").as_deref(), Some(digest(&image)));
    let [source, target] =
        ["staging", "prod"].map(|repo| registry.digest_of(&format!("team/{repo}:{signatures}")));
    assert!(source.is_some() && source == target);
}

#[test]
fn adding_a_tag_is_subject_to_permissions_immutable_tags_and_quotas() {
    let registry = Registry::start();
    for (tag, layer) in [("v1", "a"), ("stable", "a"), ("next", "b")] {
        registry.image("team/app", tag, layer);
    }
    registry.image("team/full", "old", "c");
    registry.set("retention", "version: 1\nlimits: [{ repos: [team/full], size: 1B }]");
    for (user, line, code, why) in [
        ("reader", "team/app:next team/app:new", 1, "may not push"),
        ("creator", "team/app:next team/app:stable", 1, "push"),
        ("stranger", "team/app:next public/app:new", 1, "may not pull"),
        ("owner", "team/app:next team/app:v1", 1, "immutable"),
        ("owner", "team/app:next team/full:new", 1, "quota"),
        ("owner", "team/app:missing team/app:new", 1, "not found"),
        ("owner", "team/app:next team/other", 2, "REPO:TAG"),
        ("ops", "f/registry.invalid/app:1 team/app:new", 2, "pull-through cache"),
    ] {
        let denied = registry.logged_in(user).run(&format!("tag add {line}")).expect(code).err;
        assert!(denied.contains(why), "{user}: {line}: {denied}");
    }
    assert_eq!(registry.digest_of("team/app:stable"), registry.digest_of("team/app:v1"));
    assert_eq!(
        ["team/app:new", "public/app:new", "team/full:new"].map(|it| registry.digest_of(it)),
        [None, None, None]
    );
    registry.image("team/prod", "v1", "d");
    let left = registry.logged_in("owner").run("tag add team/app:next team/prod:v1").expect(1).err;
    assert!(left.contains("immutable") && left.contains("was copied to team/prod"), "{left}");
    // Another tag in the same repository takes no space.
    registry.logged_in("owner").run("tag add team/full:old team/full:same").expect(0);
    registry.logged_in("creator").run("tag add team/app:next team/app:new").expect(0);
    assert_eq!(registry.digest_of("team/app:new"), registry.digest_of("team/app:next"));
}

#[test]
fn the_digests_that_ls_prints_name_one_image_and_a_rollback_keeps_its_pusher() {
    let registry = Registry::start();
    let [old, new] = ["a", "b"].map(|layer| registry.image("team/app", "stable", layer));
    registry.image("team/app", "stable", "b");
    let (owner, short) = (registry.logged_in("owner"), |image| digest(image)[..19].to_owned());
    assert!(owner.json("ls team/app")["images"][0]["first_push"].is_null());
    assert_eq!(owner.json(&format!("inspect team/app@{}", short(&old)))["digest"], digest(&old));

    owner.run(&format!("tag restore team/app:stable --to {}", short(&old))).expect(0);
    let listed = owner.json("ls team/app");
    let (row, newest) = (&listed["images"][0], &listed["newest"]);
    assert_eq!(
        json!([row["digest"], row["first_push"]["by"], row["by"]]),
        json!([digest(&old), "admin", "owner"])
    );
    assert_eq!(json!([newest["by"], newest["rolled_back"]]), json!(["owner", true]));
    assert!(owner.run("ls team/app").expect(0).out.contains("admin (restored by owner)"));

    // A prefix without a match must never stand for the whole repository.
    assert!(
        registry
            .logged_in("ops")
            .run("delete team/app@sha256:000000")
            .expect(1)
            .err
            .contains("found no digest")
    );
    assert_eq!(owner.json(&format!("delete team/app@{}", short(&new)))["manifests"], json!([digest(&new)]));
    assert!(registry.digest_of("team/app:stable").is_some());
}

#[test]
fn ls_lists_the_visible_repositories_below_a_prefix() {
    let registry = Registry::start();
    registry.image("team/sub/app", "1", "a");
    let reader = registry.logged_in("reader");
    for line in ["ls team", "ls team/", "ls team/sub -o wide"] {
        assert!(reader.run(line).expect(0).out.contains("team/sub/app"), "{line}");
    }
    assert!(reader.run("ls team -o json").expect(1).err.contains("--match 'team/*'"));
    assert!(!registry.logged_in("stranger").run("ls team").expect(1).err.contains("prefix"));
}

#[test]
fn a_denied_push_passes_its_head_requests_so_that_the_client_gets_the_reason() {
    let registry = Registry::start();
    let image = registry.image("team/app", "1", "a");
    let send = |scope: &str, method: &str, path: &str| {
        let issued =
            registry.send("stranger", "GET", &format!("/v2/token?scope=repository:team/app:{scope}"), "", "");
        let token =
            serde_json::from_str::<Value>(&issued.body).unwrap()["token"].as_str().unwrap().to_owned();
        let header = format!("Authorization: Bearer {token}\r\n");
        ask_with(registry.node.client(), method, &format!("/v2/team/app/{path}"), &header, "").unwrap()
    };
    let manifest = format!("manifests/{}", digest(&image));
    assert_eq!(send("pull,push", "HEAD", &manifest).status, 404);
    for (scope, method) in
        [("pull", "HEAD"), ("pull,push,delete", "HEAD"), ("*", "HEAD"), ("pull,push", "GET")]
    {
        assert_eq!(send(scope, method, &manifest).status, 403, "{scope} {method}");
    }
    assert!(send("pull,push", "POST", "blobs/uploads/").body.contains("stranger may not push to team/app"));
}

#[test]
fn a_token_file_with_only_a_robot_secret_names_what_is_missing() {
    let registry = Registry::start();
    let secret = registry.node.cli(&["robot", "create", "ci", "--expires", "1d"]).expect(0).out;
    let home = registry.home("ci");
    home.write("secret", &secret);
    let run = home.run(&format!("whoami --server {} --token-file secret", registry.url()));
    assert!(run.expect(1).err.contains("robot+NAME:SECRET"));
}
