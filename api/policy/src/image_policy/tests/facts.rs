//! Decisions for images, namespaces and facts.

use trow_raft_types::Digest;

use super::super::{Fact, Facts, Policy, ReplicationStatus};
use super::{decide, image, needs};

const POLICY: &str = "\
version: 1
default: deny
forbidTags: [latest]
allow:
  - image: own.io/exists/*
    require: [exists]
  - image: own.io/copies/*
    require: [replicated]
  - image: own.io/tag/*
    require: [resolves]
  - image: own.io/signed/*
    signedBy: [a, b]
  - image: own.io/all/*
    requireDigest: true
    require: [exists, resolves, replicated]
    signedBy: [a]
  - image: own.io/free/**
  - image: own.io/free/tagged
    requireDigest: false
  - image: own.io/free/v:1.*
    require: [exists]
deny:
  - image: own.io/exists/bad
  - image: own.io/free/v:1.3
namespaces:
  - match: [warn-*, both]
    mode: warn
  - match: [audit-*, both]
    mode: audit
    requireDigest: true
  - match: [open]
    default: allow
    mode: warn
    deny: []
    forbidTags: []
  - match: [\"*-strict\"]
    forbidTags: [\"*-rc*\", latest]
    requireDigest: true
  - match: [own]
    allow: [{image: own.io/exists/*}, {image: own.io/signed/*, signedBy: [b]}]
  - match: [none]
    allow: []
  - match: [\"*\"]
    mode: enforce
";

/// Namespace, image, what is known, what comes of it, and a part of why. `@D` and `@E` are digests. Of what is known
/// `?` is a fact that could not be found out. Facts that are left out were not looked up.
const ROWS: &[(&str, &str, &str, &str, &str)] = &[
    // It must exist.
    (
        "x",
        "own.io/exists/a:1",
        "exists=yes",
        "enforce allow allow[0]",
        "the image meets the rule's requirements: exists",
    ),
    ("x", "own.io/exists/a:1", "exists=no", "enforce deny allow[0]", "image not found"),
    (
        "x",
        "own.io/exists/a:1",
        "exists=?",
        "enforce deny allow[0]",
        "failed to check whether the image exists: it rains",
    ),
    ("x", "own.io/exists/a:1", "", "enforce deny allow[0]", "not checked"),
    ("x", "own.io/exists/a:1", "copies=yes tag=D signed=a", "enforce deny allow[0]", "not checked"),
    ("x", "own.io/exists/a@D", "exists=yes", "enforce allow allow[0]", "exists"),
    ("x", "own.io/exists/a@D", "exists=no", "enforce deny allow[0]", "image not found"),
    (
        "x",
        "own.io/exists/a:latest",
        "exists=yes",
        "enforce deny forbidTags \"latest\"",
        "own.io/exists/a:<version>",
    ),
    (
        "x",
        "own.io/exists/a",
        "exists=yes",
        "enforce deny forbidTags \"latest\"",
        "own.io/exists/a@sha256:<digest>",
    ),
    ("x", "own.io/exists/bad:1", "exists=yes", "enforce deny deny[0]", "a deny rule matches the image"),
    ("x", "own.io/exists/a/b:1", "exists=yes", "enforce deny default", "no rule allows the image"),
    // All of it must be on its nodes.
    ("x", "own.io/copies/a:1", "copies=yes", "enforce allow allow[1]", "replicated"),
    ("x", "own.io/copies/a:1", "copies=no", "enforce deny allow[1]", "n2 lacks it"),
    (
        "x",
        "own.io/copies/a:1",
        "copies=?",
        "enforce deny allow[1]",
        "failed to check whether the image is replicated: it rains",
    ),
    ("x", "own.io/copies/a:1", "", "enforce deny allow[1]", "not checked"),
    ("x", "own.io/copies/a:1", "exists=yes", "enforce deny allow[1]", "not checked"),
    ("x", "own.io/copies/a@D", "copies=yes", "enforce allow allow[1]", ""),
    // Its tag must stand for a digest.
    ("x", "own.io/tag/a:1", "tag=D", "enforce allow allow[2]", "resolves"),
    ("x", "own.io/tag/a:1", "tag=none", "enforce deny allow[2]", "tag 1 not found"),
    (
        "x",
        "own.io/tag/a:1",
        "tag=?",
        "enforce deny allow[2]",
        "failed to check which digest the tag points to: it rains",
    ),
    ("x", "own.io/tag/a:1", "", "enforce deny allow[2]", "not checked"),
    ("x", "own.io/tag/a:1@D", "tag=D", "enforce allow allow[2]", ""),
    ("x", "own.io/tag/a:1@D", "tag=E", "enforce deny allow[2]", "tag 1 now points to sha256:"),
    ("x", "own.io/tag/a:1@D", "tag=none", "enforce deny allow[2]", "not found"),
    ("x", "own.io/tag/a:1@D", "tag=?", "enforce deny allow[2]", "it rains"),
    ("x", "own.io/tag/a:1@D", "", "enforce deny allow[2]", "not checked"),
    ("x", "own.io/tag/a@D", "", "enforce allow allow[2]", ""),
    ("x", "own.io/tag/a@D", "tag=none", "enforce allow allow[2]", ""),
    ("x", "own.io/tag/a@D", "tag=?", "enforce allow allow[2]", ""),
    ("x", "own.io/tag/a:latest@D", "tag=D", "enforce deny forbidTags \"latest\"", ""),
    // It must be signed.
    ("x", "own.io/signed/a:1", "signed=a", "enforce allow allow[3]", "signed by a or b"),
    ("x", "own.io/signed/a:1", "signed=b", "enforce allow allow[3]", ""),
    ("x", "own.io/signed/a:1", "signed=a,b", "enforce allow allow[3]", ""),
    ("x", "own.io/signed/a:1", "signed=c,b", "enforce allow allow[3]", ""),
    ("x", "own.io/signed/a:1", "signed=c", "enforce deny allow[3]", "the image is not signed by a or b"),
    ("x", "own.io/signed/a:1", "signed=A", "enforce deny allow[3]", "not signed"),
    ("x", "own.io/signed/a:1", "signed=none", "enforce deny allow[3]", "not signed"),
    (
        "x",
        "own.io/signed/a:1",
        "signed=?",
        "enforce deny allow[3]",
        "failed to check whether the image is signed: it rains",
    ),
    ("x", "own.io/signed/a:1", "", "enforce deny allow[3]", "not checked"),
    ("x", "own.io/signed/a@D", "signed=a", "enforce allow allow[3]", ""),
    ("x", "own.io/signed/a@D", "", "enforce deny allow[3]", "not checked"),
    // All of them: of several reasons the first in this order is told.
    (
        "x",
        "own.io/all/a:1@D",
        "exists=yes copies=yes tag=D signed=a",
        "enforce allow allow[4]",
        "exists, replicated, resolves, signed by a",
    ),
    (
        "x",
        "own.io/all/a@D",
        "exists=yes copies=yes signed=a",
        "enforce allow allow[4]",
        "exists, replicated, signed by a",
    ),
    (
        "x",
        "own.io/all/a:1",
        "exists=yes copies=yes tag=D signed=a",
        "enforce deny requireDigest",
        "(required by allow[4] \"own.io/all/*\")",
    ),
    (
        "x",
        "own.io/all/a:latest",
        "exists=yes copies=yes tag=D signed=a",
        "enforce deny forbidTags \"latest\"",
        "",
    ),
    (
        "x",
        "own.io/all/a:1@D",
        "exists=no copies=no tag=E signed=none",
        "enforce deny allow[4]",
        "image not found",
    ),
    (
        "x",
        "own.io/all/a:1@D",
        "exists=yes copies=no tag=E signed=none",
        "enforce deny allow[4]",
        "tag 1 now points to",
    ),
    (
        "x",
        "own.io/all/a:1@D",
        "exists=yes copies=no tag=D signed=none",
        "enforce deny allow[4]",
        "n2 lacks it",
    ),
    (
        "x",
        "own.io/all/a:1@D",
        "exists=yes copies=yes tag=D signed=none",
        "enforce deny allow[4]",
        "not signed by a:",
    ),
    (
        "x",
        "own.io/all/a:1@D",
        "exists=yes copies=yes tag=D signed=b",
        "enforce deny allow[4]",
        "not signed by a:",
    ),
    ("x", "own.io/all/a:1@D", "exists=yes copies=yes tag=D signed=?", "enforce deny allow[4]", "it rains"),
    ("x", "own.io/all/a:1@D", "exists=? copies=yes tag=D signed=a", "enforce deny allow[4]", "it rains"),
    ("x", "own.io/all/a:1@D", "exists=yes copies=? tag=D signed=a", "enforce deny allow[4]", "it rains"),
    ("x", "own.io/all/a:1@D", "exists=yes copies=yes tag=? signed=a", "enforce deny allow[4]", "it rains"),
    // For other images nothing is required, so facts change nothing.
    ("x", "own.io/free/a:1", "", "enforce allow allow[5]", "this is the most specific matching rule"),
    ("x", "own.io/free/a:1", "exists=no copies=no tag=none signed=none", "enforce allow allow[5]", ""),
    ("x", "own.io/free/a:1", "exists=? copies=? tag=? signed=?", "enforce allow allow[5]", ""),
    (
        "x",
        "other.io/a:1",
        "exists=yes copies=yes tag=D signed=a",
        "enforce deny default",
        "matches other.io/a",
    ),
    ("x", "own.io/free/v:1.2", "exists=yes", "enforce allow allow[7]", ""),
    ("x", "own.io/free/v:1.2", "exists=no", "enforce deny allow[7]", ""),
    ("x", "own.io/free/v:2", "exists=no", "enforce allow allow[5]", ""),
    ("x", "own.io/free/v:1.3", "exists=yes", "enforce deny deny[1]", ""),
    // By digest alone there is no tag that a rule could be about.
    ("x", "own.io/free/v@D", "exists=no", "enforce allow allow[5]", ""),
    // The mode does not change whether an image is denied.
    ("warn-a", "own.io/exists/a:1", "exists=yes", "warn allow allow[0]", ""),
    ("warn-a", "own.io/exists/a:1", "exists=no", "warn deny allow[0]", "image not found"),
    ("warn-a", "own.io/exists/a:1", "exists=?", "warn deny allow[0]", "it rains"),
    ("warn-a", "own.io/exists/bad:1", "exists=yes", "warn deny deny[0]", ""),
    ("warn-a", "own.io/free/a:latest", "", "warn deny forbidTags \"latest\"", ""),
    ("warn-", "other.io/a:1", "", "warn deny default", ""),
    ("warn", "other.io/a:1", "", "enforce deny default", ""),
    ("a-warn-a", "other.io/a:1", "", "enforce deny default", ""),
    ("both", "own.io/free/a:1", "", "warn allow allow[5]", ""),
    ("audit-1", "own.io/free/a:1", "", "audit deny requireDigest", "(required by namespaces[1])"),
    ("audit-1", "own.io/free/a:1@D", "", "audit allow allow[5]", ""),
    ("audit-1", "own.io/free/tagged:1", "", "audit allow allow[6]", ""),
    ("audit-1", "own.io/exists/a:1@D", "exists=no", "audit deny allow[0]", ""),
    ("audit-1", "own.io/exists/a:1", "exists=no", "audit deny requireDigest", ""),
    // Settings of an override replace those for all namespaces; the others stay.
    ("open", "other.io/a", "", "warn allow default", "no rule matches"),
    ("open", "own.io/exists/bad:1", "exists=yes", "warn allow allow[0]", ""),
    ("open", "own.io/exists/bad:1", "exists=no", "warn deny allow[0]", ""),
    ("open", "own.io/exists/bad", "exists=yes", "warn allow allow[0]", ""),
    ("open", "own.io/all/a:1", "exists=yes", "warn deny requireDigest", ""),
    ("a-strict", "own.io/free/a:1", "", "enforce deny requireDigest", "(required by namespaces[3])"),
    (
        "a-strict",
        "own.io/free/a:1-rc2",
        "",
        "enforce deny forbidTags \"*-rc*\"",
        "(namespaces[3] forbids this tag)",
    ),
    ("a-strict", "own.io/free/a:1-rc2@D", "", "enforce deny forbidTags \"*-rc*\"", ""),
    ("a-strict", "own.io/free/a:1rc2@D", "", "enforce allow allow[5]", ""),
    ("a-strict", "own.io/free/tagged:1", "", "enforce allow allow[6]", ""),
    ("a-strict", "own.io/signed/a@D", "signed=b", "enforce allow allow[3]", ""),
    ("warn-a-strict", "own.io/free/a:1", "", "warn allow allow[5]", ""),
    (
        "own",
        "own.io/exists/a:1",
        "",
        "enforce allow namespaces[4].allow[0]",
        "the most specific matching rule",
    ),
    ("own", "own.io/exists/bad:1", "", "enforce deny deny[0]", ""),
    ("own", "own.io/signed/a:1", "signed=b", "enforce allow namespaces[4].allow[1]", ""),
    ("own", "own.io/signed/a:1", "signed=a", "enforce deny namespaces[4].allow[1]", "not signed by b:"),
    ("own", "own.io/free/a:1", "", "enforce deny default", ""),
    ("own", "own.io/exists/a", "", "enforce deny forbidTags \"latest\"", ""),
    ("none", "own.io/free/a:1", "", "enforce deny default", ""),
    ("none", "own.io/exists/bad:1", "", "enforce deny deny[0]", ""),
    ("", "own.io/free/a:1", "", "enforce allow allow[5]", ""),
];

fn digest(text: &str) -> Digest {
    Digest::sha256(text.as_bytes())
}

fn facts(text: &str) -> Facts {
    fn fact<T>(value: &str, known: impl FnOnce(&str) -> T) -> Fact<T> {
        if value == "?" { Fact::Unknown("it rains".to_owned()) } else { Fact::Known(known(value)) }
    }
    let yes = |value: &str| match value {
        "yes" => true,
        "no" => false,
        other => panic!("{other}"),
    };
    let mut facts = Facts::default();
    for (what, value) in text.split_whitespace().map(|fact| fact.split_once('=').unwrap()) {
        let copies = |value: &str| {
            if yes(value) {
                ReplicationStatus::Complete
            } else {
                ReplicationStatus::UnderReplicated("n2 lacks it".into())
            }
        };
        match what {
            "exists" => facts.exists = fact(value, yes),
            "copies" => facts.replicated = fact(value, copies),
            "tag" => facts.digest = fact(value, |value| (value != "none").then(|| digest(value))),
            "signed" => {
                let names = |value: &str| {
                    value.split(',').filter(|name| *name != "none").map(str::to_owned).collect()
                };
                facts.signed_by = fact(value, names);
            }
            other => panic!("{other}"),
        }
    }
    facts
}

fn policy() -> Policy {
    let key = include_str!("../../signature/fixtures/keys/ed25519.pem").replace('\n', "\n    ");
    Policy::parse(&format!("{POLICY}keys:\n  a: |\n    {key}\n  b: |\n    {key}\n")).unwrap()
}

#[test]
fn what_is_known_in_a_namespace_comes_to_what_is_written_beside_it() {
    let policy = policy();
    for (namespace, name, known, expected, why) in ROWS {
        let written = ["D", "E"].into_iter().fold((*name).to_owned(), |name, which| {
            name.replace(&format!("@{which}"), &format!("@{}", digest(which)))
        });
        let decision = decide(&policy, &image(&written), namespace, &facts(known));
        let rule = match decision.rule.rule_ref().filter(|_| decision.rule.kind() != "requireDigest") {
            Some(listed) => format!("{}[{}]", listed.list, listed.index),
            None => decision.rule.to_string(),
        };
        let (mode, verdict) = (decision.mode.as_str(), decision.verdict.as_str());
        let row = format!("{name} in {namespace:?} with {known:?}");
        assert_eq!(format!("{mode} {verdict} {rule}"), *expected, "{row}: {}", decision.why);
        assert!(decision.why.contains(why), "{row}: {}", decision.why);
        assert_eq!(decision.is_admitted(), verdict == "allow" || mode != "enforce", "{row}");
    }
}

#[test]
fn only_what_the_rule_that_decides_requires_is_asked_for() {
    let policy = policy();
    for (namespace, name, words) in [
        ("x", "own.io/exists/a:1", &["exists"][..]),
        ("x", "own.io/exists/bad:1", &[]),
        ("x", "own.io/exists/a:latest", &[]),
        ("x", "own.io/tag/a:1", &["resolves"]),
        ("x", "own.io/signed/a:1", &["signed by a or b"]),
        ("own", "own.io/signed/a:1", &["signed by b"]),
        ("own", "own.io/exists/a:1", &[]),
        ("x", "own.io/all/a:1", &[]),
        ("x", "own.io/free/a:1", &[]),
        ("open", "own.io/exists/bad:latest", &["exists"]),
        ("none", "own.io/exists/a:1", &[]),
    ] {
        assert_eq!(needs(&policy, &image(name), namespace).descriptions(), words, "{name} in {namespace}");
    }
}
