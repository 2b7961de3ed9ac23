//! The login through a browser: the console shows a code, which is pasted into the terminal.

use std::io::{BufRead as _, IsTerminal as _, Read as _};
use std::process::{Command, Stdio};

use trow_api_oci::auth::{CODE_PREFIX, pkce_challenge, random_text};
use url::Url;

use super::prompt::{self, INPUT_MAX};
use crate::client::address;
use crate::failure::Failure;
use crate::output::note;

/// What the user entered.
pub(super) enum Proof {
    /// A login code, and its PKCE verifier.
    Code(String, String),
    /// A name and a password.
    Password(String, String),
}

/// Sends the user to the `console`, and reads the code. A script may send a name and a password instead.
pub(super) fn read(server: &Url, console: &str) -> Result<Proof, Failure> {
    let verifier = random_text();
    let url = Url::parse(&format!("{console}cli?challenge={}", pkce_challenge(&verifier)));
    // The address comes from the server, and is passed to another program.
    let url = url.ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url =
        url.ok_or_else(|| Failure::Failed("the server returned an invalid console address".to_owned()))?;
    if url.host() != server.host() {
        let (server, other) = (address::display(server), url.origin().ascii_serialization());
        note(&format_args!(
            "warning: {server} gets access to your account at {other}: continue only if both are the same registry"
        ));
    }
    note(&format_args!("open this address to log in, or use --user for a password:\n\n  {url}\n"));
    let (mut input, is_terminal) =
        (std::io::stdin().lock().take(INPUT_MAX as u64 + 1), std::io::stdin().is_terminal());
    if is_terminal {
        open(&url);
        // The prompt is only a convenience.
        let _ = console::Term::stderr().write_str("Paste the code from the browser: ");
    }
    let unreadable = |error: std::io::Error| Failure::Failed(format!("failed to read the code: {error}"));
    let mut bytes = Vec::new();
    while bytes.trim_ascii().is_empty() && input.read_until(b'\n', &mut bytes).map_err(unreadable)? > 0 {}
    match String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').trim() {
        code if code.starts_with(CODE_PREFIX) => return Ok(Proof::Code(code.to_owned(), verifier)),
        other if is_terminal || other.is_empty() => {
            return Err(Failure::Usage(format!(
                "expected the code from the browser, which starts with {CODE_PREFIX}"
            )));
        }
        _ => input.read_to_end(&mut bytes).map_err(unreadable)?,
    };
    let (user, password) = prompt::parse_input(None, &bytes)?;
    Ok(Proof::Password(user, password))
}

/// Opens a browser if this machine has a desktop. Otherwise, a text browser could take over the terminal.
fn open(url: &Url) {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let program = match variable("BROWSER") {
        Some(program) => program,
        None if cfg!(target_os = "macos") => "open".into(),
        None if variable("DISPLAY").or(variable("WAYLAND_DISPLAY")).is_some() => "xdg-open".into(),
        None => return,
    };
    // The address has been printed, so a failure needs no message. The browser may outlive this command.
    let _ = Command::new(program)
        .arg(url.as_str())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
}
