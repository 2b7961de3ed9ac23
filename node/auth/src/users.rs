//! Loads the htpasswd file and reloads it when it changes.
//!
//! The valid lines of a changed file always apply, so that a malformed line cannot delay a revocation. If the
//! file is unreadable, the previous users are kept. Errors never quote a line or a hash from the file.

use std::path::{Path, PathBuf};

use tokio_util::sync::CancellationToken;
use trow_api_oci::auth::{Htpasswd, Users};
use trow_api_policy::access::ROBOT_PREFIX;
use trow_cluster::problems::Problems;
use trow_tls::watch::{self, Content};

const HTPASSWD_INVALID: &str = "htpasswd_invalid";
/// The maximum number of errors reported. In a file of the wrong format, every line is invalid.
const PROBLEMS_MAX: usize = 20;

/// Reads an htpasswd file.
///
/// # Errors
/// Returns the errors found, each with the file name and line number.
pub fn read(path: &Path) -> Result<Htpasswd, Vec<String>> {
    parse(path, &watch::read(path))
}

/// Returns a warning if a user's name looks like that of a robot account.
pub fn name_warning(file: &Htpasswd) -> Option<String> {
    let name = file.names().find(|name| name.starts_with(ROBOT_PREFIX))?;
    Some(format!(
        "the user {name:?} looks like a robot account in the audit log, but no rule for a robot account applies to it: \
         rename it, or use `trow robot create`"
    ))
}

fn parse(path: &Path, content: &Content) -> Result<Htpasswd, Vec<String>> {
    let path = path.display();
    let bytes = content.as_ref().map_err(|why| vec![format!("{path} {why}")])?;
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let line = bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count() + 1;
        vec![format!("{path} line {line}: not valid UTF-8")]
    })?;
    Htpasswd::parse(text).map_err(|bad| {
        let more = bad.len().saturating_sub(PROBLEMS_MAX);
        let problems = bad.iter().take(PROBLEMS_MAX).map(|bad| format!("{path} {bad}"));
        problems.chain((more > 0).then(|| format!("{path}: {more} more invalid lines"))).collect()
    })
}

/// Reads an htpasswd file, and reloads it on change until `closing`.
///
/// # Errors
/// Fails like [`read`].
pub fn load_and_watch(
    path: PathBuf,
    problems: Problems,
    closing: CancellationToken,
) -> Result<Users, Vec<String>> {
    let content = watch::read(&path);
    let file = parse(&path, &content)?;
    if file.is_empty() {
        tracing::info!(file = %path.display(), "auth.htpasswd has no users");
    }
    let users = Users::new(file);
    let current = users.clone();
    tokio::spawn(watch::on_change([path.clone()], [content], closing, move |[content]| {
        reload(&path, content, &current, &problems);
    }));
    Ok(users)
}

fn reload(path: &Path, content: &Content, users: &Users, problems: &Problems) {
    if let Ok(bytes) = content {
        let (file, _) = Htpasswd::parse_valid_lines(&String::from_utf8_lossy(bytes));
        tracing::info!(file = %path.display(), users = file.len(), "reloaded auth.htpasswd");
        if file.is_empty() {
            tracing::warn!(file = %path.display(), "auth.htpasswd no longer has any users");
        }
        if let Some(cause) = name_warning(&file) {
            tracing::warn!(setting = "auth.htpasswd", cause, "setting is probably a mistake");
        }
        users.replace(file);
    }
    let errors = parse(path, content).err().unwrap_or_default();
    for problem in &errors {
        tracing::error!(problem, "auth.htpasswd is invalid");
    }
    let effect = if content.is_ok() { "ignores invalid lines in" } else { "keeps the previous users of" };
    match errors.first() {
        Some(first) => problems.set(
            HTPASSWD_INVALID,
            format!("{effect} auth.htpasswd ({first})"),
            "fix the file before any node restarts, because an invalid file prevents startup".to_owned(),
        ),
        None => problems.clear(HTPASSWD_INVALID),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_malformed_line_is_reported_and_holds_up_no_revocation() {
        let dir = tempfile::tempdir().unwrap();
        let (path, problems) = (dir.path().join("users"), Problems::default());
        let users = Users::new(Htpasswd::default());
        let logins = async |text: &str| {
            let hash = "$2y$05$QCwViqGzgBLto1iwk6PA0.oO2aMraA4Cd4kKgGuyDXl5.tiApTw9u";
            std::fs::write(&path, text.replace("HASH", hash)).unwrap();
            reload(&path, &watch::read(&path), &users, &problems);
            let works = async |name| users.verify(name, b"wonderland", None).await.unwrap();
            (works("alice").await, works("bob").await, problems.all().len())
        };
        for malformed in ["eve:$apr1$x", "bob:$apr1$x", "bob:HASH\nbob:$apr1$x"] {
            assert_eq!(logins("alice:HASH\nbob:HASH").await, (true, true, 0));
            assert_eq!(logins(&format!("alice:HASH\n{malformed}")).await, (true, false, 1), "{malformed}");
        }
    }

    #[test]
    fn problems_name_file_and_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users");
        let problems = |content: &[u8]| {
            std::fs::write(&path, content).unwrap();
            read(&path).unwrap_err().join("\n").replace(&path.display().to_string(), "FILE")
        };
        assert!(problems(b"# x\nbob:plain\n").starts_with("FILE line 2: the password is not hashed"));
        assert_eq!(problems(b"# x\n\n\xff:x\n"), "FILE line 3: not valid UTF-8");
        let many = problems("x\n".repeat(100).as_bytes());
        assert_eq!(many.lines().count(), PROBLEMS_MAX + 1);
        assert!(many.ends_with("FILE: 80 more invalid lines"), "{many}");
        let missing = read(&dir.path().join("missing")).unwrap_err();
        assert!(missing[0].contains("cannot be read"), "{missing:?}");
    }
}
