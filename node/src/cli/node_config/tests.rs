//! The content of the files, parsed as the runtimes parse them.

use clap::Parser as _;
use toml::Value;

use super::config_file::MARK;
use super::*;
use crate::cli::{Action, Cli};

fn typed(line: &str) -> NodeConfig {
    let words = ["trow", "node-config"].into_iter().chain(line.split(' '));
    match Cli::try_parse_from(words).unwrap().command {
        Action::NodeConfig(typed) => typed,
        other => panic!("{other:?}"),
    }
}

pub(super) fn settings(line: &str) -> Settings {
    typed(line).settings().unwrap()
}

fn made(line: &str) -> Vec<ConfigFile> {
    let typed = typed(line);
    typed.runtime.files(&typed.settings().unwrap()).unwrap()
}

fn toml(file: &ConfigFile) -> Value {
    toml::from_str(&file.content).unwrap()
}

/// A certificate of our own.
fn ca(dir: &Path) -> (String, String) {
    let key = rcgen::KeyPair::generate().unwrap();
    let pem = rcgen::CertificateParams::new(Vec::new()).unwrap().self_signed(&key).unwrap().pem();
    let file = dir.join("ca.pem");
    std::fs::write(&file, &pem).unwrap();
    (file.display().to_string(), pem)
}

#[test]
fn a_strict_registry_is_mirrored_and_has_trow_as_its_only_server() {
    let files = made(
        "containerd --mirror http://10.0.0.1:30500 --upstream docker.io,http://plain:80,quay.io --strict \
         index.docker.io,plain:80,ghcr.io,_default",
    );
    let servers: Vec<_> =
        files.iter().map(|file| format!("{} {}", file.path.display(), toml(file)["server"])).collect();
    let strict = |dir| format!("{dir}/hosts.toml \"http://10.0.0.1:30500\"");
    let fallback = "quay.io/hosts.toml \"https://quay.io\"".to_owned();
    assert_eq!(
        servers,
        [strict("docker.io"), strict("plain:80"), fallback, strict("ghcr.io"), strict("_default")]
    );
    assert_eq!(
        toml(&files[0])["capabilities"],
        Value::from(vec!["pull", "resolve"]),
        "a push must not reach Trow"
    );
    for (file, is_strict) in [(&files[0], true), (&files[2], false)] {
        let hosts = toml(file);
        for table in [&hosts, &hosts["host"]["http://10.0.0.1:30500"]] {
            let header = table.get("header").and_then(|it| it.get("Trow-Strict-Mirror"));
            assert_eq!(header.is_some(), is_strict, "{}", file.content);
        }
    }
    for line in
        ["crio --strict quay.io", "docker --strict docker.io", "containerd --strict a.b --hostname a.b"]
    {
        assert!(
            matches!(typed(line).settings(), Err(Failure::Usage(why)) if why.contains("--strict")),
            "{line}"
        );
    }
}

