//! What the names of an image decide, whichever of them is written.

use trow_api_policy::image_policy::Labels;
use trow_api_spec::Prefixes;

use super::*;

/// Whether the policy lets the image run by its name, and how often something is required of it.
fn judged(policy: &str, image: &str) -> (bool, Vec<String>) {
    let policy = Policy::parse(policy).unwrap();
    let prefixes = Prefixes::from([("hub".parse().unwrap(), "docker.io".parse().unwrap())]);
    let names = ImageNameResolver::new(&["trow.test".to_owned()], &prefixes);
    let others = ["127.0.0.1:25100".to_owned()];
    let image = names.resolve(&image.parse().unwrap(), &others).unwrap();
    let (decision, required) = decide_by_names(policy.in_namespace("default", &Labels::new()), &image);
    (
        decision.verdict == Verdict::Allow,
        required.iter().flat_map(|(_, needs)| needs.descriptions()).collect(),
    )
}

const OURS: [&str; 4] = [
    "trow.test/acme/app:1",
    "trow.test:5000/acme/app:1",
    "127.0.0.1:25100/acme/app:1",
    "trow.test/f/trow.test__5000/acme/app:1",
];

#[test]
fn what_is_required_of_our_images_is_so_under_every_name() {
    let exists = "version: 1\ndefault: allow\nallow: [{image: trow.test/acme/**, require: [exists]}]";
    let digest = "version: 1\ndefault: allow\nallow: [{image: trow.test/acme/**, requireDigest: true}]";
    for image in OURS {
        assert_eq!(judged(exists, image), (true, vec!["exists".to_owned()]), "{image}");
        assert!(!judged(digest, image).0, "{image}");
    }
    assert_eq!(judged(exists, "trow.test:5000/other/app:1"), (true, vec![]));
    // Another registry's content, which only passes through us, is judged as what it is.
    assert_eq!(judged(exists, "trow.test/f/quay.io/acme/app:1"), (true, vec![]));
}

#[test]
fn needs_of_two_names_are_both_kept() {
    let policy = "version: 1\ndefault: deny\nallow: [{image: trow.test/**, require: [exists]}, {image: \
                  \"127.0.0.1:25100/**\", require: [replicated]}]";
    let (allowed, mut required) = judged(policy, OURS[2]);
    required.sort();
    assert_eq!((allowed, required), (true, vec!["exists".to_owned(), "replicated".to_owned()]));
}

#[test]
fn an_exception_for_one_name_is_none_from_what_another_requires() {
    let policy = "version: 1\ndefault: deny\nrequireDigest: true\nallow: [{image: trow.test/acme/**, requireDigest: \
                  false}, {image: \"127.0.0.1:25100/acme/**\", require: [exists]}]";
    assert!(!judged(policy, OURS[0]).0);
    let digest = format!("{}@sha256:{}", OURS[0], "a".repeat(64));
    assert_eq!(judged(policy, &digest), (true, vec!["exists".to_owned()]));
}

#[test]
fn an_image_that_leads_from_one_of_our_names_to_the_next_is_denied() {
    let prefixes = Prefixes::from([("library".parse().unwrap(), "docker.io".parse().unwrap())]);
    let names = ImageNameResolver::new(&["trow.test".to_owned()], &prefixes);
    let others = ["docker.io".to_owned()];
    let why = names.resolve(&"nginx".parse().unwrap(), &others).unwrap_err();
    assert!(why.contains("mutate.mirror"), "{why}");
    assert!(names.resolve(&"quay.io/a/b:1".parse().unwrap(), &others).is_ok());
}

#[test]
fn a_name_that_no_rule_allows_denies_no_other() {
    for policy in [
        "version: 1\ndefault: deny\nallow: [{image: trow.test/acme/**}]",
        "version: 1\ndefault: allow\nrequireDigest: true\nallow: [{image: trow.test/acme/**, requireDigest: false}]",
    ] {
        assert_eq!(judged(policy, OURS[0]), (true, vec![]), "{policy}");
        assert!(!judged(policy, OURS[2]).0, "{policy}");
    }
}

#[test]
fn a_denial_of_either_spelling_denies_both() {
    let named = |pattern: &str| format!("version: 1\ndefault: allow\ndeny: [{{image: {pattern:?}}}]");
    let spellings = [
        "nginx:1",
        "docker.io:443/library/nginx:1",
        "trow.test/f/docker.io/library/nginx:1",
        "trow.test/f/docker.io/nginx:1",
        "trow.test:5000/f/docker.io/nginx:1",
        "127.0.0.1:25100/f/docker.io/nginx:1",
        "trow.test/f/127.0.0.1__25100/f/docker.io/nginx:1",
        "trow.test/hub/nginx:1",
    ];
    for pattern in [
        "docker.io/library/nginx",
        "docker.io/**",
        "trow.test/f/docker.io/library/nginx",
        "trow.test/f/docker.io/nginx:1",
        "trow.test/f/docker.io/**",
        "127.0.0.1:25100/f/*.io/library/*",
        "trow.test/hub/nginx",
        "trow.test/hub/library/*",
    ] {
        for image in spellings {
            assert!(!judged(&named(pattern), image).0, "{image} by {pattern}");
        }
        for other in
            ["trow.test/acme/nginx:1", "quay.io/library/nginx:1", "trow.test/f/quay.io/library/nginx:1"]
        {
            let denied = pattern.contains("*.io") && other.contains("quay.io");
            assert_eq!(judged(&named(pattern), other).0, !denied, "{other} by {pattern}");
        }
    }
    // What is denied by any name of ours is not every image that could be pulled through us.
    for pattern in ["trow.test/**", "trow.test/f/**", "trow.test/*/*/**", "trow.test/**/nginx"] {
        assert!(judged(&named(pattern), "nginx:1").0, "{pattern}");
        assert!(!judged(&named(pattern), "trow.test/f/docker.io/nginx:1").0, "{pattern}");
    }
}

#[test]
fn a_port_that_nobody_says_is_ours_is_allowed_nothing_of_an_upstreams() {
    let of_quay = "version: 1\ndefault: deny\nallow: [{image: quay.io/**}]";
    assert!(judged(of_quay, "trow.test/f/quay.io/a:1").0);
    assert!(judged(of_quay, "trow.test:25100/f/quay.io/a:1").0);
    assert!(!judged(of_quay, "trow.test:31000/f/quay.io/a:1").0);
    let but_bad = "version: 1\ndefault: allow\ndeny: [{image: quay.io/bad}]";
    assert!(!judged(but_bad, "trow.test:31000/f/quay.io/bad:1").0);
    assert!(judged(but_bad, "trow.test:31000/f/quay.io/a:1").0);
}

#[test]
fn a_denial_says_how_the_image_was_written() {
    let policy = Policy::parse("version: 1\ndefault: deny").unwrap();
    let policy = policy.in_namespace("default", &Labels::new());
    let decision = |image: &str| policy.decide_by_name(&image.parse().unwrap()).0;
    let written = "trow.test/hub/bad:1".parse().unwrap();
    let told = with_written_name(decision("bad:1"), &written);
    assert!(told.why.ends_with(" (written trow.test/hub/bad:1)"), "{}", told.why);
    assert_eq!(with_written_name(decision("bad:1"), &"bad:1".parse().unwrap()), decision("bad:1"));
}
