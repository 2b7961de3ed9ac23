//! Warnings about patterns that protect nothing that was pushed.

use trow_api_policy::access::AccessPolicy;
use trow_api_policy::retention::RetentionPolicy;

use crate::support::Registry;

async fn start() -> Registry {
    let registry = Registry::start().await;
    for (repo, tag) in [
        ("team/app", "v1.0"),
        ("team/release/app", "rc.1"),
        ("example.org/app", "1"),
        ("home/ann/private", "1"),
    ] {
        registry.push_image(repo, tag, "layer").await;
    }
    registry
}

fn access(registry: &Registry, fields: &str) -> Vec<String> {
    let policy = AccessPolicy::parse(&format!("version: 1\n{fields}")).unwrap();
    policy.protection_warnings(&registry.metadata.local()).unwrap()
}

fn retention(registry: &Registry, fields: &str) -> Vec<String> {
    let policy = RetentionPolicy::parse(&format!("version: 1\n{fields}")).unwrap();
    policy.warnings(&registry.metadata.local()).unwrap()
}

/// Checks for one warning that contains `expected`, or for none if that is empty.
#[track_caller]
fn check(warnings: &[String], expected: &str) {
    assert_eq!(warnings.len(), usize::from(!expected.is_empty()), "{expected}: {warnings:?}");
    assert!(warnings.iter().all(|warning| warning.contains(expected)), "{expected}: {warnings:?}");
}

#[tokio::test]
async fn immutable_and_keep_rules_warn_with_the_likely_mistake() {
    let registry = start().await;
    for (repos, tags, expected) in [
        ("team/**", "v*, v1.*, rc.*", ""),
        ("example.org/**, '**'", "'*'", ""),
        ("team/**", "v.*", "not regular expressions"),
        ("team/**", "v*, relase-*", "relase-* matches no existing tag"),
        ("team/.*", "v*", "not regular expressions"),
        ("team", "v*", "use team/**"),
        ("home/*", "'*'", "use home/**"),
        ("registry.corp.internal/team/**", "v*", "omit the registry's host"),
        ("team/relase/**", "v*", "matches no existing repository"),
    ] {
        let rule = format!("[{{repos: [{repos}], tags: [{tags}]}}]");
        check(&access(&registry, &format!("immutable: {rule}")), expected);
        check(&retention(&registry, &format!("keep: {rule}")), expected);
    }
    check(&retention(&registry, "limits: [{repos: [team], size: 1GiB}]"), "limits[0].repos: team");
    check(&retention(&registry, "ignorePullsBy: [anonymous]"), "without credentials");
}

#[tokio::test]
async fn an_exception_that_excludes_nothing_warns() {
    let registry = start().await;
    for (repos, except, expected) in [
        ("team/**", "team/release/**", ""),
        ("home/<user>/**", "home/<user>/private", ""),
        ("f/**", "f/docker.io/acme/**", ""),
        ("team/**", "team/release", "use team/release/**"),
        ("team/**", "release/**", "outside `repos`"),
        ("team/*", "team/release/**", "outside `repos`"),
        ("team/**", "example.org/app", "outside `repos`"),
        ("f/**", "f/quay.io", "use f/quay.io/**"),
    ] {
        check(
            &access(
                &registry,
                &format!("rules: [{{who: [ann], can: [pull], repos: [{repos}], except: [{except}]}}]"),
            ),
            expected,
        );
    }
}

#[tokio::test]
async fn an_empty_registry_warns_only_about_evident_mistakes() {
    let registry = Registry::start().await;
    check(&retention(&registry, "keep: [{repos: [team/**], tags: [v*]}]"), "");
    check(&retention(&registry, "keep: [{repos: [team/**], tags: [v.*]}]"), "not regular expressions");
}

#[tokio::test]
async fn the_number_of_warnings_is_limited() {
    let warnings = retention(&start().await, &format!("keep: [{}]", "{repos: [none]},".repeat(5000)));
    assert!(warnings.len() == 101 && warnings[100].contains("not all patterns"), "{}", warnings.len());
}
