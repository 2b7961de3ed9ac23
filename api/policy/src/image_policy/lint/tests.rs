use super::super::{Policy, parse};
use super::{Linter, STEPS_MAX, WARNINGS_MAX};

fn warnings(policy: &str) -> Vec<String> {
    Policy::parse(&format!("version: 1\n{policy}")).unwrap().warnings().to_vec()
}

fn check(policy: &str, expected: &[&str]) {
    let warnings = warnings(policy);
    assert_eq!(warnings.len(), expected.len(), "{policy}: {warnings:#?}");
    for (warning, begin) in warnings.iter().zip(expected) {
        assert!(warning.starts_with(begin), "{warning}: {begin}");
    }
}

#[test]
fn a_rule_that_never_matches_is_told_why() {
    for (pattern, why) in [
        ("nginx", "the repository is missing: for Docker Hub, use docker.io/library/nginx"),
        ("nginx:1.27", "the repository is missing"),
        ("*", "the repository is missing"),
        ("library/nginx", "library is not a registry host: for Docker Hub, use docker.io/library/nginx"),
        ("index.docker.io/library/*", "index.docker.io is normalized to docker.io"),
        ("docker.io/nginx", "official Docker Hub images are named docker.io/library/nginx"),
        ("docker.io/*", "official Docker Hub images"),
        ("-a.example/x", "-a.example is not a registry host"),
        ("quay.io:99999/x", "quay.io:99999 is not a registry host"),
        ("quay.io/a..b", "a..b is not a valid repository name component"),
        ("quay.io/a:b/c", "a:b is not a valid repository name component"),
        ("quay.io/a:.x", ".x is not a valid tag"),
    ] {
        check(
            &format!("allow: [{{image: {pattern:?}}}]"),
            &[&format!("allow[0] {pattern:?} never matches: {why}")],
        );
    }
    for good in [
        "**",
        "**:v1",
        "*/a",
        "**/a",
        "*.example.com/**",
        "localhost/a",
        "localhost:5000/a",
        "docker.io/**",
        "docker.io/**/x",
    ] {
        check(&format!("allow: [{{image: {good:?}}}]"), &[]);
    }
}

#[test]
fn a_rule_that_names_the_port_of_https_is_told_to_leave_it_out() {
    check(
        "allow: [{image: quay.io:443/**}]\ndeny: [{image: quay.io:443/a}]",
        &[
            "allow[0] \"quay.io:443/**\" allows nothing: images are evaluated without port 443, so use quay.io/**",
            "deny[0] \"quay.io:443/a\" does not deny references without port 443: use quay.io/a, which",
        ],
    );
}

/// A document in which every override has to be compared with all rules.
fn many(overrides: usize, of_each: &str, rules: &str) -> String {
    let rules: String =
        (0..4_000).map(|n| format!("  - image: {}\n", rules.replace('N', &n.to_string()))).collect();
    let overrides: String = (0..overrides).map(|n| format!("  - {{match: [n{n}], {of_each}}}\n")).collect();
    format!("version: 1\nforbidTags: [latest]\nallow:\n{rules}namespaces:\n{overrides}")
}

#[test]
fn what_is_looked_at_and_said_is_bounded() {
    let searched = |text: &str| {
        let document = parse::document(
            &super::super::parse_document(text, Default::default()).unwrap(),
            Default::default(),
        )
        .unwrap();
        let mut search = Linter::default();
        search.check_document(&document);
        assert!(search.steps <= STEPS_MAX, "{}", search.steps);
        (search, super::warnings(&document))
    };
    for (of_each, rules) in [
        ("allow: [{image: quay.io/a}]", "quay.io/aN"),
        ("deny: [{image: quay.io/a}]", "quay.io/aN"),
        ("forbidTags: [x, y]", "quay.io/aN:1"),
    ] {
        // Short ones are checked completely. For the others the work stays within the limit.
        let (search, warnings) = searched(&many(3, of_each, rules));
        assert!(!search.truncated && warnings.is_empty(), "{of_each}: {warnings:?}");
        searched(&many(400, of_each, rules));
    }
    let (search, warnings) = searched(&many(400, "deny: [{image: quay.io/a}]", "quay.io/aN"));
    assert!(search.truncated && warnings.last().unwrap().contains("too large"), "{warnings:?}");
    let (_, warnings) = searched(&many(400, "deny: [{image: quay.io/a}]", "quay.io/a"));
    assert_eq!(warnings.len(), WARNINGS_MAX + 1);
    searched(&many(3_000, "mode: warn", "quay.io/aN"));
}

