//! A machine's directory, and a Kubernetes API on loopback that has a DaemonSet or not.

use std::path::Path;
use std::time::Instant;

use serde_json::json;
use trow_kubernetes::testing::FakeApi;

use super::*;
use crate::cli::node_config::tests::settings;
use crate::cli::node_config::{containerd, containers};

const BOUND: Duration = Duration::from_secs(20);
const OURS: &str = "trow/trow-mirror";
const OBJECT: &str = "/apis/apps/v1/namespaces/trow/daemonsets/trow-mirror";

fn follow(dir: &Path, line: &str, api: &FakeApi) -> Follow {
    let line = format!("{line} --write {} --follow --daemonset {OURS}", dir.display());
    let settings = settings(&line);
    let files = match line.starts_with("crio") {
        true => containers::files(&settings).unwrap(),
        false => containerd::files(&settings),
    };
    let daemonset = Some(api.own_daemon_set(OURS));
    Follow { dir: dir.to_owned(), files, containerd_config: None, daemonset }
}

/// Runs it until `done` holds, and then to its end.
async fn run_until(follow: Follow, done: impl Fn() -> bool) {
    let end = async {
        while !done() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let ran = follow.until(end, Duration::from_millis(20), None);
    tokio::time::timeout(BOUND, ran).await.expect("in time").unwrap();
}

fn put(file: &Path, content: &str) {
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(file, content).unwrap();
}

fn entries(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[tokio::test]
async fn files_are_kept_as_they_are_and_stay_while_the_daemonset_is_there() {
    let (dir, api) = (tempfile::tempdir().unwrap(), FakeApi::start().await);
    api.put(OBJECT, json!({ "metadata": {} }));
    let line = "containerd --mirror http://10.0.0.1:30500 --upstream quay.io --own trow.internal";
    let [quay, own] = ["quay.io", "trow.internal"].map(|name| dir.path().join(name).join("hosts.toml"));
    let (began, removed) = (Instant::now(), std::cell::Cell::new(false));
    run_until(follow(dir.path(), line, &api), || {
        if !removed.get() && quay.exists() && own.exists() {
            std::fs::remove_file(&quay).unwrap();
            std::fs::write(&own, "# Made by `trow node-config`, and damaged").unwrap();
            removed.set(true);
        }
        let restored = || std::fs::read_to_string(&own).unwrap().contains("server = ");
        removed.get() && quay.exists() && restored()
    })
    .await;
    assert!(began.elapsed() < BOUND);
    assert_eq!(entries(dir.path()), ["quay.io", "trow.internal"]);
}

#[tokio::test]
async fn its_own_files_go_with_the_daemonset_and_those_of_others_never() {
    // Without an answer that refuses, the object is there and about to go.
    for refused in [Some(404), Some(403), Some(401), None] {
        let (dir, api) = (tempfile::tempdir().unwrap(), FakeApi::start().await);
        api.put(OBJECT, json!({ "metadata": { "deletionTimestamp": "2026-12-21T18:00:00Z" } }));
        api.refuse_all(refused);
        let at = |file: &str| dir.path().join(file);
        let other = "# Made by `trow node-config` for DaemonSet b/mirror, which keeps it";
        let by_hand = "server = \"https://ghcr.io\"";
        put(&at("ghcr.io/hosts.toml"), by_hand);
        put(&at("gcr.io/hosts.toml"), other);
        put(&at("docker.io/ca.crt"), "somebody's");
        // Of the same DaemonSet, with other settings.
        let former = "# Made by `trow node-config` for DaemonSet trow/trow-mirror, which keeps it";
        put(&at("registry.k8s.io/hosts.toml"), former);
        put(&at("registry.k8s.io/trow-ca.crt"), "the CA");
        let line = "containerd --upstream docker.io,quay.io,ghcr.io,gcr.io";
        run_until(follow(dir.path(), line, &api), || {
            at("quay.io/hosts.toml").exists() && !at("registry.k8s.io").exists()
        })
        .await;
        assert_eq!(entries(dir.path()), ["docker.io", "gcr.io", "ghcr.io"], "{refused:?}");
        assert_eq!(entries(&at("docker.io")), ["ca.crt"]);
        assert_eq!(std::fs::read_to_string(at("ghcr.io/hosts.toml")).unwrap(), by_hand);
        assert_eq!(std::fs::read_to_string(at("gcr.io/hosts.toml")).unwrap(), other);
    }
}

#[tokio::test]
async fn files_of_crio_go_with_their_ca() {
    let (dir, api) = (tempfile::tempdir().unwrap(), FakeApi::start().await);
    put(&dir.path().join("policy.json"), "{}");
    let keys = tempfile::tempdir().unwrap();
    trow_cluster::directory::create(keys.path()).unwrap();
    let ca = keys.path().join("ca.crt");
    let line = format!("crio --mirror https://t:1 --upstream quay.io --ca {}", ca.display());
    let conf = dir.path().join("registries.conf.d/50-trow.conf");
    run_until(follow(dir.path(), &line, &api), || conf.exists()).await;
    assert_eq!(entries(dir.path()), ["certs.d", "policy.json", "registries.conf.d"]);
    assert_eq!(entries(&dir.path().join("certs.d")), [""; 0]);
    assert_eq!(entries(&dir.path().join("registries.conf.d")), [""; 0]);
}

#[tokio::test]
async fn files_stay_when_nobody_says_that_the_daemonset_is_gone() {
    let api = FakeApi::start().await;
    api.refuse_all(Some(500));
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("quay.io/hosts.toml");
    run_until(follow(dir.path(), "containerd --upstream quay.io", &api), || file.exists()).await;
    assert!(file.exists());
}

#[tokio::test]
async fn files_are_removed_while_the_namespace_is_being_deleted() {
    for (metadata, is_kept) in
        [(json!({}), true), (json!({ "deletionTimestamp": "2026-12-21T18:00:00Z" }), false)]
    {
        let (dir, api) = (tempfile::tempdir().unwrap(), FakeApi::start().await);
        api.put(OBJECT, json!({ "metadata": {} }));
        api.put("/api/v1/namespaces/trow", json!({ "metadata": metadata }));
        let file = dir.path().join("quay.io/hosts.toml");
        run_until(follow(dir.path(), "containerd --upstream quay.io", &api), || file.exists()).await;
        assert_eq!(file.exists(), is_kept);
    }
}

#[test]
fn after_invalid_flags_only_an_own_file_with_an_ipv6_mirror_is_removed() {
    use crate::cli::node_config::config_file::heading;

    for (owner, mirror, is_kept) in
        [(OURS, "[fd00::1]:1", false), (OURS, "10.0.0.1:1", true), ("b/mirror", "[fd00::1]:1", true)]
    {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("registries.conf.d/50-trow.conf");
        put(
            &file,
            &format!("{}[[registry.mirror]]\nlocation = \"{mirror}/f/quay.io\"\n", heading(Some(owner))),
        );
        remove_broken(dir.path(), &OURS.parse().unwrap());
        assert_eq!(file.exists(), is_kept, "{owner} {mirror}");
    }
}

#[tokio::test]
async fn a_restart_keeps_the_login_until_the_secret_has_been_read() {
    use futures::StreamExt as _;

    let (dir, api) = (tempfile::tempdir().unwrap(), FakeApi::start().await);
    let start = || Follow { daemonset: None, ..follow(dir.path(), "containerd --upstream quay.io", &api) };
    let with = |login: &str| {
        let add = |file: ConfigFile| ConfigFile { content: format!("{}# {login}\n", file.content), ..file };
        Vec::from_iter(start().files.into_iter().map(add))
    };
    let content = || std::fs::read_to_string(dir.path().join("quay.io/hosts.toml")).unwrap();
    write::all(dir.path(), with("first"), Unmanaged::Keep).unwrap();
    let (every, unread) = (Duration::from_millis(5), futures::stream::pending().boxed());
    start().until(std::future::ready(()), every, Some(unread)).await.unwrap();
    assert!(content().ends_with("# first\n"));

    let is_rotated = async {
        while !content().ends_with("# second\n") {
            tokio::time::sleep(every).await;
        }
    };
    let updates = futures::stream::iter([with("second")]).boxed();
    tokio::time::timeout(BOUND, start().until(is_rotated, every, Some(updates))).await.unwrap().unwrap();
}
