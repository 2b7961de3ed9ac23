//! Settings from flags, variables and the file; the sample and the reference hold all of them.

mod compatibility;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use trow_cache::upstream::HostSettings;

use super::reader::{FlagValue, Reader};
use super::{Config, Sources};

const SAMPLE: &str = include_str!("../../../../docs/trow.toml");

fn load(toml: &str, env: &[(&str, &str)], flags: Vec<FlagValue>) -> Result<Config, Vec<String>> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("trow.toml");
    std::fs::write(&file, toml).unwrap();
    let env = env.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    let loaded = Config::load(Sources { flags, env, file: Some(file), is_dev: false });
    loaded.map_err(|problems| problems.0.iter().map(ToString::to_string).collect())
}

fn flag(key: &'static str, flag: &'static str, values: &[&str]) -> FlagValue {
    FlagValue { key, flag, values: values.iter().map(|v| (*v).to_owned()).collect() }
}

#[test]
fn sample_states_the_defaults() {
    let sample = load(SAMPLE, &[], vec![]).unwrap();
    let mut defaults = load("", &[], vec![]).unwrap();
    // The sample shows one upstream, which is there because it is named.
    assert_eq!(sample.upstream.hosts.values().collect::<Vec<_>>(), [&HostSettings::default()]);
    defaults.upstream.hosts = sample.upstream.hosts.clone();
    assert_eq!(sample, defaults);
}

/// The keys of the sample, also those that are commented out.
fn sample_keys() -> Vec<String> {
    let (mut section, mut keys) = (String::new(), Vec::new());
    for line in SAMPLE.lines() {
        let line = line.strip_prefix("# ").unwrap_or(line);
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.split(']').next()) {
            section = format!("{name}.");
        } else if let Some((key, _)) = line.split_once(" = ")
            && key.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '_' | '.'))
        {
            keys.push(format!("{section}{key}"));
        }
    }
    keys
}

#[test]
fn sample_and_reference_hold_every_setting() {
    let mut reader = Reader::new(vec![], BTreeMap::new(), String::new(), SAMPLE.parse().unwrap());
    Config::read(&mut reader);
    let reference = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
    let reference = std::fs::read_to_string(reference).unwrap();
    let keys = sample_keys();
    for key in reader.requested() {
        let below = format!("{key}.");
        let mut shown = keys.iter().filter(|k| **k == key || k.starts_with(&below)).peekable();
        assert!(shown.peek().is_some(), "docs/trow.toml does not have {key}");
        let general = format!("| `{}` |", key.replace("\"docker.io\"", "<host>"));
        let row = reference.lines().find(|line| line.starts_with(&general));
        assert!(row.is_some(), "docs/reference/configuration.md does not have {general}");
    }
}

#[test]
fn flags_win_over_variables_over_the_file() {
    let toml = "[cluster]\nname = \"file\"\nzone = \"file\"\npeer_listen = \"127.0.0.1:1\"";
    let env = [("TROW_CLUSTER_NAME", "variable"), ("TROW_CLUSTER_ZONE", "variable")];
    let config = load(toml, &env, vec![flag("cluster.name", "--name", &["flag"])]).unwrap();
    assert_eq!((config.cluster.name.as_str(), config.cluster.zone.as_str()), ("flag", "variable"));
    assert_eq!(config.cluster.peer_listen.port(), 1);
}

#[test]
fn every_bad_value_is_reported_at_once() {
    let toml = "data_dir = 7\n[raft]\nheartbeat = \"soon\"\nhartbeat = \"1s\"\n[replication]\nfactor = 0\n";
    let env = [("TROW_UPLOADS_MAX_BYTES", "many"), ("TROW_REGISTRY_SPARCE", "true")];
    let problems = load(toml, &env, vec![flag("server.listen", "--listen", &["5000"])]).unwrap_err();
    let all = problems.join("\n");
    for part in [
        "data_dir",
        "raft.heartbeat",
        "raft.hartbeat",
        "replication.factor",
        "TROW_UPLOADS_MAX_BYTES",
        "TROW_REGISTRY_SPARCE",
        "--listen",
    ] {
        assert!(all.contains(part), "{part} is missing in:\n{all}");
    }
    assert_eq!(problems.len(), 7, "{all}");
}

