//! Finds the credentials that `docker login` has stored, in `config.json` or with a credential helper.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use url::Url;

use super::credentials::{Credentials, Source};
use super::{address, logins};
use crate::escape::escape;
use crate::output::note;

/// A helper may ask the user to unlock a keychain.
const HELPER_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum size of a helper's response, in bytes.
const RESPONSE_MAX: u64 = 1 << 20;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    auths: Option<BTreeMap<String, Entry>>,
    cred_helpers: Option<BTreeMap<String, String>>,
    creds_store: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    auth: String,
    username: String,
    password: String,
    identitytoken: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperResponse {
    #[serde(default, rename = "ServerURL")]
    server_url: String,
    username: String,
    secret: String,
}

/// An optional user name and a secret.
type Found = Option<(Option<String>, String)>;

/// Returns Docker's credentials for `server`. A broken configuration causes only a warning, because many commands
/// work without credentials.
pub(crate) fn credentials(server: &Url) -> Option<Credentials> {
    if address::is_exposed(server) {
        return None;
    }
    let named = std::env::var_os("DOCKER_CONFIG").filter(|dir| !dir.is_empty()).map(PathBuf::from);
    let file = named.or_else(|| Some(logins::directory("HOME")?.join(".docker")))?.join("config.json");
    let found = find(&file, server).unwrap_or_else(|why| {
        note(&format_args!("warning: ignoring Docker's credentials in {}: {why}", file.display()));
        None
    });
    found.map(|(user, secret)| Credentials { user, secret, source: Source::Docker(file) })
}

fn find(file: &Path, server: &Url) -> Result<Found, String> {
    let text = match std::fs::read_to_string(file) {
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied
            ) =>
        {
            return Ok(None);
        }
        text => text.map_err(|error| error.to_string())?,
    };
    let text = text.trim_start_matches('\u{feff}');
    if text.trim().is_empty() {
        return Ok(None);
    }
    // The parser's own message could quote a secret.
    let config: Config =
        serde_json::from_str(text).map_err(|error| format!("invalid JSON in line {}", error.line()))?;
    let entry = config.auths.iter().flatten().find(|(key, _)| belongs_to(key, server));
    let own_helper = config.cred_helpers.iter().flatten().find(|(key, _)| belongs_to(key, server));
    let key = own_helper.map(|(key, _)| key).or(entry.map(|(key, _)| key));
    let helper =
        own_helper.map(|(_, name)| name).or(config.creds_store.as_ref()).filter(|name| !name.is_empty());
    match (helper, entry) {
        (Some(name), _) => {
            ask_helper(name, key.map_or(address::registry_host(server), String::as_str), server)
        }
        (None, Some((_, entry))) => entry.credentials(),
        (None, None) => Ok(None),
    }
}

/// Returns whether a key of Docker's configuration names `server`. A key without a scheme fits both schemes.
fn belongs_to(key: &str, server: &Url) -> bool {
    let url = if key.contains("://") { key.to_owned() } else { format!("{}://{key}", server.scheme()) };
    Url::parse(&url).is_ok_and(|url| url.origin() == server.origin())
}

impl Entry {
    fn credentials(&self) -> Result<Found, String> {
        if !self.identitytoken.is_empty() {
            return Ok(Some((None, self.identitytoken.clone())));
        }
        if self.auth.is_empty() {
            return Ok(
                (!self.username.is_empty()).then(|| (Some(self.username.clone()), self.password.clone()))
            );
        }
        let pair =
            BASE64_STANDARD.decode(self.auth.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let (user, password) = pair
            .as_ref()
            .and_then(|pair| pair.split_once(':'))
            .ok_or("`auth` is not NAME:PASSWORD in base64")?;
        Ok(Some((Some(user.to_owned()), password.to_owned())))
    }
}

fn ask_helper(name: &str, key: &str, server: &Url) -> Result<Found, String> {
    let program = format!("docker-credential-{name}");
    let failed = |why: &str| format!("{} {why}", escape(&program));
    if name.contains('/') {
        return Err(failed("is not the name of a program"));
    }
    let (is_success, output) =
        run_helper(&program, key).map_err(|error| failed(&format!("failed: {error}")))?;
    if !is_success {
        let message = output.lines().next().unwrap_or_default();
        let is_absent = message.contains("credentials not found");
        return if is_absent { Ok(None) } else { Err(failed(&format!("failed: {}", escape(message)))) };
    }
    let HelperResponse { server_url, username, secret } =
        serde_json::from_str(&output).map_err(|_| failed("returned an invalid response"))?;
    // Some keychains match on the host alone.
    let is_usable = !secret.is_empty() && (server_url.is_empty() || belongs_to(&server_url, server));
    Ok(is_usable.then(|| ((username != "<token>").then_some(username), secret)))
}

/// Returns whether the helper succeeded, and its output.
fn run_helper(program: &str, key: &str) -> std::io::Result<(bool, String)> {
    let mut child = Command::new(program).arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    // A helper may exit without reading its input.
    let _ = child.stdin.take().map(|mut input| input.write_all(key.as_bytes()));
    let (output, (sender, receiver)) = (child.stdout.take(), mpsc::channel());
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        let _ = output.map(|output| output.take(RESPONSE_MAX).read_to_end(&mut bytes));
        sender.send(String::from_utf8_lossy(&bytes).into_owned())
    });
    let output = receiver.recv_timeout(HELPER_TIMEOUT);
    if output.is_err() {
        child.kill()?;
    }
    let status = child.wait()?;
    Ok((status.success(), output.map_err(|_| ErrorKind::TimedOut)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_belongs_only_to_its_own_scheme_host_and_port() {
        for (key, server, expected) in [
            ("registry.example", "https://registry.example", true),
            ("Registry.Example:443", "https://registry.example", true),
            ("https://registry.example/v2/", "https://registry.example:443", true),
            ("localhost:5000", "http://localhost:5000", true),
            ("registry.example", "https://registry.example:5000", false),
            ("registry.example:5000", "https://registry.example", false),
            ("registry.example", "https://registry.example.org", false),
            ("localhost:5000", "http://127.0.0.1:5000", false),
            ("https://localhost:5000", "http://localhost:5000", false),
        ] {
            assert_eq!(belongs_to(key, &server.parse().unwrap()), expected, "{key} for {server}");
        }
    }
}