#[test]
fn containerd_asks_the_mirrors_in_order_and_then_the_registry_itself() {
    let files = made(
        "containerd --mirror http://10.0.0.1:30500 --mirror https://trow.example/ --upstream \
         docker.io,localhost:5001 --upstream http://plain:80 --upstream _default",
    );
    let paths: Vec<&str> = files.iter().map(|file| file.path.to_str().unwrap()).collect();
    assert_eq!(
        paths,
        ["docker.io/hosts.toml", "localhost:5001/hosts.toml", "plain:80/hosts.toml", "_default/hosts.toml"]
    );
    let servers =
        [Some("https://registry-1.docker.io"), Some("https://localhost:5001"), Some("http://plain:80"), None];
    for (file, server) in files.iter().zip(servers) {
        let hosts = toml(file);
        assert_eq!(hosts.get("server").and_then(Value::as_str), server);
        assert!(hosts.get("capabilities").is_none(), "not the registry's own");
        // A parser that keeps no order says which there are, the text says which is first.
        let table = hosts["host"].as_table().unwrap();
        assert_eq!(table.len(), 2);
        for mirror in ["http://10.0.0.1:30500", "https://trow.example"] {
            let host = table[mirror].as_table().unwrap();
            let capabilities: Vec<&str> =
                host["capabilities"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
            assert_eq!(capabilities, ["pull", "resolve"]);
            assert_eq!(host["dial_timeout"].as_str(), Some("200ms"));
            assert_eq!(host.len(), 2, "{host:?}");
        }
        let at = |text: &str| file.content.find(text).unwrap();
        assert!(at("10.0.0.1") < at("trow.example"));
        assert!(!file.secret && file.content.starts_with(MARK));
    }
}

#[test]
fn images_of_trow_itself_are_looked_for_nowhere_else() {
    let line = "--mirror http://10.0.0.1:30500 --upstream quay.io --own trow.internal";
    let [_, own] = made(&format!("containerd {line}")).try_into().unwrap();
    assert_eq!(own.path, Path::new("trow.internal/hosts.toml"));
    let hosts = toml(&own);
    assert_eq!(hosts["server"].as_str(), Some("http://10.0.0.1:30500"));
    assert_eq!(hosts["host"]["http://10.0.0.1:30500"]["dial_timeout"].as_str(), Some("1s"));

    let conf = toml(&made(&format!("crio {line},trow.example:5000 --mirror https://t"))[0]);
    let own = &conf["registry"].as_array().unwrap()[1..];
    for (registry, prefix) in own.iter().zip(["trow.internal", "trow.example:5000"]) {
        assert_eq!(registry["prefix"].as_str(), Some(prefix));
        assert_eq!((registry["location"].as_str(), registry.get("insecure")), (Some("t:443"), None));
        let mirror = &registry["mirror"].as_array().unwrap()[0];
        assert_eq!(mirror["location"].as_str(), Some("10.0.0.1:30500"));
        assert_eq!(mirror["insecure"].as_bool(), Some(true));
    }

    let both = typed("containerd --upstream quay.io --own quay.io").settings().unwrap_err();
    assert!(
        both.to_string().contains("quay.io cannot be passed to both --hostname and --upstream"),
        "{both}"
    );
    let docker = typed("docker --own trow.internal");
    assert!(docker.runtime.files(&docker.settings().unwrap()).is_err());
    assert!(typed("docker --write d --follow").settings().is_err());
}

#[test]
fn files_of_others_are_refused_kept_or_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let theirs = dir.path().join("quay.io/hosts.toml");
    std::fs::create_dir(dir.path().join("quay.io")).unwrap();
    std::fs::write(&theirs, "# by hand").unwrap();
    let (ca, _) = ca(dir.path());
    let line = format!("containerd --mirror https://t --upstream quay.io,ghcr.io --ca {ca}");
    let write = |foreign| write::all(dir.path(), made(&line), foreign);
    let refused = write(Unmanaged::Fail).unwrap_err();
    assert!(refused.contains("quay.io/hosts.toml") && !dir.path().join("ghcr.io").exists(), "{refused}");
    let kept = write(Unmanaged::Keep).unwrap();
    assert_eq!((kept.unmanaged.as_slice(), kept.files.len()), (std::slice::from_ref(&theirs), 2));
    assert!(!dir.path().join("quay.io/trow-ca.crt").exists(), "nothing beside it");
    assert_eq!(std::fs::read_to_string(&theirs).unwrap(), "# by hand");
    let overwritten = write(Unmanaged::Overwrite).unwrap();
    assert!(overwritten.unmanaged.is_empty() && std::fs::read_to_string(&theirs).unwrap().starts_with(MARK));
}

#[test]
fn without_a_word_the_public_registries_are_pulled_through_a_node_on_this_machine() {
    let files = made("containerd");
    assert_eq!(files.len(), UPSTREAMS.len());
    for (file, host) in files.iter().zip(UPSTREAMS) {
        assert_eq!(file.path, Path::new(host).join("hosts.toml"));
        assert!(toml(file)["host"].get("http://127.0.0.1:5000").is_some());
    }
    let conf = toml(&made("crio")[0]);
    assert_eq!(conf["registry"].as_array().unwrap().len(), UPSTREAMS.len());
}

