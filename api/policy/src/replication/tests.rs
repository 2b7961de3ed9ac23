use proptest::prelude::*;

use super::*;

fn parse(fields: &str) -> Result<Rule, String> {
    let policy = ReplicationPolicy::parse(&format!("version: 1\nrules:\n  r: {{ {fields} }}\n"));
    policy.map(|mut policy| policy.rules.remove(0)).map_err(|errors| errors[0].to_string())
}

#[test]
fn only_a_change_at_the_source_alone_is_copied() {
    let [a, b, c] = [b"a", b"b", b"c"].map(|bytes| Some(Digest::sha256(bytes)));
    for (target, seen, source, expected) in [
        (a, None, a, Decision::Same),
        (a, a, None, Decision::Keep),
        (None, a, a, Decision::Keep),
        (b, a, a, Decision::Keep),
        (None, None, a, Decision::Copy),
        (None, a, b, Decision::Copy),
        (a, a, b, Decision::Copy),
        (a, None, b, Decision::Conflict),
        (c, a, b, Decision::Conflict),
    ] {
        assert_eq!(
            Decision::of(LocalState { target, seen }, source),
            expected,
            "{target:?} {seen:?} {source:?}"
        );
    }
}

#[test]
fn filters_select_the_highest_tags_and_do_not_count_signatures() {
    let rule = parse("mode: copy, from: hub, tags: ['1.*', 'sha*'], except: '*-perl', highest: 2").unwrap();
    let signature = format!("sha256-{}.sig", "0".repeat(64));
    let tags = |names: &[&str]| names.iter().map(|name| name.parse().unwrap()).collect::<Vec<Tag>>();
    let all = tags(&["1.9", "1.10", "1.2", "1.11-perl", "2.0", &signature]);
    assert_eq!(rule.select_tags(all), (tags(&["1.10", "1.9"]), tags(&[&signature])));
}

#[test]
fn a_release_ranks_above_its_candidates_and_below_later_versions() {
    let rule = parse("mode: copy, from: hub, highest: 100").unwrap();
    let names =
        "v1.10-rc.1 v1.2a v1.2.1 v1.2.0 v1.2.0-rc.10 v1.2.0-rc.2 v1.2.0-rc.2-arm v1.2 v1.2-alpine v1.1.0";
    let ranked: Vec<Tag> = names.split(' ').map(|name| name.parse().unwrap()).collect();
    assert_eq!(rule.select_tags(ranked.iter().rev().cloned().collect()).0, ranked);
}

#[test]
fn versions_rank_above_other_tags() {
    let rule = parse("mode: copy, from: hub, highest: 100").unwrap();
    let ranked: Vec<Tag> = "2.0.0 v1.9 1 20270109 4817263 stable latest 9f3a2bc"
        .split(' ')
        .map(|name| name.parse().unwrap())
        .collect();
    assert_eq!(rule.select_tags(ranked.iter().rev().cloned().collect()).0, ranked);
}

#[test]
fn a_prefix_replaces_whole_components() {
    let rule = parse("mode: copy, from: hub, prefix: { source: library/, target: base }").unwrap();
    let local = |name| rule.local_name(name).map(|name| name.to_string());
    assert_eq!(local("library/nginx").as_deref(), Some("base/nginx"));
    assert_eq!((local("library-old/nginx"), local("nginx")), (None, None));
}

#[test]
fn an_invalid_rule_names_its_field() {
    for (fields, expected) in [
        ("from: old", "rules.r.mode: is missing"),
        ("mode: sync, from: old", "is not one of copy, migrate"),
        ("mode: migrate, from: old, highest: 3", "migrate copies all tags"),
        ("mode: copy, from: 'https://old'", "rules.r.from: expected a name"),
        ("mode: copy, from: old, repos: []", "rules.r.repos: is empty"),
        ("mode: copy, from: old, repos: ['app:v1']", "without a host or tag"),
        ("mode: copy, from: old, repos: [a/b], prefix: { source: c }", "does not start with prefix.source"),
        ("mode: copy, from: old, every: 0s", "at least one second"),
        ("mode: copy", "rules.r.from: is missing"),
        ("mode: copy, from: old, to: new", "rules.r.from: a rule with `to` reads only this registry"),
        ("mode: migrate, to: new", "rules.r.to: only copy can push"),
        ("mode: secondary, from: old, repos: [a]", "rules.r.repos: a secondary copies everything"),
        ("mode: copy, from: old, max_deletes: 5", "only a secondary deletes"),
        ("mode: secondary, from: old, max_deletes: -1", "expected a number"),
    ] {
        let error = parse(fields).unwrap_err();
        assert!(error.contains(expected), "{fields}: {error}");
    }
}

#[test]
fn a_secondary_has_its_own_defaults_and_covers_every_repository() {
    let rule = parse("mode: secondary, from: paris").unwrap();
    assert_eq!((rule.every.as_secs(), rule.max_lag.as_secs(), rule.max_deletes), (30, 300, 1000));
    assert!(rule.spec().is_secondary() && rule.source_name(&"a/b".parse().unwrap()).is_some());
    assert_eq!(parse("mode: secondary, from: paris, every: 1h").unwrap().max_lag.as_secs(), 3 * 3600);
}

#[test]
fn a_rule_that_pushes_renames_local_repositories_and_covers_none() {
    let rule = parse("mode: copy, to: partner, prefix: { source: release, target: acme }").unwrap();
    assert_eq!(rule.local_name("release/app").unwrap().as_str(), "acme/app");
    assert!(rule.spec().is_push() && rule.source_name(&"acme/app".parse().unwrap()).is_none());
}

#[test]
fn only_mode_remote_and_prefix_identify_a_rule() {
    let spec = |fields| parse(fields).unwrap().spec();
    let base = spec("mode: copy, from: old");
    assert_eq!(base, spec("mode: copy, from: old, repos: a/**, every: 10m, paused: true"));
    for other in
        ["mode: migrate, from: old", "mode: copy, from: new", "mode: copy, from: old, prefix: {target: a}"]
    {
        assert_ne!(base, spec(other));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(14),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_local_name_maps_back_to_its_source(
        source in "(a|ab|a/b)?", target in "(a|b|a/b)?", name in "(a|b|ab)(/(a|b|ab)){0,3}",
    ) {
        let rule = parse(&format!("mode: copy, from: x, prefix: {{ source: '{source}', target: '{target}' }}")).unwrap();
        if let Some(local) = rule.local_name(&name) {
            prop_assert_eq!(rule.source_name(&local).map(|name| name.to_string()), Some(name));
        }
    }
}

#[test]
fn an_example_is_found_if_a_rule_overlaps_with_a_pattern() {
    for (fields, other, overlaps) in [
        ("", "shop/**", true),
        ("repos: [shop/*]", "*/web", true),
        ("repos: [a/b/**]", "**/c/d", true),
        ("repos: ['team-*']", "*-prod", true),
        ("repos: [library/nginx], prefix: {source: library, target: base}", "base/*", true),
        ("prefix: {source: library, target: base}", "*/nginx", true),
        ("prefix: {target: old}", "shop/**", false),
        ("repos: [shop/*]", "shop/*/*", false),
    ] {
        let (rule, pattern) =
            (parse(&format!("mode: copy, from: old, {fields}")).unwrap(), other.parse::<Pattern>().unwrap());
        let examples = rule.examples(&[other.to_owned()]);
        assert_eq!(
            examples.iter().any(|name| pattern.matches(name.as_str())),
            overlaps,
            "{fields}: {examples:?}"
        );
    }
}