#[test]
fn the_metadata_cache_must_be_at_least_1_mib() {
    assert_eq!(load("raft.cache_size = \"1MiB\"", &[], vec![]).unwrap().raft.cache_size.0, 1 << 20);
    let problems = load("raft.cache_size = \"1023KiB\"", &[], vec![]).unwrap_err().concat();
    assert!(problems.contains("raft.cache_size") && problems.contains("at least 1MiB"), "{problems}");
}

#[test]
fn every_section_can_be_set_by_variables() {
    let env = [
        ("TROW_DATA_DIR", "/d"),
        ("TROW_CLUSTER_DIAL", "{ n2 = \"127.0.0.1:7002\" }"),
        ("TROW_RAFT_ELECTION", "1s..2s"),
        ("TROW_REGISTRY_SPARSE", "true"),
        ("TROW_REPLICATION_FACTOR", "5"),
        ("TROW_SERVER_HOSTNAMES", "a.example, b.example"),
    ];
    let config = load("", &env, vec![]).unwrap();
    assert_eq!(config.cluster.dial["n2"], "127.0.0.1:7002");
    assert_eq!(config.raft.election, Duration::from_secs(1)..Duration::from_secs(2));
    assert!(config.registry.sparse);
    assert_eq!(config.factor, 5);
    assert_eq!(config.server.hostnames, ["a.example", "b.example"]);
}

#[test]
fn every_name_that_a_machine_can_have_in_kubernetes_is_a_zone() {
    let longest = format!("{}.example", ["a".repeat(61).as_str(); 4].join("."))[..253].to_owned();
    let zone = |zone: &str| load("", &[("TROW_CLUSTER_ZONE", zone)], vec![]);
    assert_eq!(zone(&longest).unwrap().cluster.zone, longest);
    zone("").unwrap();
    for wrong in [format!("{longest}a"), "a zone".to_owned()] {
        let problems = zone(&wrong).unwrap_err();
        assert!(problems[0].starts_with("cluster.zone"), "{problems:?}");
    }
}

#[test]
fn variables_of_kubernetes_services_are_not_settings() {
    let env = [
        ("TROW_SERVICE_HOST", "10.0.0.1"),
        ("TROW_WEBHOOK_SERVICE_PORT_HTTPS", "443"),
        ("TROW_WEBHOOK_PORT_443_TCP_ADDR", "10.0.0.1"),
        ("TROW_REGISTRY_PORT", "tcp://10.0.0.1:5000"),
        ("TROW_SERVER", "http://127.0.0.1:5000"),
    ];
    load("", &env, vec![]).unwrap();
}

#[test]
fn broken_rules_name_where_the_setting_was_given() {
    let env = [("TROW_REPLICATION_FACTOR", "0")];
    let listen = vec![flag("ops.listen", "--ops-listen", &["127.0.0.1:5000"])];
    let problems = load("[uploads]\nexpiry = \"0s\"", &env, listen).unwrap_err().join("\n");
    for part in
        ["replication.factor (TROW_REPLICATION_FACTOR)", "ops.listen (--ops-listen)", "uploads.expiry ("]
    {
        assert!(problems.contains(part), "{part} is missing in:\n{problems}");
    }
}

#[test]
fn the_marks_of_the_cache_are_shares_with_the_low_one_below() {
    let config = load("[cache]\nhigh = \"50%\"\nlow = \"0%\"\n", &[], vec![]).unwrap();
    assert_eq!((config.cache.high.0, config.cache.low.0), (50, 0));
    for (high, low, key) in [
        ("50%", "60%", "cache.low"),
        ("50%", "50%", "cache.low"),
        ("0%", "0%", "cache.low"),
        ("101%", "80%", "cache.high"),
        ("-1%", "80%", "cache.high"),
        ("90", "80%", "cache.high"),
        ("90%", "a lot", "cache.low"),
    ] {
        let toml = format!("[cache]\nhigh = \"{high}\"\nlow = \"{low}\"\n");
        let problems = load(&toml, &[], vec![]).unwrap_err().join("\n");
        assert!(problems.contains(key), "{high} {low}: {problems}");
    }
    // A low mark that is left as it is counts as well.
    assert!(load("[cache]\nhigh = \"70%\"\n", &[], vec![]).unwrap_err().join("\n").contains("cache.low"));
}

#[test]
fn allowed_upstream_patterns_are_read_as_image_names() {
    let allow = |pattern: &str| load(&format!("upstream.allow = ['{pattern}']"), &[], Vec::new());
    let allowed = allow("nginx").unwrap().upstream.repositories.allow;
    assert!(allowed[0].matches("docker.io/library/nginx"));
    assert!(allow("nginx:1").unwrap_err()[0].contains("has a tag"));
}

