//! `trow login`, `logout` and `whoami`, and Docker's credentials.

use std::os::unix::fs::PermissionsExt as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::run::Node;
use crate::team::{Home, PASSWORD, Registry};

const LOGINS: &str = ".config/trow/logins.json";

#[test]
fn a_login_saves_a_private_token_that_later_commands_use_until_logout() {
    let registry = Registry::start();
    let home = registry.logged_in("owner");
    let saved = std::fs::read_to_string(home.0.join(LOGINS)).unwrap();
    assert!(saved.contains("trow_login_") && !saved.contains(PASSWORD), "{saved}");
    assert_eq!(std::fs::metadata(home.0.join(LOGINS)).unwrap().permissions().mode() & 0o777, 0o600);

    let identity = home.json("whoami");
    assert_eq!((&identity["name"], &identity["groups"]), (&json!("owner"), &json!(["team"])));
    let table = home.run("whoami").expect(0);
    assert!(table.out.contains("push, delete  team/**"), "{}", table.out);
    assert_eq!(table.err, "", "a command that only reads names no server");

    registry.image("team/app", "old", "a");
    assert!(home.run("delete team/app:old").expect(0).err.contains(&registry.url()));

    home.run("logout").expect(0);
    assert!(!std::fs::read_to_string(home.0.join(LOGINS)).unwrap().contains("trow_login_"));
    assert!(home.run(&format!("whoami --server {}", registry.url())).expect(1).err.contains("not logged in"));
}

#[test]
fn a_failed_login_saves_nothing_and_a_revoked_one_can_be_renewed() {
    let registry = Registry::start();
    let home = registry.home("new");
    let failed = home.with_input(&format!("login {} -u owner", registry.url()), "wrong").expect(1);
    assert!(failed.err.contains("invalid credentials") && !home.0.join(LOGINS).exists(), "{}", failed.err);

    let home = registry.logged_in("owner");
    registry.node.cli(&["access", "revoke-sessions"]).expect(0);
    assert!(home.run("ls").expect(1).err.contains("trow login"));
    home.with_input("login -u owner", PASSWORD).expect(0);
    home.run("ls").expect(0);
}

#[test]
fn only_the_cli_gets_a_login_token_for_a_password_and_cannot_renew_it_without_one() {
    let registry = Registry::start();
    let token = |client: &str, password: &str| {
        let form = format!(
            "grant_type=password&access_type=offline&client_id={client}&username=x&password={password}"
        );
        let form = if password == PASSWORD { form.replace("=x", "=owner") } else { form };
        let reply =
            registry.send("anonymous", "POST", "/v2/token", "application/x-www-form-urlencoded", &form);
        assert_eq!(reply.status, 200, "{}", reply.body);
        serde_json::from_str::<Value>(&reply.body).unwrap()["refresh_token"].as_str().map(str::to_owned)
    };
    assert_eq!(token("docker", PASSWORD), None);
    assert_eq!(token("trow-cli", &token("trow-cli", PASSWORD).unwrap()), None);
}

#[test]
fn a_password_is_not_sent_over_plain_http_to_another_machine() {
    let dir = tempfile::tempdir().unwrap();
    let rejected = Home(dir.path().to_owned()).run("login http://registry.invalid").expect(2);
    assert!(rejected.err.contains("--insecure"), "{}", rejected.err);
}

#[test]
fn a_login_remembers_its_ca_file_in_other_directories() {
    let dir = tempfile::tempdir().unwrap();
    let home = Home(dir.path().join("home"));
    let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (cert, key) =
        (home.write("ca.pem", &pair.cert.pem()), home.write("key.pem", &pair.signing_key.serialize_pem()));
    let config = home.write("trow.toml", &format!("[server.tls]\ncert = {cert:?}\nkey = {key:?}\n"));
    let node = Node::serve(dir.path(), &["--config", config.to_str().unwrap()]);
    node.until_ready();
    home.with_input(&format!("login {} --ca-file ca.pem -u admin", node.client()), node.token()).expect(0);

    let elsewhere = Home(dir.path().join("elsewhere"));
    elsewhere.write(LOGINS, &std::fs::read_to_string(home.0.join(LOGINS)).unwrap());
    assert_eq!(elsewhere.json("whoami")["server"], format!("https://{}", node.client()));
}

#[test]
fn dockers_credentials_apply_only_to_their_own_server_and_after_a_saved_login() {
    let registry = Registry::start();
    let (home, whoami) = (registry.home("docker"), format!("whoami --server {}", registry.url()));
    let auth = json!({ "auth": BASE64_STANDARD.encode(format!("reader:{PASSWORD}")) });
    let configure = |config: Value| home.write(".docker/config.json", &config.to_string());

    configure(json!({ "auths": { "127.0.0.1": auth, format!("https://{}", registry.node.client()): auth } }));
    home.run(&whoami).expect(1);
    configure(json!({ "auths": { registry.node.client(): auth } }));
    assert_eq!(home.json(&whoami)["name"], "reader");

    let script = format!(
        "#!/bin/sh\necho \"{{\\\"ServerURL\\\":\\\"$(cat)\\\",\\\"Username\\\":\\\"pusher\\\",\\\"Secret\\\":\\\"{PASSWORD}\\\"}}\"\n"
    );
    let helper = home.write("bin/docker-credential-test", &script);
    std::fs::set_permissions(helper, std::fs::Permissions::from_mode(0o755)).unwrap();
    configure(json!({ "credsStore": "missing", "credHelpers": { registry.node.client(): "test" } }));
    assert_eq!(home.json(&whoami)["name"], "pusher");

    configure(json!({ "credsStore": "missing" }));
    let anonymous = home.run(&format!("ls --server {}", registry.url())).expect(0);
    assert!(
        anonymous.err.contains("docker-credential-missing") && anonymous.err.contains("not logged in"),
        "{}",
        anonymous.err
    );

    configure(json!({ "credsStore": "test" }));
    home.with_input(&format!("--server {} login -u owner", registry.url()), PASSWORD).expect(0);
    assert_eq!(home.json(&whoami)["name"], "owner");
}

#[test]
fn a_missing_permission_is_not_reported_as_wrong_credentials() {
    let registry = Registry::start();
    let denied = registry.logged_in("owner").run("cluster status").expect(1).err;
    assert!(denied.contains("cluster: [view]") && !denied.contains("rejected"), "{denied}");
}
