//! Names of upstream registries and their repositories.

use super::*;

fn name(host: &str, repo: &str) -> UpstreamName {
    UpstreamName::new(host.parse().unwrap(), &repo.parse().unwrap()).unwrap()
}

#[test]
fn a_repository_has_one_name_here() {
    for (host, repo, stored) in [
        ("docker.io", "nginx", "f/docker.io/library/nginx"),
        ("Docker.IO", "library/nginx", "f/docker.io/library/nginx"),
        ("index.docker.io", "acme/app", "f/docker.io/acme/app"),
        ("registry-1.docker.io", "nginx", "f/docker.io/library/nginx"),
        ("quay.io", "nginx", "f/quay.io/nginx"),
        ("localhost:5001", "a/b", "f/localhost__5001/a/b"),
        ("127.0.0.1:5001", "a", "f/127.0.0.1__5001/a"),
    ] {
        let name = name(host, repo);
        assert_eq!(name.as_stored().as_str(), stored);
        assert!(name.as_stored().is_cached() && stored.starts_with(&name.host().stored_prefix()));
        assert_eq!(UpstreamName::from_stored(name.as_stored()), Some(name));
    }
    for own in ["f", "f/docker.io", "app/f/docker.io/x", "library/nginx"] {
        assert_eq!(UpstreamName::from_stored(&own.parse().unwrap()), None, "{own}");
    }
}

#[test]
fn hosts_are_names_and_nothing_else() {
    for bad in [
        "",
        ".",
        "a..b",
        "-a",
        "a-",
        "a_b",
        "a/b",
        "a:b",
        "a:0",
        "a:00080",
        "a:65536",
        "a:1:2",
        "[::1]:5000",
        "user@host",
        "http://host",
        "a b",
        "ä.example",
        "a.",
        "host:",
        ":5000",
        "127.1",
        "127.1:5000",
        "127.0.0.01",
        "127.0.0.1.",
        "127.0.0.256",
        "1.2.3.4.5",
        "2130706433",
        "0x7f000001:5000",
        "0x7f.1",
        "0x",
        "registry.1",
    ] {
        assert!(bad.parse::<Host>().is_err(), "{bad:?} accepted");
    }
    for good in ["127.0.0.1", "10.0.0.1:5000", "1.example", "0x7f.example", "a.0x7g", "f", "localhost"] {
        assert!(good.parse::<Host>().is_ok(), "{good:?} refused");
    }
}

#[test]
fn a_name_is_spelled_once_for_all_ways_to_write_it() {
    for (name, expected) in [
        ("f/localhost:5001/a", "f/localhost__5001/a"),
        ("f/Quay.IO/a", "f/quay.io/a"),
        ("f/index.docker.io/a", "f/docker.io/a"),
        ("f/quay.io/a:5/b", "f/quay.io/a:5/b"),
        ("f/a_b/c", "f/a_b/c"),
        ("team/localhost:5001/a", "team/localhost:5001/a"),
        ("f", "f"),
        ("f/x", "f/x"),
        ("", ""),
    ] {
        assert_eq!(normalized(name), expected, "{name}");
        assert_eq!(normalized(expected), expected, "spelled twice");
    }
}
