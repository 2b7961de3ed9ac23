//! Runs Docker credential helpers (`docker-credential-<name>`).
//!
//! A helper's run time and output are limited. Its output is never logged, because it may contain a secret.
//! It is started without a shell, by name and never by path.

use std::collections::HashMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use super::credentials::Credential;

/// The time limit for a helper.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit for a helper's output, in bytes.
const OUTPUT_MAX: u64 = 64 << 10;
/// How long a helper's result is cached, and how long a failure is.
const CACHE_TTL: Duration = Duration::from_secs(300);
const FAILURE_TTL: Duration = Duration::from_secs(10);
/// How long after a rejection a further one does not run the helper again. Registries also reject requests for
/// repositories that do not exist, so any client can cause rejections.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// The message that helpers print when they have no credentials for a server.
const NOT_FOUND: &str = "credentials not found";
/// The user name that marks a refresh token.
const TOKEN_USER: &str = "<token>";

/// Runs credential helpers and caches their results.
#[derive(Default)]
pub(super) struct CredentialHelpers {
    /// The directory that contains the helpers, or `None` to search `PATH`.
    dir: Option<PathBuf>,
    /// The cached results, by helper and server.
    results: Mutex<HashMap<(String, String), Arc<Slot>>>,
}

/// The cached result for one server, locked while the helper runs without one.
type Slot = tokio::sync::Mutex<Option<HelperOutput>>;

struct HelperOutput {
    login: Result<Option<Credential>, String>,
    until: Instant,
    /// When the helper last ran because of a rejection.
    renewed_at: Option<Instant>,
}

impl HelperOutput {
    fn must_renew(&self, rejected: Option<&Credential>) -> bool {
        let is_rejected = matches!(&self.login, Ok(Some(login)) if Some(login) == rejected);
        is_rejected && self.renewed_at.is_none_or(|at| at.elapsed() >= RENEW_INTERVAL)
    }
}

#[derive(Deserialize)]
struct Output {
    #[serde(rename = "Username")]
    user: String,
    #[serde(rename = "Secret")]
    secret: String,
}

impl CredentialHelpers {
    /// Creates an instance that runs the helpers in `dir`.
    #[cfg(test)]
    pub(super) fn of(dir: PathBuf) -> CredentialHelpers {
        CredentialHelpers { dir: Some(dir), ..CredentialHelpers::default() }
    }

    fn program(&self, helper: &str) -> PathBuf {
        let name = format!("docker-credential-{helper}");
        self.dir.as_ref().map_or_else(|| PathBuf::from(&name), |dir| dir.join(&name))
    }

    /// Returns the helper's credentials for a server, if it has any. If the cached ones are `rejected`, the helper
    /// runs again, at most once in [`RENEW_INTERVAL`].
    ///
    /// # Errors
    /// Returns the reason for a failure, without the helper's output.
    pub(super) async fn get(
        &self,
        helper: &str,
        server: &str,
        rejected: Option<&Credential>,
    ) -> Result<Option<Credential>, String> {
        let key = (helper.to_owned(), server.to_owned());
        let slot = self.results.lock().entry(key).or_default().clone();
        let mut answer = slot.lock().await;
        let Some(cached) = answer.as_mut().filter(|answer| answer.until > Instant::now()) else {
            let login = self.run(helper, server).await;
            let until = Instant::now() + if login.is_ok() { CACHE_TTL } else { FAILURE_TTL };
            *answer = Some(HelperOutput { login: login.clone(), until, renewed_at: None });
            return login;
        };
        let previous = cached.login.clone();
        if !cached.must_renew(rejected) {
            return previous;
        }
        // The rejection may concern only one repository. Other requests therefore keep using the cached
        // credentials, unless the helper returns new ones.
        let renewed_at = Some(Instant::now());
        cached.renewed_at = renewed_at;
        drop(answer);
        let login @ Ok(Some(_)) = self.run(helper, server).await else { return previous };
        *slot.lock().await =
            Some(HelperOutput { login: login.clone(), until: Instant::now() + CACHE_TTL, renewed_at });
        login
    }

    async fn run(&self, helper: &str, server: &str) -> Result<Option<Credential>, String> {
        let login = timeout(TIMEOUT, run_helper(self.program(helper), server))
            .await
            .unwrap_or_else(|_| Err(format!("timed out after {} s", TIMEOUT.as_secs())));
        let login = login.map_err(|why| format!("credential helper docker-credential-{helper} {why}"));
        login.inspect_err(|why| {
            tracing::warn!(helper, server, cause = why, "failed to get upstream credentials")
        })
    }
}

async fn run_helper(program: PathBuf, server: &str) -> Result<Option<Credential>, String> {
    let mut child = Command::new(program)
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .map_err(|_| "failed to start".to_owned())?;
    if let Some(mut stdin) = child.stdin.take() {
        // A helper may succeed without reading its input.
        let _ = stdin.write_all(format!("{server}\n").as_bytes()).await;
    }
    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        let read = stdout.take(OUTPUT_MAX + 1).read_to_end(&mut output).await;
        read.map_err(|_| "produced unreadable output".to_owned())?;
    }
    if output.len() as u64 > OUTPUT_MAX {
        return Err(format!("printed more than {} KiB", OUTPUT_MAX >> 10));
    }
    let status = child.wait().await.map_err(|_| "has an unknown exit status".to_owned())?;
    if !status.success() {
        return match String::from_utf8_lossy(&output).contains(NOT_FOUND) {
            true => Ok(None),
            false => Err(format!("failed ({status})")),
        };
    }
    let Output { user, secret } =
        serde_json::from_slice(&output).map_err(|_| "printed no credentials".to_owned())?;
    Ok(Some(match user.as_str() {
        TOKEN_USER => Credential::Identity(secret),
        _ => Credential::Password { user, password: secret },
    }))
}
