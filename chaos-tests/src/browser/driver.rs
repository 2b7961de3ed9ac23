//! chromedriver, and the part of the WebDriver protocol that the tests use: <https://www.w3.org/TR/webdriver2/>.
//!
//! This uses no WebDriver library. `fantoccini` depends on an MPL-licensed crate, which `deny.toml` rejects, and the
//! browser's log and DevTools commands would still need raw requests.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use reqwest::RequestBuilder;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// The timeout of a command.
const LIMIT: Duration = Duration::from_secs(90);

const FLAGS: [&str; 12] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--hide-scrollbars",
    "--no-proxy-server",
    "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    // The browser exits when the pipe closes, even if the driver is killed.
    "--remote-debugging-pipe",
];

/// A driver with one session.
pub(super) struct Driver {
    http: reqwest::Client,
    session: String,
    browser: Option<Pid>,
    _process: Child,
    _profile: TempDir,
}

impl Driver {
    pub(super) async fn start() -> Result<Driver> {
        let profile = tempfile::Builder::new().prefix("trow-browser-").tempdir()?;
        let mut command = Command::new("chromedriver");
        command.arg("--port=0").env("TMPDIR", profile.path()).env("TZ", "UTC").kill_on_drop(true);
        let mut process = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .process_group(crate::cleanup::group())
            .spawn()?;
        let port = tokio::time::timeout(LIMIT, port_of(&mut process))
            .await
            .context("chromedriver does not start")??;
        let mut flags = FLAGS.map(str::to_owned).to_vec();
        flags.push(format!("--user-data-dir={}", profile.path().join("profile").display()));
        // Chromium does not start as root with its sandbox.
        flags.extend(geteuid().is_root().then(|| "--no-sandbox".to_owned()));
        let wanted = json!({
            "goog:chromeOptions": { "args": flags, "binary": crate::require::find("chromium") },
            "goog:loggingPrefs": { "browser": "SEVERE" },
        });
        crate::crypto::install();
        let http = reqwest::Client::builder().no_proxy().timeout(LIMIT).build()?;
        let url = format!("http://127.0.0.1:{port}/session");
        let made = send(http.post(&url).json(&json!({ "capabilities": { "alwaysMatch": wanted } }))).await?;
        let session = format!("{url}/{}", made["sessionId"].as_str().context("a session has an id")?);
        let browser =
            made["capabilities"]["goog:processID"].as_i64().and_then(|pid| Pid::from_raw(pid as i32));
        Ok(Driver { http, session, browser, _process: process, _profile: profile })
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value> {
        send(self.http.get(format!("{}/{path}", self.session))).await
    }

    pub(super) async fn post(&self, path: &str, body: Value) -> Result<Value> {
        send(self.http.post(format!("{}/{path}", self.session)).json(&body)).await
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // Kill it first, or it would write to the profile while that is being removed.
        if let Some(browser) = self.browser {
            let _ = kill_process(browser, Signal::KILL);
        }
    }
}

/// Returns the path of a WebDriver command for an element that a script returned.
pub(super) fn at(element: &Value, command: &str) -> Result<String> {
    let id = element["element-6066-11e4-a52e-4f735466cecf"].as_str().context("this is no element")?;
    Ok(format!("element/{id}/{command}"))
}

async fn port_of(driver: &mut Child) -> Result<u16> {
    let mut lines = BufReader::new(driver.stdout.take().context("chromedriver's output")?).lines();
    while let Some(line) = lines.next_line().await? {
        if let Some((_, port)) = line.split_once("started successfully on port ") {
            tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
            return Ok(port.trim_end_matches('.').parse()?);
        }
    }
    bail!("chromedriver has ended")
}

async fn send(request: RequestBuilder) -> Result<Value> {
    let reply = request.send().await.context("ask chromedriver")?;
    let is_done = reply.status().is_success();
    let value = reply.json::<Value>().await?["value"].take();
    if !is_done {
        bail!("the browser says: {}", value["message"].as_str().unwrap_or_default());
    }
    Ok(value)
}
