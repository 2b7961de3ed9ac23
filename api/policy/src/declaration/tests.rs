use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::access::robot::{format_secret, read_secret};

const ACCESS: &str = "\
version: 1
# Who can push.
rules:
  - { who: [robot+ci], can: [push], repos: [a/**] }
";

fn parse(files: &[(&str, &str)], source: Option<&str>) -> Result<Declaration, String> {
    let files = files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
    Declaration::parse(&files, source).map_err(|errors| errors.to_string())
}

fn parse_body(body: &str) -> Result<Declaration, String> {
    parse(&[("trow.yaml", &format!("version: 1\nsource: git\n{body}"))], None)
}

fn nested(policy: &str) -> String {
    let indented: String = policy.lines().flat_map(|line| ["    ", line, "\n"]).collect();
    format!(
        "version: 1\npolicies:\n  access:\n{indented}\n  # About the next one.\n  retention: {{ version: 1 }}\n"
    )
}

#[test]
fn a_policy_has_the_same_text_however_it_is_declared_and_saved() {
    let block = nested(ACCESS).replace("access:", "access: |");
    for (name, text) in [
        ("access.yaml", ACCESS.to_owned()),
        ("access.yml", format!("# revision: 7\n{ACCESS}")),
        ("trow.yaml", nested(ACCESS)),
        ("trow.yaml", block),
    ] {
        for saved in [text.clone(), format!("\u{feff}{}", text.replace('\n', "\r\n"))] {
            let declaration = parse(&[(name, &saved)], None).unwrap();
            assert_eq!(declaration.policies[&PolicyName::Access].text, ACCESS, "{saved:?}");
            assert_eq!(declaration.source, "default");
        }
    }
}

#[test]
fn a_policy_with_an_alias_from_outside_keeps_its_meaning() {
    let body = "policies:\n  access:\n    version: 1\n    immutable: [{repos: &own [a/**], tags: ['1.0']}]\n  \
                retention:\n    version: 1\n    keep: [{repos: *own}]\n";
    let text = &parse_body(body).unwrap().policies[&PolicyName::Retention].text;
    assert_eq!(
        serde_json::from_str::<Value>(text).unwrap(),
        json!({ "version": 1, "keep": [{ "repos": ["a/**"] }] })
    );
}

#[test]
fn an_error_in_a_nested_policy_names_its_position_in_the_file() {
    let text = nested(&ACCESS.replace("push]", "shove]"));
    let (line, content) =
        text.lines().zip(1..).find(|(line, _)| line.contains("shove")).map(|(a, b)| (b, a)).unwrap();
    let expected =
        format!("trow.yaml: policies.access: line {line}, column {}:", content.find("shove").unwrap() + 1);
    let error = parse(&[("trow.yaml", &text)], None).unwrap_err();
    assert!(error.starts_with(&expected), "{error}");
}

#[test]
fn the_files_of_a_directory_are_merged() {
    let robot = |name| {
        format!("version: 1\nrobots: [{{name: {name}, expires: 2030-01-02, secretFile: s, groups: [b, a]}}]")
    };
    let files = [("a.yaml", &*robot("a")), ("b.yaml", &*robot("robot+b")), ("access.yaml", ACCESS)];
    let declaration = parse(&files, Some("git")).unwrap();
    let robots = declaration.robots.unwrap();
    assert_eq!(Vec::from_iter(robots.keys()), ["a", "b"]);
    assert_eq!(
        (robots["a"].expires_at, robots["a"].groups.join(",")),
        (Some(1_893_542_400_000), "a,b".to_owned())
    );
    assert!(declaration.pins.is_none() && declaration.policies.len() == 1);

    for (second, expected) in
        [(robot("a"), "account is declared twice"), (nested(ACCESS), "policy is declared twice")]
    {
        let error = parse(&[files[0], files[2], ("z.yaml", &second)], Some("git")).unwrap_err();
        assert!(error.starts_with("z.yaml") && error.contains(expected), "{error}");
    }
}

#[test]
fn what_could_delete_or_leak_by_accident_is_rejected() {
    let secret = format_secret([7; 32]);
    for (body, expected) in [
        ("", "nothing is declared"),
        ("robots:", "write [] for none"),
        ("policies: {pins: }", "write [] for none"),
        ("policies: {access: }", "expected a policy"),
        ("policies: {access: ''}", "found nothing"),
        ("policies: {access: {version: 1, rules: [], rules: []}}", "duplicate field"),
        (
            "policies: {image: {version: 1, identities: {ci: {subject: a@i.test, issuer: “https://i.test”}}}}",
            "is not a URL",
        ),
        ("robots: [{name: a, secretFile: s}]", "expires: is missing"),
        ("robots: [{name: a, secretFile: s, expires: 90d}]", "expected a date"),
        ("robots: [{name: a, secretFile: s, expires: 2030-02-30}]", "expected a date"),
        ("robots: [{name: a, expires: never}]", "needs either `secretFile`"),
        ("robots: [{name: a, expires: never, existingSecret: s}]", "works only in the chart"),
        (&format!("robots: [{{name: a, expires: never, secret: {secret}}}]"), "secret: unknown field"),
        (
            &format!("robots: [{{name: a, expires: never, secretFile: 'robot+a:{secret}'}}]"),
            "this is a secret",
        ),
        ("robots: [{name: team+a, expires: never, secretFile: s}]", "the name must be"),
        ("policies: {trustRoots: [{name: a, json: '{'}]}", "trustRoots[0].json"),
        ("policies: {confirm: {lockout: true}, pins: []}", "confirm.lockout"),
    ] {
        let error = parse_body(body).unwrap_err();
        assert!(error.contains(expected) && !error.contains(&secret), "{body}: {error}");
    }
    for (text, source, expected) in [
        (&*format!("{ACCESS}{}", "#\r\n".repeat(LENGTH_MAX / 3)), None, "must not exceed"),
        ("# Nothing.\n", None, "the file is empty"),
        (ACCESS, None, "must be named access.yaml"),
        ("version: 1\nrobots: []", None, "need a source"),
        ("version: 1\nsource: a\nrobots: []", Some("b"), "differs from b"),
        (
            "version: 1\nrobots: [{name: a, expires: never, secretFile: /etc/passwd}]",
            Some(CHART),
            "needs `existingSecret`",
        ),
    ] {
        let error = parse(&[("trow.yaml", text)], source).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn only_a_generated_secret_is_accepted() {
    let secret = format_secret([0xab; 32]);
    assert_eq!(read_secret(&format!("\u{feff}{secret}\r\n")), Ok(&*secret));
    for other in
        ["", "hunter2", "trow_robot_hunter2", &secret[1..], &secret.to_uppercase(), &format!("{secret}0")]
    {
        assert!(read_secret(other).is_err(), "{other}");
    }
}

#[test]
fn the_name_of_an_object_is_read_as_it_is_written() {
    for text in ["policy/image", "robot/ci", "trust-root/Corp", "pin/localhost:5000/a/b:1"] {
        assert_eq!(text.parse::<ObjectName>().unwrap().to_string(), text);
    }
}

/// The parsers list their fields when they reject an unknown one.
#[test]
fn the_schemas_and_the_parsers_know_the_same_fields() {
    let schema = schema::of_declaration();
    for (definition, body) in [
        ("", "zz: 1"),
        ("Policies", "policies: {zz: 1}"),
        ("Confirmations", "policies: {confirm: {zz: 1}}"),
        ("TrustRoot", "policies: {trustRoots: [{zz: 1}]}"),
        ("Robot", "robots: [{zz: 1}]"),
        ("AccessPolicy", "policies: {access: {zz: 1}}"),
        ("Provider", "policies: {access: {issuers: {a: {zz: 1}}}}"),
        ("Login", "policies: {access: {issuers: {a: {login: {zz: 1}}}}}"),
        ("AccessRule", "policies: {access: {rules: [{zz: 1}]}}"),
        ("Claims", "policies: {access: {rules: [{who: [{zz: 1}]}]}}"),
        ("ImmutableTags", "policies: {access: {immutable: [{zz: 1}]}}"),
        ("Policy", "policies: {image: {zz: 1}}"),
        ("RetentionPolicy", "policies: {retention: {zz: 1}}"),
        ("DeleteRule", "policies: {retention: {delete: [{zz: 1}]}}"),
        ("Unless", "policies: {retention: {delete: [{unless: {zz: 1}}]}}"),
        ("KeepRule", "policies: {retention: {keep: [{zz: 1}]}}"),
        ("Quota", "policies: {retention: {limits: [{zz: 1}]}}"),
        ("ReplicationPolicy", "policies: {replication: {zz: 1}}"),
        ("ReplicationRule", "policies: {replication: {rules: {a: {zz: 1}}}}"),
        ("Prefix", "policies: {replication: {rules: {a: {prefix: {zz: 1}}}}}"),
    ] {
        let error = parse_body(body).unwrap_err();
        let (_, known) = error.split_once("zz: unknown field; expected one of ").expect(&error);
        let known = BTreeSet::from_iter(known.lines().next().unwrap().split(", "));
        let object = if definition.is_empty() { &schema } else { &schema["$defs"][definition] };
        assert_eq!(object["additionalProperties"], false, "{definition}");
        let fields = object["properties"].as_object().unwrap().keys().map(String::as_str);
        assert_eq!(BTreeSet::from_iter(fields), known, "{definition}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn comments_and_blank_lines_never_change_the_meaning_of_a_nested_policy(
        insertions in prop::collection::vec((0..12usize, " {0,7}(#[ -~é]{0,9})?"), 0..6),
    ) {
        let text = nested(ACCESS);
        let mut lines: Vec<&str> = text.lines().collect();
        for (at, line) in &insertions {
            lines.insert((*at).min(lines.len()), line);
        }
        let declaration = parse(&[("trow.yaml", &lines.join("\n"))], None).unwrap();
        let read = |text: &str| serde_saphyr::from_str::<Value>(text).unwrap();
        prop_assert_eq!(read(&declaration.policies[&PolicyName::Access].text), read(ACCESS));
    }
}
