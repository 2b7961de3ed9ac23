//! Which entry counts for a repository, and invalid files.

use super::*;

fn name(text: &str) -> UpstreamName {
    let (host, repo) = text.split_once('/').unwrap();
    UpstreamName::new(host.parse().unwrap(), &repo.parse().unwrap()).unwrap()
}

fn parse(json: &str) -> Result<Credentials, String> {
    Credentials::parse(json.as_bytes())
}

fn user(source: Option<CredentialSource>) -> String {
    match source {
        Some(CredentialSource::File(Credential::Password { user, password })) => format!("{user}:{password}"),
        Some(CredentialSource::File(Credential::Identity(token))) => format!("token {token}"),
        Some(CredentialSource::Helper { helper, server }) => format!("{helper} {server}"),
        None => "nobody".to_owned(),
    }
}

#[test]
fn the_longest_path_that_a_repository_lies_below_counts() {
    let file = parse(
        r#"{"auths": {
            "registry.example.com": {"username": "all", "password": "p"},
            "https://registry.example.com/team/": {"auth": "dGVhbTpwOnE="},
            "registry.example.com/team/app": {"identitytoken": "t"},
            "registry.example.com:5000": {"username": "port", "password": "p"},
            "https://index.docker.io/v1/": {"username": "hub", "password": "p"},
            "empty.example.com": {}
        }, "credHelpers": {"gcr.io": "gcloud"}, "HttpHeaders": {"x": "y"}}"#,
    )
    .unwrap();
    for (repository, expected) in [
        ("registry.example.com/app", "all:p"),
        ("registry.example.com/team/x", "team:p:q"),
        ("registry.example.com/teams/x", "all:p"),
        ("registry.example.com/team/app", "token t"),
        ("registry.example.com/team/app/x", "token t"),
        ("registry.example.com/team/app2", "team:p:q"),
        ("registry.example.com:5000/team/x", "port:p"),
        ("docker.io/nginx", "hub:p"),
        ("gcr.io/p/x", "gcloud gcr.io"),
        ("empty.example.com/x", "nobody"),
        ("sub.registry.example.com/x", "nobody"),
        ("quay.io/x", "nobody"),
    ] {
        assert_eq!(user(file.find(&name(repository), true)), expected, "{repository}");
    }
}

#[test]
fn a_store_is_asked_for_what_the_file_lists_or_is_made_for() {
    let file = parse(r#"{"auths": {"https://quay.io": {}}, "credsStore": "pass"}"#).unwrap();
    assert_eq!(user(file.find(&name("quay.io/x"), false)), "pass https://quay.io");
    assert_eq!(user(file.find(&name("ghcr.io/x"), false)), "nobody");
    assert_eq!(user(file.find(&name("ghcr.io/x"), true)), "pass ghcr.io");
    assert_eq!(user(file.find(&name("docker.io/x"), true)), format!("pass {DOCKER_SERVER}"));
}

#[test]
fn a_key_with_a_wildcard_covers_what_it_covers_for_a_kubelet() {
    let covers = |key: &str, repository: &str| {
        let json = serde_json::json!({ "auths": { key: { "username": "u", "password": "p" } } });
        let file = parse(&json.to_string()).unwrap();
        assert_eq!(file.invalid(), [] as [String; 0], "{key}");
        file.find(&name(repository), true).is_some()
    };
    for (key, repository) in [
        ("*.registry.example/images", "eu.registry.example/images/app"),
        ("*.registry.example/images", "eu.registry.example/images"),
        // The path may end within a component.
        ("*.registry.example/images", "eu.registry.example/images-old/app"),
        ("https://*.registry.example/v1/", "eu.registry.example/app"),
        ("*.registry.example/v2/images", "eu.registry.example/images/app"),
        ("*.Registry.example", "eu.registry.example/app"),
        ("*.registry.example:5000", "eu.registry.example:5000/app"),
        ("*.*.example", "eu.registry.example/app"),
        ("prefix-*.registry.*", "prefix-1.registry.example/app"),
        ("prefix*.example", "prefix.example/app"),
        ("*-a*c.example", "x-abac.example/app"),
        ("r[0-9].example", "r7.example/app"),
        ("r[^a-c5].example", "rd.example/app"),
        ("*.io/library", "docker.io/nginx"),
        ("*", "localhost/app"),
    ] {
        assert!(covers(key, repository), "{key} covers {repository}");
    }
    for (key, repository) in [
        ("*.registry.example/images", "eu.registry.example/app"),
        ("*.registry.example", "registry.example/app"),
        ("*.registry.example", "a.eu.registry.example/app"),
        ("*.registry.example", "eu.registry.example:5000/app"),
        ("*.registry.example:5000", "eu.registry.example/app"),
        ("*.registry.example:5000", "eu.registry.example:5001/app"),
        ("*.registry.example", "eu.registry.example.com/app"),
        ("*-a*c.example", "x-abab.example/app"),
        ("r[0-9].example", "rx.example/app"),
        ("r[0-9].example", "r77.example/app"),
        ("r[^a-c5].example", "r5.example/app"),
        ("*.docker.io", "docker.io/nginx"),
    ] {
        assert!(!covers(key, repository), "{key} does not cover {repository}");
    }
}

#[test]
fn a_registrys_own_key_counts_before_a_wildcard_and_of_those_the_longer_path() {
    let file = parse(
        r#"{"auths": {
            "*.example": {"username": "any", "password": "p"},
            "*.example/team": {"username": "team", "password": "p"},
            "r.example/own": {"username": "own", "password": "p"}
        }}"#,
    )
    .unwrap();
    for (repository, expected) in
        [("r.example/own/app", "own:p"), ("r.example/team/app", "team:p"), ("r.example/app", "any:p")]
    {
        assert_eq!(user(file.find(&name(repository), true)), expected, "{repository}");
    }
    let mut patterns: Vec<_> = file.patterns().collect();
    patterns.sort();
    assert_eq!(patterns, ["*.example", "*.example/team", "r.example/own"]);
}

