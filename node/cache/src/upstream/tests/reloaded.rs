//! Settings and files that change while the client is in use.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::fake::{BOUND, Fake, host_named, manifest, name, tag, with};
use crate::upstream::{HostSettings, Registries, UpstreamSettings};

/// Waits until the condition holds.
async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let waited = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(tokio::time::timeout(BOUND, waited).await.is_ok(), "not within {BOUND:?}: {what}");
}

/// The result of parsing the configuration file, which is `None` if the file is invalid.
type Parsed = Arc<Mutex<Option<UpstreamSettings>>>;

/// A client that reads its configuration file again when it changes.
fn following(file: &Path, parsed: Parsed) -> (Registries, tokio_util::sync::DropGuard) {
    let read_settings = move || parsed.lock().clone();
    let (registries, closing) = (Registries::on_loopback(read_settings().unwrap()), CancellationToken::new());
    tokio::spawn(registries.clone().reload_on_change(Some(file.to_owned()), read_settings, closing.clone()));
    (registries, closing.drop_guard())
}

#[tokio::test]
async fn credentials_settings_and_prefixes_count_when_they_change() {
    let fake = Fake::start(|seen| match seen.header("authorization") {
        "Basic dXNlcjpuZXc=" => manifest("{}"),
        _ => with(401, &[("www-authenticate", "Basic realm=x")], ""),
    })
    .await;
    let dir = tempfile::tempdir().unwrap();
    let (file, auth) = (dir.path().join("trow.toml"), dir.path().join("auth.json"));
    let login = |password: &str| {
        let json = format!(
            "{{\"auths\":{{\"registry.test\":{{\"username\":\"user\",\"password\":\"{password}\"}}}}}}"
        );
        std::fs::write(&auth, json).unwrap();
    };
    let parsed = Parsed::default();
    let save = |settings: Option<UpstreamSettings>| {
        let text = format!("{settings:?}");
        *parsed.lock() = settings;
        std::fs::write(&file, text).unwrap();
    };
    let settings = |seconds: u64| {
        let freshness = Duration::from_secs(seconds);
        let host = HostSettings { auth_file: Some(auth.clone()), freshness, ..fake.settings() };
        UpstreamSettings {
            hosts: [(host_named("registry.test"), host)].into(),
            ..UpstreamSettings::default()
        }
    };
    login("old");
    save(Some(settings(300)));
    let (registries, _closing) = following(&file, parsed.clone());
    let prefixes = registries.prefixes();
    let hub = || prefixes.get("hub");
    let pulls = async || registries.manifest(&name("app"), &tag("1")).await.is_ok();
    assert!(!pulls().await);
    login("new");
    until("the new password is used", pulls).await;
    // A broken file of credentials changes nothing.
    std::fs::write(&auth, "hunter2").unwrap();
    save(Some(settings(7)));
    let freshness = async || registries.rules(&name("app")).freshness;
    login("new");
    until("the new freshness counts", async || freshness().await == Duration::from_secs(7)).await;
    assert!(pulls().await);
    // Invalid settings change nothing.
    save(None);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(freshness().await, Duration::from_secs(7));
    assert_eq!(hub(), None);
    save(Some(UpstreamSettings {
        prefixes: [("hub".to_owned(), host_named("docker.io"))].into(),
        ..settings(8)
    }));
    until("the prefix counts", async || hub().is_some_and(|host| host.is_docker())).await;
    assert!(freshness().await == Duration::from_secs(8) && pulls().await);
}