const ALICE: &str = "alice:$2y$05$QCwViqGzgBLto1iwk6PA0.oO2aMraA4Cd4kKgGuyDXl5.tiApTw9u";

#[test]
fn every_line_that_is_no_user_is_a_problem() {
    let dir = tempfile::tempdir().unwrap();
    let users = dir.path().join("users");
    std::fs::write(&users, format!("{ALICE}\nbob:secret\nadmin{}\n", &ALICE[5..])).unwrap();
    let env = [("TROW_AUTH_HTPASSWD", users.to_str().unwrap())];
    let problems = load("", &env, vec![]).unwrap_err();
    let setting = format!("auth.htpasswd (TROW_AUTH_HTPASSWD): {}", users.display());
    assert!(problems[0].starts_with(&format!("{setting} line 2: ")), "{problems:?}");
    assert!(problems[1].starts_with(&format!("{setting} line 3: the name admin is ")), "{problems:?}");
    assert!(problems.iter().all(|problem| !problem.contains("secret") && !problem.contains('$')));
    std::fs::remove_file(&users).unwrap();
    let missing = load("", &env, vec![]).unwrap_err();
    assert!(missing[0].starts_with(&setting) && missing[0].contains("cannot be read"), "{missing:?}");
}

#[test]
fn pushing_without_pulling_is_a_contradiction() {
    let toml = "auth.anonymous_pull = false\n";
    load(toml, &[], vec![]).unwrap();
    let problems = load(&format!("{toml}auth.anonymous_push = true"), &[], vec![]).unwrap_err();
    assert!(problems[0].starts_with("auth.anonymous_pull"), "{problems:?}");
}

#[test]
fn how_clients_log_in_is_checked() {
    let toml = "[server]\ntrusted_proxies = [\"10.0.0.0/8\", \"::1\"]\n\
                [auth]\ntoken_life = \"10m\"\nrealm = \"https://registry.example.com/v2/token\"\n";
    let config = load(toml, &[], vec![]).unwrap();
    assert_eq!(config.server.trusted_proxies.len(), 2);
    assert_eq!(config.auth.token_ttl, Duration::from_secs(600));
    let toml = "[server]\ntrusted_proxies = [\"10.0.0.0/8\", \"proxy.example\", \"10.0.0.0/99\"]\n\
                [auth]\ntoken_life = \"0s\"\nrealm = \"https://registry.example.com\"\n";
    let problems = load(toml, &[], vec![]).unwrap_err().join("\n");
    for part in
        ["\"proxy.example\": expected", "\"10.0.0.0/99\": expected", "auth.token_life (", "auth.realm ("]
    {
        assert!(problems.contains(part), "{part} is missing in:\n{problems}");
    }
}

#[test]
fn files_that_are_no_certificate_and_key_are_both_named() {
    let env = [("TROW_SERVER_TLS_CERT", "/dev/null"), ("TROW_SERVER_TLS_KEY", "/nowhere")];
    let problems = load("", &env, vec![]).unwrap_err();
    assert!(problems[0].starts_with("server.tls.cert (TROW_SERVER_TLS_CERT): /dev/null"), "{problems:?}");
    assert!(problems[1].starts_with("server.tls.key (TROW_SERVER_TLS_KEY): /nowhere"), "{problems:?}");
}

#[test]
fn joining_needs_a_cluster_directory() {
    let problems = load("[cluster]\njoin = [\"a:1\"]\ndir = \"/nowhere\"", &[], vec![]).unwrap_err();
    assert!(problems[0].starts_with("cluster.dir"), "{problems:?}");
}

#[test]
fn one_half_of_a_certificate_is_a_problem() {
    let problems = load("server.tls.cert = \"/dev/null\"", &[], vec![]).unwrap_err();
    assert!(problems[0].starts_with("server.tls.key"), "{problems:?}");
}

#[test]
fn a_file_that_is_no_toml_is_one_problem_with_its_line() {
    let problems = load("[server]\nlisten = ", &[], vec![]).unwrap_err();
    assert!(problems[0].contains("line 2"), "{problems:?}");
}