#[test]
fn an_entry_that_cannot_be_read_is_named_without_a_secret_and_the_others_count() {
    for (bad, named) in [
        (r#""auths": {"bad.example": "hunter2", GOOD}"#, "\"bad.example\""),
        (r#""auths": {"bad.example": {"auth": "hunter2!"}, GOOD}"#, "\"bad.example\""),
        (r#""auths": {"bad.example": {"auth": "aHVudGVyMg=="}, GOOD}"#, "\"bad.example\""),
        (r#""auths": {"bad.example": {"username": ["hunter2"]}, GOOD}"#, "\"bad.example\""),
        (r#""auths": {"not a host": {"username": "hunter2"}, GOOD}"#, "\"not a host\""),
        (r#""auths": {"a?.example": {"username": "hunter2"}, GOOD}"#, "\"a?.example\""),
        (r#""auths": {"*.a_b": {"username": "hunter2"}, GOOD}"#, "\"*.a_b\""),
        (r#""auths": {"r[0.example": {"username": "hunter2"}, GOOD}"#, "\"r[0.example\""),
        (r#""auths": {"*.example:x": {"username": "hunter2"}, GOOD}"#, "\"*.example:x\""),
        (r#""auths": {GOOD}, "credHelpers": {"bad.example": "../sh"}"#, "\"bad.example\""),
        (r#""auths": {GOOD}, "credHelpers": {"*.example": "gcloud"}"#, "\"*.example\""),
        (r#""auths": {GOOD}, "credsStore": "a b""#, "\"a b\""),
    ] {
        let good = r#""good.example": {"username": "u", "password": "p"}"#;
        let file = parse(&format!("{{{}}}", bad.replace("GOOD", good))).unwrap();
        assert_eq!(user(file.find(&name("good.example/app"), true)), "u:p", "{bad}");
        let [why] = file.invalid() else { panic!("{bad}: {:?}", file.invalid()) };
        assert!(why.contains(named) && !why.contains("hunter2"), "{bad}: {why}");
    }
    for empty in [r#"{"auths": null}"#, r#"{"auths": {"quay.io": null}}"#, "{}"] {
        assert_eq!(parse(empty).unwrap(), Credentials::default(), "{empty}");
    }
}

#[test]
fn a_file_that_is_none_is_told_so_without_a_secret() {
    for bad in ["hunter2", r#"{"auths": "hunter2"}"#, r#"["hunter2"]"#] {
        let why = parse(bad).unwrap_err();
        assert!(!why.contains("hunter2"), "{why}");
    }
    let file = parse(r#"{"auths": {"quay.io": {"username": "u", "password": "hunter2"}}}"#).unwrap();
    assert!(!format!("{file:?}").contains("hunter2"));
}

#[test]
fn a_byte_order_mark_is_ignored() {
    let file =
        parse("\u{feff}{\"auths\": {\"a.test\": {\"username\": \"u\", \"password\": \"p\"}}}\r\n").unwrap();
    assert_eq!(user(file.find(&name("a.test/app"), false)), "u:p");
}

#[test]
fn a_file_in_utf_16_is_rejected_with_that_reason() {
    let text = "\u{feff}{\"auths\": {}}".encode_utf16();
    for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        let bytes = Vec::from_iter(text.clone().flat_map(to_bytes));
        assert!(Credentials::parse(&bytes).unwrap_err().contains("UTF-16"));
    }
}
