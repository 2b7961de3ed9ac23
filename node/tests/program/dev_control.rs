//! The configuration file of `trow dev`, and its `stop`, `start` and `restart` commands.

use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;

use crate::dev::Dev;
use crate::run::{ask, push_blob, trow, until};

const NO_CONSOLE: &str = "[server]\nconsole = false\n";

fn has_console(dev: &Dev) -> bool {
    ask(dev.field(0, "client"), "GET", "/ui/", None).unwrap().status != 404
}

fn is_listening(dev: &Dev, node: usize) -> bool {
    TcpStream::connect(dev.field(node, "ops")).is_ok()
}

#[test]
fn a_stopped_or_killed_node_starts_again_and_stops_with_the_cluster() {
    // Longer than a socket address.
    let dir = tempfile::Builder::new().prefix(&"d".repeat(120)).tempdir().unwrap();
    let dev = Dev::start(dir.path(), 3);
    let socket = dir.path().join("dev/dev.sock");
    assert_eq!(socket.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    for _ in 0..2 {
        assert_eq!(dev.control(&["stop", "n3"]).expect(0).out, "n3 has stopped\n");
        assert!(!is_listening(&dev, 2) && is_listening(&dev, 1));
    }
    let digest = push_blob(dev.field(0, "client"), "a/b", "pushed without n3");
    for _ in 0..2 {
        assert_eq!(dev.control(&["start", "n3"]).expect(0).out, "n3 is ready\n");
    }
    let pulled = ask(dev.field(2, "client"), "GET", &format!("/v2/a/b/blobs/{digest}"), None).unwrap();
    assert_eq!(pulled.body, "pushed without n3");

    dev.kill(1);
    let printed = || std::fs::read_to_string(dir.path().join("dev.log")).unwrap();
    until("the exit to be reported", || printed().contains("dev start n2 --data-dir=").then_some(()));
    assert!(!printed().contains("n3 has exited"), "{}", printed());
    assert_eq!(dev.control(&["start"]).expect(0).out, "n1 is ready\nn2 is ready\nn3 is ready\n");

    dev.terminate();
    assert!(!socket.exists());
}

#[test]
fn only_a_debug_build_says_that_real_data_needs_a_release_build() {
    let dir = tempfile::tempdir().unwrap();
    let _dev = Dev::start(dir.path(), 1);
    let printed = std::fs::read_to_string(dir.path().join("dev.log")).unwrap();
    let notices = printed.lines().filter(|line| line.contains("real data") && line.contains("--release"));
    assert_eq!(notices.count(), usize::from(cfg!(debug_assertions)), "{printed}");
}

#[test]
fn control_commands_name_what_prevents_them() {
    let dir = tempfile::tempdir().unwrap();
    let absent = trow(&["dev", "stop", "--data-dir", dir.path().to_str().unwrap()]).expect(3);
    assert!(absent.err.contains("no `trow dev` is running in"), "{}", absent.err);
    trow(&["dev", "--config", "other.toml", "restart"]).expect(2);

    let dev = Dev::start(dir.path(), 2);
    let unknown = dev.control(&["stop", "n1", "n3"]).expect(2);
    assert!(unknown.err.contains(r#"there is no node "n3": choose from n1, n2"#), "{}", unknown.err);
    assert!(is_listening(&dev, 0));

    dev.control(&["stop", "n1"]).expect(0);
    let started_by_hand = dev.restart(0);
    until("the node to listen", || is_listening(&dev, 0).then_some(()));
    for command in ["stop", "start", "restart"] {
        let foreign = dev.control(&[command]).expect(1);
        assert!(foreign.err.contains("a process that `trow dev` did not start"), "{}", foreign.err);
        assert!(is_listening(&dev, 1), "`{command}` failed, but stopped n2");
    }

    drop(started_by_hand);
    dev.control(&["stop"]).expect(0);
    let (_, port) = dev.field(0, "client").rsplit_once(':').unwrap();
    let data_dir = dir.path().join("dev");
    let second =
        trow(&["dev", "--nodes=2", "--base-port", port, "--data-dir", data_dir.to_str().unwrap()]).expect(1);
    assert!(second.err.contains("another `trow dev` is running"), "{}", second.err);
}

#[test]
fn the_configuration_file_is_created_once_and_applied_unless_another_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("dev/trow.toml");
    let dev = Dev::start(dir.path(), 1);
    let created = std::fs::read_to_string(&file).unwrap();
    assert!(created.contains("# [auth]") && has_console(&dev));

    std::fs::write(&file, "[server]\nconsole = 7\n").unwrap();
    let invalid = dev.control(&["restart"]).expect(2);
    assert!(invalid.err.contains("server.console"), "{}", invalid.err);
    assert!(has_console(&dev));

    // Recreating it would silently turn off authentication.
    std::fs::remove_file(&file).unwrap();
    let missing = dev.control(&["restart"]).expect(2);
    assert!(missing.err.contains("trow.toml") && !file.exists(), "{}", missing.err);

    let edited = created + NO_CONSOLE;
    std::fs::write(&file, &edited).unwrap();
    dev.control(&["restart"]).expect(0);
    assert!(!has_console(&dev));
    dev.terminate();

    let dev = Dev::start(dir.path(), 1);
    assert!(!has_console(&dev));
    dev.terminate();

    let other = dir.path().join("other.toml");
    std::fs::write(&other, "").unwrap();
    let dev = Dev::start_with(dir.path(), 1, &[], &["--config", other.to_str().unwrap()]);
    assert!(has_console(&dev));
    assert_eq!(std::fs::read_to_string(&file).unwrap(), edited);
}