#[test]
fn a_ca_is_copied_beside_what_names_it_and_a_password_is_for_the_owner_alone() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, pem) = ca(dir.path());
    let password = dir.path().join("password");
    std::fs::write(&password, "wonder\"land\n").unwrap();
    let line = format!(
        "containerd --mirror https://t:1 --mirror http://u:2 --upstream quay.io --ca {ca} --user alice --password-file {}",
        password.display()
    );
    let [copy, hosts] = made(&line).try_into().unwrap();
    assert_eq!((copy.path.to_str(), &copy.content), (Some("quay.io/trow-ca.crt"), &pem));
    assert!(hosts.secret && !copy.secret);
    let hosts = toml(&hosts);
    assert_eq!(hosts["host"]["https://t:1"]["ca"].as_str(), Some("trow-ca.crt"));
    assert!(hosts["host"]["http://u:2"].get("ca").is_none());
    for mirror in ["https://t:1", "http://u:2"] {
        // alice:wonder"land
        let said = hosts["host"][mirror]["header"]["Authorization"].as_str();
        assert_eq!(said, Some("Basic YWxpY2U6d29uZGVyImxhbmQ="));
    }
    for runtime in ["crio", "docker"] {
        let files = made(&format!(
            "{runtime} --mirror https://t:1 --mirror http://u:2 --upstream docker.io --ca {ca}"
        ));
        assert_eq!(files[0].path, Path::new("certs.d/t:1/trow-ca.crt"));
        assert_eq!(files[0].content, pem);
    }
    let nothing = dir.path().join("nothing.pem");
    std::fs::write(&nothing, "x").unwrap();
    let refused = typed(&format!("crio --ca {}", nothing.display())).settings().unwrap_err();
    assert!(
        matches!(refused, Failure::Usage(_)) && refused.to_string().contains("has no certificate"),
        "{refused}"
    );
}

#[test]
fn crio_finds_the_registry_in_the_path_and_the_registry_itself_last() {
    let files = made(
        "crio --mirror http://10.0.0.1:30500,https://t --upstream docker.io --upstream http://127.0.0.1:5001",
    );
    let [conf] = files.try_into().unwrap();
    assert_eq!(conf.path, Path::new("registries.conf.d/50-trow.conf"));
    let conf = toml(&conf);
    let text = |value: &Value, key: &str| value[key].as_str().unwrap().to_owned();
    let insecure = |value: &Value| value.get("insecure").and_then(Value::as_bool).unwrap_or(false);
    let seen: Vec<_> = conf["registry"]
        .as_array()
        .unwrap()
        .iter()
        .map(|registry| {
            let mirrors: Vec<_> = registry["mirror"]
                .as_array()
                .unwrap()
                .iter()
                .map(|m| (text(m, "location"), insecure(m)))
                .collect();
            (text(registry, "prefix"), text(registry, "location"), insecure(registry), mirrors)
        })
        .collect();
    let own = |text: &str| text.to_owned();
    assert_eq!(
        seen,
        [
            (
                own("docker.io"),
                own("docker.io"),
                false,
                vec![(own("10.0.0.1:30500/f/docker.io"), true), (own("t:443/f/docker.io"), false)]
            ),
            (
                own("127.0.0.1:5001"),
                own("127.0.0.1:5001"),
                true,
                vec![
                    (own("10.0.0.1:30500/f/127.0.0.1__5001"), true),
                    (own("t:443/f/127.0.0.1__5001"), false)
                ]
            ),
        ]
    );
}

#[test]
fn docker_keeps_what_else_its_file_says() {
    let [file] = made("docker --mirror http://10.0.0.1:30500 --mirror https://t").try_into().unwrap();
    let json: serde_json::Value = serde_json::from_str(&file.content).unwrap();
    assert_eq!(
        json,
        serde_json::json!({"registry-mirrors": ["http://10.0.0.1:30500/f/docker.io", "https://t/f/docker.io"], "insecure-registries": ["10.0.0.1:30500"]})
    );
    let there =
        r#"{"log-driver": "local", "registry-mirrors": ["https://old"], "insecure-registries": ["own:1"]}"#;
    let merged: serde_json::Value =
        serde_json::from_str(&docker::merged(there, &file.content).unwrap()).unwrap();
    assert_eq!(
        merged,
        serde_json::json!({"log-driver": "local", "registry-mirrors": ["http://10.0.0.1:30500/f/docker.io", "https://t/f/docker.io"], "insecure-registries": ["own:1", "10.0.0.1:30500"]})
    );
    assert_eq!(docker::merged(&file.content, &file.content).unwrap(), file.content);
    assert!(docker::merged("[]", &file.content).is_err());
}

#[test]
fn docker_finds_the_ca_of_its_mirrors_wherever_its_version_looks() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, pem) = ca(dir.path());
    let files = made(&format!("docker --mirror https://t:1 --mirror https://u --mirror http://v --ca {ca}"));
    // By the name of the mirror, and by that of the registry which it stands for.
    let found: Vec<_> =
        files.iter().filter(|file| file.content == pem).filter_map(|file| file.path.parent()).collect();
    assert_eq!(found, ["certs.d/t:1", "certs.d/u", "certs.d/docker.io"].map(Path::new));
    assert!(
        files
            .iter()
            .all(|file| file.path == Path::new("daemon.json") || file.path.extension().unwrap() == "crt")
    );
    // Without a CA there is one file, which can be redirected.
    assert_eq!(made("docker --mirror https://t:1").len(), 1);
    assert_eq!(made(&format!("docker --mirror http://v --ca {ca}")).len(), 1);
}

