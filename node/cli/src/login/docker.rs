//! Passes a login to Docker, and removes it again.

use std::io::{ErrorKind, Write as _};
use std::process::{Command, Stdio};

use url::Url;

use crate::client::{address, docker};
use crate::escape::escape;
use crate::output::note;

/// The username for a login token. The token identifies the user, whose name has a colon and so cannot be sent.
const USERNAME: &str = "trow-login";

/// Runs `docker login`, if Docker is installed. A failure is only a warning.
pub(super) fn log_in(server: &Url, token: &str) {
    let host = address::registry_host(server);
    if run(&["login", "--username", USERNAME, "--password-stdin", "--", host], token) {
        note(&format_args!("logged Docker in to {host}"));
    }
}

/// Runs `docker logout`, if Docker still has this token.
pub(super) fn log_out(server: &Url, token: &str) {
    if docker::credentials(server).is_some_and(|stored| stored.secret == token) {
        run(&["logout", "--", address::registry_host(server)], "");
    }
}

/// Returns whether Docker is installed and succeeded.
fn run(arguments: &[&str], input: &str) -> bool {
    let spawned = Command::new("docker")
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn();
    let finished = spawned.and_then(|mut child| {
        // Docker may exit without reading its input.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
        child.wait_with_output()
    });
    let why = match finished {
        Ok(output) if output.status.success() => return true,
        Ok(output) => {
            String::from_utf8_lossy(&output.stderr).trim().lines().last().unwrap_or_default().to_owned()
        }
        Err(error) if error.kind() == ErrorKind::NotFound => return false,
        Err(error) => error.to_string(),
    };
    note(&format_args!("warning: `docker {}` failed: {}", arguments[0], escape(&why)));
    false
}
