//! Namespaces that are matched by their labels.

use super::super::{Fact, Facts, Label, Labels, Policy, Verdict};
use super::{image, while_unknown};

const POLICY: &str = "\
version: 1
default: deny
allow: [{image: own.io/**}]
namespaces:
  - match: [plain]
    mode: audit
  - match: {names: [dev-*], labels: {environment: production}}
    allow: [{image: own.io/app}]
  - match: {labels: {environment: production, example.com/team: \"\"}}
    default: allow
    mode: warn
  - match: {labels: {environment: test}}
    mode: warn
  - match: {names: [dev-*, \"*-dev\"]}
    default: allow
    deny: [{image: bad.io/**}]
  - match: {labels: {environment: production}}
    requireDigest: true
";

/// A namespace, its labels (`?` if they are not known), an image, and what comes of it.
const ROWS: &[(&str, &str, &str, &str)] = &[
    // Both must hold, and all labels with their values.
    (
        "dev-a",
        "environment=production",
        "own.io/app:1",
        "enforce allow namespaces[1].allow[0] \"own.io/app\"",
    ),
    ("dev-a", "environment=production", "own.io/b:1", "enforce deny default"),
    ("dev-a", "environment=production example.com/team=", "own.io/b:1", "enforce deny default"),
    ("dev-a", "environment=productions", "own.io/b:1", "enforce allow allow[0] \"own.io/**\""),
    ("dev-a", "Environment=production", "x.io/b:1", "enforce allow default"),
    ("dev-a", "", "bad.io/b:1", "enforce deny namespaces[4].deny[0] \"bad.io/**\""),
    ("a-dev", "environment=production", "x.io/b:1", "enforce allow default"),
    ("a", "environment=production", "own.io/b:1", "enforce deny requireDigest"),
    ("a", "environment=production example.com/team=", "x.io/b:1", "warn allow default"),
    ("a", "environment=production example.com/team=x", "own.io/b:1", "enforce deny requireDigest"),
    ("a", "example.com/team=", "x.io/b:1", "enforce deny default"),
    ("a", "environment=test other=1", "x.io/b:1", "warn deny default"),
    ("a", "", "own.io/b:1", "enforce allow allow[0] \"own.io/**\""),
    // The first that matches counts, whatever comes later.
    ("plain", "environment=production", "x.io/b:1", "audit deny default"),
    ("plain", "?", "x.io/b:1", "audit deny default"),
    // What is not known is what lets the least run.
    ("a", "?", "x.io/b:1", "enforce deny default"),
    ("a", "?", "own.io/b:1", "enforce deny requireDigest"),
    ("a", "?", "own.io/b@D", "enforce allow allow[0] \"own.io/**\""),
    ("dev-a", "?", "own.io/app:1", "enforce allow allow[0] \"own.io/**\""),
    ("dev-a", "?", "own.io/b:1", "enforce deny default"),
    ("dev-a", "?", "bad.io/b:1", "enforce deny namespaces[4].deny[0] \"bad.io/**\""),
    ("", "?", "own.io/b:1", "enforce allow allow[0] \"own.io/**\""),
];

#[test]
fn a_namespace_gets_what_its_labels_bring_it() {
    let policy = Policy::parse(POLICY).unwrap();
    assert_eq!(policy.warnings(), [] as [String; 0]);
    let digest = trow_raft_types::Digest::sha256(b"").to_string();
    for (namespace, labels, name, expected) in ROWS {
        let (image, facts) = (image(&name.replace('D', &digest)), Facts::default());
        let decision = if *labels == "?" {
            while_unknown(&policy, &image, namespace, &facts)
        } else {
            let labels = labels.split_whitespace().map(|label| label.parse().unwrap());
            let labels: Labels = labels.map(|Label { key, value }| (key, value)).collect();
            policy.in_namespace(namespace, &labels).decide(&image, &facts)
        };
        let decided = format!("{} {} {}", decision.mode.as_str(), decision.verdict.as_str(), decision.rule);
        assert_eq!(decided, *expected, "{name} in {namespace:?} with {labels:?}: {}", decision.why);
    }
}

#[test]
fn a_denial_for_want_of_labels_says_so() {
    let policy = Policy::parse(POLICY).unwrap();
    let denied = while_unknown(&policy, &image("own.io/b:1"), "a", &Facts::default());
    assert_eq!(
        denied.message(Some("web")),
        "image \"own.io/b:1\" (container \"web\") denied by requireDigest: the labels of namespace a are unknown: it rains"
    );
    let anyway = while_unknown(&policy, &image("x.io/b:1"), "plain", &Facts::default());
    assert!(anyway.why.starts_with("no rule allows the image"), "{}", anyway.why);
}

#[test]
fn labels_are_asked_for_only_where_they_matter() {
    let policy = Policy::parse(POLICY).unwrap();
    for (namespace, needed) in [("plain", false), ("a", true), ("dev-a", true), ("a-dev", true)] {
        assert_eq!(policy.needs_labels(namespace), needed, "{namespace}");
    }
    assert!(policy.uses_labels());
    for (of_match, level) in [("[dev-*]", 3), ("{names: [dev-*]}", 5), ("{labels: {a: b}}", 5)] {
        let text = format!("version: 1\nnamespaces: [{{match: {of_match}, mode: warn}}]");
        let policy = Policy::parse(&text).unwrap();
        assert_eq!(
            (policy.level(), policy.uses_labels()),
            (level, of_match.contains("labels")),
            "{of_match}"
        );
        assert_eq!(policy.needs_labels("x"), policy.uses_labels());
        let scope = policy.scope("x", &Fact::NotChecked);
        assert_eq!(scope.others.len(), usize::from(policy.uses_labels()));
        assert_eq!(scope.primary.decide(&image("a.io/b:1"), &Facts::default()).verdict, Verdict::Deny);
    }
    assert!(Policy::parse("version: 1").unwrap().level() <= 3 && Policy::allow_all().level() <= 3);
}

#[test]
fn what_match_asks_for_is_checked() {
    let mistakes = |of_match: &str| {
        let text = format!("version: 1\nnamespaces:\n  - mode: warn\n    match: {of_match}\n");
        Policy::parse(&text).map_or_else(
            |invalid| invalid.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"),
            |_| String::new(),
        )
    };
    for (of_match, mistake) in [
        ("{}", "line 4, column 12: namespaces[0].match: is empty: specify names, labels or both"),
        ("a, b", "line 4, column 12: namespaces[0].match: found text, expected a list"),
        (
            "{name: [a]}",
            "line 4, column 13: namespaces[0].match.name: unknown field; expected one of names, labels",
        ),
        (
            "{names: []}",
            "line 4, column 20: namespaces[0].match.names: matches no namespace: list one or omit",
        ),
        ("{names: [A]}", "line 4, column 21: namespaces[0].match.names[0]: must be a namespace pattern"),
        ("{labels: {}}", "line 4, column 21: namespaces[0].match.labels: is empty: specify a label or omit"),
        ("{labels: [a]}", "line 4, column 21: namespaces[0].match.labels: found a list, expected a mapping"),
        (
            "{labels: {a: true}}",
            "line 4, column 25: namespaces[0].match.labels.a: found true or false, expected a string",
        ),
        ("{labels: {a: b*}}", "line 4, column 25: namespaces[0].match.labels.a: a label value must have"),
        ("{labels: {a: }}", "namespaces[0].match.labels.a: found nothing, expected a string"),
        ("{labels: {A/b: c}}", "line 4, column 22: namespaces[0].match.labels.A/b: a label key must have"),
        ("{labels: {a: b, a: c}}", "line 4, column 28: namespaces[0].match.labels.a: duplicate field"),
    ] {
        let said = mistakes(of_match);
        assert!(said.contains(mistake) && said.lines().count() == 1, "{of_match}: {said}");
    }
    let labelled = |count: usize| {
        let entries: String =
            (0..count).map(|n| format!("  - {{match: {{labels: {{a: \"{n}\"}}}}, mode: warn}}\n")).collect();
        Policy::parse(&format!("version: 1\nnamespaces:\n{entries}"))
    };
    assert!(labelled(100).is_ok());
    let invalid = labelled(101).unwrap_err();
    assert_eq!(
        (invalid.len(), invalid[0].to_string()),
        (1, "line 3, column 3: namespaces: at most 100 entries may select by label".to_owned())
    );
}
