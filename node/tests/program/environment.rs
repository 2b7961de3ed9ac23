//! What load balancers, service managers and minimal machines expect of the program.

use rustix::process::Signal;

use crate::dev::Dev;
use crate::run::{Node, ask, trow, trow_with, until};

#[test]
fn the_client_port_has_health_checks_that_need_no_credentials() {
    for console in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (users, config) = (dir.path().join("users"), dir.path().join("trow.toml"));
        std::fs::write(&users, "").unwrap();
        let settings =
            format!("auth = {{ htpasswd = {users:?}, anonymous_pull = false }}\nserver.console = {console}");
        std::fs::write(&config, settings).unwrap();
        let node = Node::serve(dir.path(), &["--config", config.to_str().unwrap()]);
        let get = |path| ask(node.client(), "GET", path, None).ok().map(|reply| (reply.status, reply.body));
        until("the node to be ready", || get("/readyz").filter(|(status, _)| *status == 200));
        for path in ["/", "/readyz", "/healthz"] {
            assert_eq!(get(path), Some((200, "ok\n".to_owned())), "{path}");
        }
        assert_eq!(get("/v2/").unwrap().0, 401);
    }
}

#[test]
fn a_node_keeps_serving_after_sighup() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::serve(dir.path(), &[]);
    node.signal(Signal::HUP);
    until("the signal to be logged", || node.log_text().contains("ignoring SIGHUP").then_some(()));
    until("the node to serve", || {
        ask(node.client(), "GET", "/readyz", None).ok().filter(|reply| reply.status == 200)
    });
}

#[test]
fn plain_http_needs_no_system_cas() {
    let (dir, empty) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let no_cas = [("SSL_CERT_FILE", "/dev/null"), ("SSL_CERT_DIR", empty.path().to_str().unwrap())];
    let dev = Dev::start_with(dir.path(), 1, &no_cas, &[]);
    let arguments = dev.with_server(0, &["gc", "status"]);
    trow_with(&no_cas, &arguments.iter().map(String::as_str).collect::<Vec<_>>()).expect(0);
}

#[test]
fn the_configuration_check_passes_with_a_warning_for_a_probable_mistake() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "gc.interval = \"6M\"").unwrap();
    let check = trow(&["serve", "--check", "--config", file.path().to_str().unwrap()]).expect(0);
    assert!(check.err.contains("gc.interval") && check.err.contains("means months"), "{}", check.err);
}