#[test]
fn rules_that_others_make_useless_are_named() {
    check(
        "allow: [{image: quay.io/a}, {image: quay.io/b}, {image: quay.io/b}]\ndeny: [{image: quay.io/a}]",
        &[
            "allow[0] \"quay.io/a\" has no effect: deny[0] \"quay.io/a\" denies the same images and takes precedence",
            "allow[2] \"quay.io/b\" has no effect: allow[1] \"quay.io/b\" comes first",
        ],
    );
    check(
        "forbidTags: [\"*latest*\"]\nallow: [{image: \"quay.io/a:latest\"}, {image: \"quay.io/a:late*\"}]",
        &["allow[0] \"quay.io/a:latest\" allows nothing: forbidTags \"*latest*\" forbids its tag"],
    );
    check("default: deny", &["no image is allowed"]);
    check("default: allow", &[]);
}

#[test]
fn overrides_that_are_never_used_are_named() {
    check(
        "default: allow\nnamespaces:\n  - {match: [dev-*], mode: warn}\n  - {match: [dev-a, dev-b*], mode: audit}\n  \
         - {match: [dev-a, prod], mode: audit}\n  - {match: [prod, dev-*], mode: warn}\n  - {match: [], mode: warn}\n  \
         - {match: [x]}",
        &[
            "namespaces[1] is never used: it is shadowed by namespaces[0]",
            "namespaces[3] is never used: it is shadowed by namespaces[2]",
            "namespaces[4] is never used: it matches no namespace",
            "namespaces[5] overrides nothing",
        ],
    );
    check(
        "default: allow\ndeny: [{image: quay.io/a}]\nnamespaces:\n  - match: [x]\n    allow: [{image: quay.io/a}]",
        &["namespaces[0].allow[0] \"quay.io/a\" has no effect: deny[0] \"quay.io/a\" denies the same"],
    );
}

#[test]
fn overrides_that_their_labels_keep_from_being_used_are_named() {
    check(
        "default: allow\nnamespaces:\n  - match: {names: [dev-*], labels: {a: b}}\n    mode: warn\n  \
         - match: {names: [dev-x], labels: {a: b, c: d}}\n    mode: audit\n  \
         - match: {names: [dev-x], labels: {a: c}}\n    mode: audit\n  - match: [dev-x]\n    mode: audit\n  \
         - match: {labels: {a: b}}\n    mode: audit\n  - match: {labels: {a: b, x: y}}\n    mode: audit\n  \
         - match: {names: [x*], labels: {kubernetes.io/metadata.name: y}}\n    mode: audit\n  \
         - match: {names: [x*], labels: {kubernetes.io/metadata.name: xy}}\n    mode: audit",
        &[
            "namespaces[1] is never used: it is shadowed by namespaces[0]",
            "namespaces[5] is never used: it is shadowed by namespaces[4]",
            "namespaces[6] is never used: kubernetes.io/metadata.name selects a namespace by name, and `names` does \
             not include y",
        ],
    );
}

#[test]
fn a_key_that_no_rule_names_is_named() {
    let key = include_str!("../../signature/fixtures/keys/ecdsa-p256.pem").replace('\n', "\n    ");
    let keys = format!("keys:\n  used: |\n    {key}\n  left: |\n    {key}\n");
    check(
        &format!("allow: [{{image: quay.io/**, signedBy: [used]}}]\n{keys}"),
        &["keys.left is not used: no rule lists it in signedBy"],
    );
}

#[test]
fn regular_expressions_and_owners_without_a_repository_get_a_warning() {
    for (fields, expected) in [
        ("deny: [{image: docker.io/library/ngin.*}]", Some("not regular expressions")),
        ("deny: [{image: 'quay.io/acme/app:dev-.*'}]", Some("not regular expressions")),
        ("forbidTags: [v.*]", Some("not regular expressions")),
        ("deny: [{image: ghcr.io/acme}]", Some("use ghcr.io/acme/**")),
        ("deny: [{image: registry.k8s.io/pause}, {image: 'quay.io/a/b:1.*'}]\nforbidTags: ['*-rc.*']", None),
    ] {
        let policy =
            crate::image_policy::Policy::parse(&format!("version: 1\ndefault: allow\n{fields}")).unwrap();
        let warnings = policy.warnings();
        assert!(
            expected.map_or(warnings.is_empty(), |text| warnings.len() == 1 && warnings[0].contains(text)),
            "{fields}: {warnings:?}"
        );
    }
}
