//! What rules would delete of what clients pushed.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use trow_api_policy::retention::RetentionPolicy;
use trow_api_policy::retention::immutable::ImmutableTags;
use trow_api_policy::retention::plan::{Clock, PendingDeletion, plan};
use trow_raft_types::command::RunningImage;
use trow_raft_types::{Command, Digest};

use crate::support::{IMAGE, INDEX, LAYER, Registry, descriptor, image, problem};

const DAY: Duration = Duration::from_secs(86_400);

/// What is due in the repository `app`, so many days from now.
fn planned(registry: &Registry, rules: &str, days: u32) -> Vec<PendingDeletion> {
    let rules = RetentionPolicy::parse(&format!("version: 1\n{rules}")).unwrap();
    let clock = Clock { now: SystemTime::now() + DAY * days, grace: DAY };
    let view = registry.metadata.local();
    plan(&view, &rules, &ImmutableTags::load(&view).unwrap(), &"app".parse().unwrap(), clock).unwrap().due
}

pub fn due(registry: &Registry, rules: &str, days: u32) -> Vec<String> {
    planned(registry, rules, days).iter().map(|due| due.reference.to_string()).collect()
}

pub fn digest(text: &str) -> Digest {
    Digest::sha256(text.as_bytes())
}

pub async fn apply(registry: &Registry, command: Command) {
    registry.metadata.propose("test", command).await.unwrap();
}

/// Sets a retention policy with these fields.
pub async fn set_retention(registry: &Registry, fields: &str) {
    apply(registry, Command::SetRetention { base: None, document: format!("version: 1\n{fields}").into() })
        .await;
}

pub async fn pass(registry: &Registry, days: u64) {
    apply(registry, Command::Tick { elapsed: days * 86_400_000 }).await;
}

/// Pushes a manifest under its tag, or under its digest.
pub async fn put(registry: &Registry, tag: Option<&str>, manifest: &Value) -> String {
    let text = manifest.to_string();
    let reference = tag.map_or_else(|| digest(&text).to_string(), str::to_owned);
    assert_eq!(
        registry
            .put_manifest("app", &reference, manifest["mediaType"].as_str().unwrap(), &text)
            .await
            .status(),
        201
    );
    text
}

async fn untagged(registry: &Registry, layer: &str) -> String {
    registry.push_image("app", &digest(&image(layer).to_string()).to_string(), layer).await
}

pub fn index(parts: &[&str]) -> Value {
    let parts: Vec<Value> = parts.iter().map(|part| descriptor(part, IMAGE)).collect();
    json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": parts })
}

#[tokio::test]
async fn an_immutable_tag_is_never_due_and_does_not_count_among_the_newest() {
    let registry = Registry::start().await;
    for tag in ["v1", "build-1", "build-2", "v2"] {
        registry.push_image("app", tag, tag).await;
    }
    let rules = "delete: [{repos: [app], tags: ['*'], unless: {newest: 1}}]";
    for (access, expected) in [
        ("version: 1\nimmutable: [{repos: [other], tags: [v*]}]", &["build-1", "build-2", "v1"][..]),
        ("version: 1\nimmutable: [{repos: [app], tags: [v*]}]", &["build-1"]),
        ("version: 99", &[]),
    ] {
        apply(&registry, Command::SetAccess { base: None, document: access.into() }).await;
        assert_eq!(due(&registry, rules, 0), expected, "{access}");
    }
}

#[tokio::test]
async fn only_what_a_rule_names_and_nothing_saves_is_due() {
    let registry = Registry::start().await;
    let release = registry.push_image("app", "v1", "release").await;
    for tag in ["pr-3", "pr-2", "pr-1", &format!("sha256-{}.sig", digest(&release).hex())] {
        registry.push_image("app", tag, tag).await;
    }
    let rules = |unless: &str| {
        format!("delete: [{{repos: [app], tags: ['*'], unless: {{{unless}}}}}]\nkeep: [{{tags: [v*]}}]")
    };
    assert_eq!(due(&registry, &rules("newest: 1"), 0), ["pr-2", "pr-3"]);
    assert!(due(&registry, &rules("pushed: 14d"), 13).is_empty());
    assert_eq!(due(&registry, &rules("pushed: 14d, newest: 2"), 15), ["pr-3"]);
    assert!(due(&registry, "delete: [{repos: [ap, app/**], tags: ['*']}]", 0).is_empty());
    assert!(due(&registry, "delete: [{repos: [app], tags: ['*']}]\nkeep: [{repos: [app]}]", 0).is_empty());

    apply(&registry, Command::NotePulls { digests: vec![digest(&image("pr-2").to_string())], all: false })
        .await;
    pass(&registry, 30).await;
    assert_eq!(due(&registry, &rules("pulled: 30d"), 0), ["pr-1", "pr-3"]);
    pass(&registry, 2).await;
    assert_eq!(due(&registry, &rules("pulled: 30d"), 0).len(), 3);
    apply(&registry, Command::NotePulls { digests: Vec::new(), all: true }).await;
    assert!(due(&registry, &rules("pulled: 30d"), 0).is_empty(), "unknown pulls count");
}

