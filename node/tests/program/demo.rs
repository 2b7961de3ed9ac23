//! `trow dev --demo`: its content, its login link, and the clusters that it leaves alone.

use serde_json::Value;

use crate::dev::Dev;
use crate::run::{ask, push_blob, put_index, trow};

fn json(dev: &Dev, arguments: &[&str]) -> Value {
    serde_json::from_str(&dev.cli(0, &[arguments, &["-o", "json"]].concat()).expect(0).out).unwrap()
}

fn login_path(dev: &Dev) -> String {
    let url = dev.printed["demo"]["login_url"].as_str().unwrap();
    url.strip_prefix(&format!("http://{}", dev.field(0, "client"))).unwrap().to_owned()
}

#[test]
fn the_demo_has_signed_images_labelled_findings_and_denials_and_accepts_anonymous_pushes() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start_with(dir.path(), 3, &[], &["--demo"]);
    let image = json(&dev, &["inspect", "shop/checkout:stable"]);
    assert_eq!((&image["signed_by"][0], &image["platform_count"]), (&"release".into(), &2.into()));
    assert_eq!(image["vulnerabilities"]["is_sample"], true);
    for (command, expected) in [
        (&["ls"][..], &["Helm chart", "Model"][..]),
        (&["ls", "shop/checkout"], &["SBOM", "low (sample data)"]),
        (&["vulns", "SAMPLE-0001"], &["shop/checkout:2.14.0", "8 have made-up sample findings."]),
        (&["cache", "list"], &["upstream.example/library/base"]),
        (&["retention", "plan"], &["shop/checkout:pr-418", "ml/**"]),
        (&["audit", "--type", "admission.denied"], &["checkout-preview", "inference"]),
    ] {
        let out = dev.cli(0, command).expect(0).out;
        assert!(expected.iter().all(|text| out.contains(text)), "{command:?}: {out}");
    }
    let log = std::fs::read_to_string(dir.path().join("dev/n1.log")).unwrap();
    assert!(!log.contains("require a restart"), "{log}");

    dev.control(&["stop", "n3"]).expect(0);
    dev.status(0);
    push_blob(dev.field(0, "client"), "demo/hello", "anonymous");
}

#[test]
fn the_link_logs_in_once_on_any_node_and_only_under_the_flag() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start_with(dir.path(), 2, &[], &["--demo"]);
    let open =
        |dev: &Dev, node, method, path: &str| ask(dev.field(node, "client"), method, path, None).unwrap();
    let (link, token) =
        (login_path(&dev), std::fs::read_to_string(dir.path().join("dev/cluster/admin.token")));
    assert!(!link.contains(token.unwrap().trim()));
    assert_eq!(open(&dev, 0, "GET", "/ui/demo?code=wrong").status, 403);
    assert_eq!(open(&dev, 0, "HEAD", &link).header("set-cookie"), None);
    assert!(open(&dev, 0, "GET", &link).header("set-cookie").is_some());
    for node in 0..2 {
        let again = open(&dev, node, "GET", &link);
        assert_eq!((again.status, again.header("set-cookie")), (403, None));
    }

    let images = json(&dev, &["ls", "shop/checkout"])["newest"].take();
    let base = dev.stop_keeping_ports();
    let dev = Dev::start_on(base, dir.path(), 2, &[], &["--demo"]);
    assert_eq!(
        (&dev.printed["demo"]["filled"], &json(&dev, &["ls", "shop/checkout"])["newest"]),
        (&false.into(), &images)
    );
    let unused = login_path(&dev);
    let dev = Dev::start_on(dev.stop_keeping_ports(), dir.path(), 2, &[], &[]);
    assert_eq!(open(&dev, 0, "GET", &unused).status, 404);
}

#[test]
fn a_node_that_listens_beyond_loopback_rejects_the_link() {
    let run = trow(&["serve", "--check", "--demo-login", "file", "--ops-listen", "0.0.0.0:5002"]).expect(2);
    assert!(run.err.contains("requires loopback listeners"), "{}", run.err);
}

#[test]
fn an_existing_cluster_is_filled_only_if_it_is_empty() {
    for has_content in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (dev, config) =
            (Dev::start(dir.path(), 1), || std::fs::read(dir.path().join("dev/trow.toml")).unwrap());
        if has_content {
            assert_eq!(put_index(dev.field(0, "client"), "own/app", "1").unwrap().status, 201);
        }
        let before = config();
        let dev = Dev::start_on(dev.stop_keeping_ports(), dir.path(), 1, &[], &["--demo"]);
        assert_eq!(json(&dev, &["ls"])["total"], if has_content { 1 } else { 4 });
        assert_eq!(json(&dev, &["access", "get"])["revision"].is_null(), has_content);
        assert_eq!(config() == before, has_content);
    }
}