#[test]
fn a_host_has_what_everybody_has_unless_it_says_otherwise() {
    let toml = "[upstream]\nfreshness = \"1m\"\nrate = \"5\"\nallow = [\"docker.io/**\"]\n\
                [upstream.\"index.docker.io\"]\nfreshness = \"2m\"\nallow = [\"library/*\"]\n\
                [prefixes]\nhub = \"docker.io\"\n";
    let env = [("TROW_UPSTREAM_CONCURRENCY", "7")];
    let config = load(toml, &env, vec![]).unwrap();
    let of = |host: &str| config.upstream.for_host(&host.parse().unwrap()).clone();
    let (docker, quay) = (of("docker.io"), of("quay.io"));
    assert_eq!((docker.freshness, quay.freshness), (Duration::from_secs(120), Duration::from_secs(60)));
    assert_eq!((docker.rate, docker.concurrency, quay.rate, quay.concurrency), (5, 7, 5, 7));
    assert_eq!(docker.repositories.allow, ["library/*".parse().unwrap()]);
    assert!(config.upstream.prefixes["hub"].is_docker());
}

#[test]
fn every_bad_value_of_upstreams_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "hunter2").unwrap();
    let file = file.display();
    let toml = format!(
        "[upstream]\nallow = [\"Docker.io/*\"]\nauth_file = \"{file}\"\ntimeout = \"0s\"\n\
         [upstream.\"a.example\"]\nendpoint = \"http://a.example\"\nca = \"{file}\"\nconcurrency = 0\n\
         [upstream.\"b.example\"]\nendpoint = \"https://user:hunter2@b.example\"\nca = \"{file}x\"\n\
         realms = [\"https://x\"]\nauth_file = \"{file}x\"\n\
         [upstream.\"not a host\"]\ninsecure = true\n\
         [upstream.\"docker.io\"]\ninsecure = true\n[upstream.\"index.docker.io\"]\ninsecure = true\n\
         [prefixes]\nf = \"docker.io\"\nA = \"docker.io\"\nhub = \"https://docker.io\"\n"
    );
    let problems = load(&toml, &[], vec![]).unwrap_err();
    let all = problems.join("\n");
    for part in [
        "upstream.allow ",
        "upstream.auth_file ",
        "upstream.timeout ",
        "upstream.\"a.example\".endpoint ",
        "upstream.\"a.example\".ca ",
        "upstream.\"a.example\".concurrency ",
        "upstream.\"b.example\".endpoint ",
        "upstream.\"b.example\".ca ",
        "upstream.\"b.example\".realms ",
        "upstream.\"b.example\".auth_file ",
        "upstream.not a host: ",
        "duplicates the table for docker.io",
        "prefixes.f ",
        "prefixes.A ",
        "prefixes.hub ",
    ] {
        assert!(all.contains(part), "{part} is missing in:\n{all}");
    }
    assert_eq!(problems.len(), 15, "{all}");
    assert!(!all.contains("hunter2"), "{all}");
}

#[test]
fn every_wrong_name_of_an_upstream_is_a_problem() {
    let toml = r#"
[server]
hostnames = ["trow.example.com", "localhost:5000"]
[upstream]
deny = ["a/**/**/b***", "fine/**", "/"]
[upstream."bad host"]
[prefixes]
own = "Trow.Example.com"
too = "localhost:5000"
hub = "docker.io"
"#;
    let problems = load(toml, &[], vec![]).unwrap_err();
    let all = problems.join("\n");
    for part in ["\"a/**/**/b***\": ", "\"/\": ", "upstream.bad host: ", "prefixes.own (", "prefixes.too ("] {
        assert!(all.contains(part), "{part} is missing in:\n{all}");
    }
    assert!(!all.contains("fine") && !all.contains("hub"), "{all}");
}

#[test]
fn mistakes_of_a_receiver_are_named_and_its_address_is_not_repeated() {
    let receiver =
        |rest: &str| load(&format!("[events.a]\nurl = \"http://a/hook?secret=s3\"\n{rest}"), &[], vec![]);
    let config = receiver("").unwrap();
    assert!(config.events[0].types == ["io.trow.image.pushed"] && !format!("{config:?}").contains("s3"));
    for (rest, why) in [
        ("types = [\"image.pulled\"]", "is not one of image.pushed"),
        ("types = []", "nothing would be sent"),
        ("repos = [\"A\"]", "expected a pattern"),
        ("send_secret = true", "required with send_secret"),
        ("secret_file = \"none\"", "none cannot be read"),
        ("ca_file = \"none\"", "events.a.ca_file"),
        ("token_file = \"none\"", "events.a.token_file"),
        ("tags = [\"v[0-9]\"]", "expected a tag pattern"),
        ("artifact_types = []", "nothing would be sent"),
        ("origin = \"https://trow.test/\"", "expected a host name"),
        ("[events.b]\nurl = \"ftp://a/s3\"", "events.b.url"),
        ("[events.b]", "events.b.url"),
    ] {
        let problems = receiver(rest).unwrap_err().join("\n");
        assert!(problems.contains(why) && !problems.contains("a/s3"), "{problems}");
    }
}