#[test]
fn what_a_runtime_cannot_do_is_refused() {
    for line in ["docker --upstream quay.io", "docker --upstream _default", "crio --upstream _default"] {
        let typed = typed(line);
        assert!(typed.runtime.files(&typed.settings().unwrap()).is_err(), "{line}");
    }
    let dir = tempfile::tempdir().unwrap();
    let password = dir.path().join("password");
    std::fs::write(&password, "x").unwrap();
    for runtime in ["docker", "crio"] {
        let typed = typed(&format!("{runtime} --user u --password-file {}", password.display()));
        let refused = typed.runtime.files(&typed.settings().unwrap()).unwrap_err();
        assert!(refused.contains("--user requires containerd"), "{refused}");
    }
    for mirror in ["10.0.0.1:30500", "ftp://a", "http://a/v2", "http://u:p@a", "http://a?x", ""] {
        assert!(mirror.parse::<Mirror>().is_err(), "{mirror:?}");
    }
    for upstream in ["", "a/b", "ftp://a", "_other", "http://"] {
        assert!(upstream.parse::<Upstream>().is_err(), "{upstream:?}");
    }
}

#[test]
fn an_ipv6_address_is_taken_as_kubernetes_fills_it_in() {
    let mirror = |text: &str| text.parse::<super::arguments::Mirror>().map(|mirror| mirror.to_string());
    assert_eq!(mirror("http://fd00::1:30500").as_deref(), Ok("http://[fd00::1]:30500"));
    assert!(mirror("http://fd00::1").is_err() && mirror("http://a:b:30500").is_err());
}

#[test]
fn ipv6_mirrors_are_listed_in_order_for_both_versions_of_containerd() {
    let [file] = made("containerd --upstream quay.io --mirror http://fd00::1:30500,https://t,http://[::1]")
        .try_into()
        .unwrap();
    let hosts = toml(&file);
    let headers: Vec<&str> = file.content.lines().filter(|line| line.starts_with('[')).collect();
    assert!(
        headers.iter().all(|header| header.matches(['[', ']']).count() == 2),
        "containerd 1: {headers:?}"
    );
    let mirrors = ["http://[fd00::1]:30500", "https://t", "http://[::1]:80"];
    for (mirror, header) in mirrors.iter().zip(&headers[1..]) {
        let header: Value = toml::from_str(header).unwrap();
        assert!(header["host"].get(mirror).is_some(), "containerd 2: {header}");
        assert_eq!(hosts["host"][mirror], hosts["host"][&format!("{mirror}/v2")]);
    }
    assert_eq!((headers.len(), hosts["host"].as_table().unwrap().len()), (4, 6));
}

#[test]
fn a_mirror_that_would_break_the_runtime_is_rejected() {
    for (line, why) in [
        ("crio --mirror http://fd00::1:30500", "do not accept an IPv6 address"),
        ("crio --mirror https://t.test,http://my_host:5000", "do not accept this host name"),
        ("crio --mirror https://t.test.", "do not accept this host name"),
        ("crio --mirror http://t:1 --upstream t:1 --hostname trow.internal", "with another scheme"),
        ("docker --mirror http://my_host:5000", "Docker does not start"),
    ] {
        let typed = typed(line);
        let rejected = typed.runtime.files(&typed.settings().unwrap()).unwrap_err();
        assert!(rejected.contains(why), "{line}: {rejected}");
    }
    assert_eq!(
        settings("crio --upstream quay.io,http://quay.io").upstreams,
        ["http://quay.io".parse().unwrap()]
    );
    let [file] = made("containerd --upstream quay.io --mirror http://t,http://t:80/").try_into().unwrap();
    assert_eq!(toml(&file)["host"].as_table().unwrap().len(), 1);
}

#[test]
fn crio_users_are_told_that_pull_secrets_do_not_reach_a_hostname() {
    for (line, is_told) in [("crio --hostname trow.internal", true), ("crio", false)] {
        let steps = Runtime::Crio.manual_steps(&settings(line));
        assert_eq!(steps.concat().contains("global_auth_file"), is_told, "{line}");
    }
}