#[tokio::test]
async fn an_old_tag_that_is_put_back_does_not_become_the_newest() {
    let registry = Registry::start().await;
    let old = digest(&registry.push_image("app", "old", "old").await);
    registry.push_image("app", "new", "new").await;
    assert_eq!(registry.delete(&format!("/v2/app/manifests/{old}")).await.status(), 202);
    let tags = vec![("old".parse().unwrap(), old, 0)];
    apply(&registry, Command::Restore { repo: "app".parse().unwrap(), manifests: vec![old], tags }).await;
    assert_eq!(due(&registry, "delete: [{repos: [app], tags: ['*'], unless: {newest: 1}}]", 0), ["old"]);
}

#[tokio::test]
async fn the_notice_takes_seven_days_whatever_the_clock_says_and_a_pull_begins_it_anew() {
    let registry = Registry::start().await;
    let old = registry.push_image("app", "old", "old").await;
    let left = || {
        planned(&registry, "delete: [{repos: [app], tags: [old]}]", 400)[0]
            .notice_remaining
            .as_secs()
            .div_ceil(86_400)
    };
    pass(&registry, 30).await;
    assert_eq!(left(), 7);
    let add = vec![("app".parse().unwrap(), "old".parse().unwrap())];
    apply(&registry, Command::SetDue { add, remove: Vec::new() }).await;
    pass(&registry, 7).await;
    assert_eq!(left(), 0);
    apply(&registry, Command::NotePulls { digests: vec![digest(&old)], all: false }).await;
    assert_eq!(left(), 8);
}

#[tokio::test]
async fn parts_and_signatures_stay_and_go_with_their_image_and_what_runs_stays() {
    let registry = Registry::start().await;
    let (shared, own) = (untagged(&registry, "shared").await, untagged(&registry, "own").await);
    let old = put(&registry, Some("latest"), &index(&[&shared, &own])).await;
    let mut signature = image("own");
    signature["subject"] = descriptor(&old, INDEX);
    let signature = put(&registry, None, &signature).await;
    let rule = "delete: [{repos: ['**'], untagged: true}]";
    assert!(due(&registry, rule, 0).is_empty());
    put(&registry, Some("latest"), &index(&[&shared])).await;
    let (found, expected) =
        (due(&registry, rule, 0), [&old, &own, &signature].map(|text| digest(text).to_string()));
    assert_eq!((&found[0], BTreeSet::from_iter(&found)), (&expected[0], BTreeSet::from_iter(&expected)));

    let users = vec!["Pod shop/web".to_owned()];
    let set = vec![RunningImage {
        digest: digest(&own),
        via: String::new(),
        users,
        first_seen: 0,
        gone_since: None,
    }];
    apply(&registry, Command::SetRunning { set, remove: Vec::new(), is_complete: true }).await;
    assert!(due(&registry, rule, 0).is_empty());
    let refused = registry.delete(&format!("/v2/app/manifests/{}", digest(&old))).await;
    assert_eq!(problem(refused).await, (409, "DENIED".to_owned()));
}

#[tokio::test]
async fn build_caches_of_both_forms_are_kept_by_size_and_last_use() {
    let registry = Registry::start().await;
    registry.push_image("app", "image", "no cache").await;
    let config = descriptor("{}", "application/vnd.buildkit.cacheconfig.v0");
    let mut caches = Vec::new();
    for tag in ["a", "b", "c"] {
        registry.push_blob("app", tag.repeat(100).as_bytes()).await;
        let layer = descriptor(&tag.repeat(100), LAYER);
        let cache = match tag {
            "b" => json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": [layer, config] }),
            _ => json!({ "schemaVersion": 2, "mediaType": IMAGE, "config": config, "layers": [layer] }),
        };
        caches.push(put(&registry, Some(tag), &cache).await);
    }
    let rule = "delete: [{repos: ['**'], buildCache: true, unless: {size: 250B}}]";
    assert_eq!(due(&registry, rule, 1), ["a"]);
    apply(&registry, Command::NotePulls { digests: vec![digest(&caches[0])], all: false }).await;
    assert_eq!(due(&registry, rule, 1), ["b"]);
}

#[tokio::test]
async fn the_indexes_of_single_platforms_count_with_the_release_that_merges_them() {
    let registry = Registry::start().await;
    for release in ["v1", "v2", "v3"] {
        let mut all = Vec::new();
        for platform in ["amd64", "arm64"] {
            let tag = format!("{release}-{platform}");
            let parts =
                [untagged(&registry, &tag).await, untagged(&registry, &format!("{tag} provenance")).await];
            put(&registry, Some(&tag), &index(&[&parts[0], &parts[1]])).await;
            all.extend(parts);
        }
        put(&registry, Some(release), &index(&all.iter().map(String::as_str).collect::<Vec<_>>())).await;
    }
    let rule = "delete: [{repos: [app], tags: ['*'], unless: {newest: 2}}]";
    assert_eq!(due(&registry, rule, 0), ["v1", "v1-amd64", "v1-arm64"]);
}