#[test]
fn a_bare_m_is_rejected_where_it_could_mean_months() {
    for key in ["gc.grace", "cluster.rollback_window", "cluster.level_delay", "audit.keep", "scrub.interval"]
    {
        let problems = load(&format!("{key} = '3m'"), &[], vec![]).unwrap_err().join("\n");
        assert!(problems.contains("`min` or `months`"), "{key}: {problems}");
    }
    assert!(
        load("gc.grace = '1h30m'\ncluster.rollback_window = '3min'\nrepair.grace = '3m'", &[], vec![])
            .is_ok()
    );
}

#[test]
fn a_setting_that_is_ignored_or_probably_a_mistake_is_accepted_with_a_warning() {
    for (toml, expected) in [
        ("auth.token_life = '30M'", Some("the M in \"30M\" means months")),
        ("upstream.'registry.test'.tag_ttl = '5M'", Some("means months")),
        ("webhook.hostnames = 'trow.test'", Some("is ignored, because webhook.listen is not set")),
        ("kubernetes.namespace = 'trow'", Some("is ignored, because kubernetes.statefulset is not set")),
        ("\u{feff}audit = { keep = '6M', max_size = '10M' }\r\ngc.interval = '10m'\r\n", None),
        ("scan = { enabled = true, repos = ['docker.io/**'] }", Some("write \"f/docker.io/**\"")),
        ("scan = { enabled = true, repos = ['f/docker.io/**', 'team/**'] }", None),
        ("audit.keep = '1h30m'\nscrub.interval = '6min'", None),
    ] {
        let warnings = load(toml, &[], vec![]).unwrap().warnings;
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{toml}: {warnings:?}");
        let is_expected = |why: &str| expected.is_some_and(|expected| why.contains(expected));
        assert!(
            warnings.iter().all(|it| is_expected(&it.why) && it.setting.contains("trow.toml")),
            "{warnings:?}"
        );
    }
}

#[test]
fn an_ignored_proxy_variable_or_certificate_gets_a_warning() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let pem = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    std::fs::write(&file, format!("{pem}{}", pem.replace(" CERTIFICATE", " TRUSTED CERTIFICATE"))).unwrap();
    let toml = format!("upstream.'registry.test'.ca = {:?}", file.path());
    let warnings = load(&toml, &[("HTTPS_PROXY", "ftp://proxy.test:1")], vec![]).unwrap().warnings;
    let [proxy, ca] = warnings.iter().map(ToString::to_string).collect::<Vec<_>>().try_into().unwrap();
    assert!(proxy.starts_with("HTTPS_PROXY: is ignored") && ca.contains("1 PEM block(s)"), "{proxy}\n{ca}");
}

#[test]
fn an_event_sink_uses_the_proxy_only_if_it_asks_to() {
    for (line, no_proxy, is_proxied) in
        [("", "", false), ("use_proxy = true", "", true), ("use_proxy = true", "test", false)]
    {
        let toml = format!("[events.chat]\nurl = 'https://chat.test/hook'\n{line}");
        let env = [("https_proxy", "proxy.test:3128"), ("no_proxy", no_proxy)];
        assert_eq!(
            load(&toml, &env, vec![]).unwrap().events[0].proxy.is_some(),
            is_proxied,
            "{line} {no_proxy}"
        );
    }
}

#[test]
fn an_event_secret_with_a_byte_order_mark_gets_a_warning() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let toml = format!("[events.chat]\nurl = 'https://chat.test'\nsecret_file = {:?}", file.path());
    for (secret, warnings) in [("secret\r\n", 0), ("\u{feff}secret", 1)] {
        std::fs::write(&file, secret).unwrap();
        assert_eq!(load(&toml, &[], vec![]).unwrap().warnings.len(), warnings);
    }
}
