//! The file of users, read again when it changes.
//!
//! If the new file cannot be used, the old users stay. Errors never repeat a line or a hash from the file.

use std::path::{Path, PathBuf};

use tokio_util::sync::CancellationToken;
use trow_api::auth::{Htpasswd, Users};
use trow_raft::boxed;

use crate::watch::{self, Content};

/// The most problems that are reported. In a file of another kind every line is one.
const PROBLEMS_MAX: usize = 20;

/// Reads the users of a file.
///
/// # Errors
/// Everything that is wrong, each with the name of the file and the line.
pub fn read(path: &Path) -> Result<Htpasswd, Vec<String>> {
    parse(path, &watch::read(path))
}

fn parse(path: &Path, content: &Content) -> Result<Htpasswd, Vec<String>> {
    let path = path.display();
    let bytes = content.as_ref().map_err(|why| vec![format!("{path} {why}")])?;
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let line = bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count() + 1;
        vec![format!("{path} line {line}: it is not UTF-8 text")]
    })?;
    Htpasswd::parse(text).map_err(|bad| {
        let more = bad.len().saturating_sub(PROBLEMS_MAX);
        let problems = bad.iter().take(PROBLEMS_MAX).map(|bad| format!("{path} {bad}"));
        problems.chain((more > 0).then(|| format!("{path}: {more} more bad lines"))).collect()
    })
}

/// Reads the users of the file, and reads them again when it changes, until `closing`.
///
/// # Errors
/// As [`read`].
pub fn serve(path: PathBuf, closing: CancellationToken) -> Result<Users, Vec<String>> {
    let content = watch::read(&path);
    let file = parse(&path, &content)?;
    if file.is_empty() {
        tracing::info!(file = %path.display(), "auth.htpasswd has no users: only the administrator can log in");
    }
    let users = Users::new(file);
    let current = users.clone();
    boxed::spawn(watch::on_change([path.clone()], [content], closing, move |[content]| {
        match parse(&path, content) {
            Ok(file) => {
                tracing::info!(file = %path.display(), users = file.len(), "the users were read again");
                if file.is_empty() {
                    tracing::warn!(file = %path.display(), "auth.htpasswd has no users any more: only the administrator can log in; add some with htpasswd -B");
                }
                current.replace(file);
            }
            Err(problems) => {
                for problem in problems {
                    tracing::error!(
                        problem,
                        "auth.htpasswd changed and cannot be used: the users stay as they were; correct the file, it is read again"
                    );
                }
            }
        }
    }));
    Ok(users)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_name_file_and_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users");
        let problems = |content: &[u8]| {
            std::fs::write(&path, content).unwrap();
            read(&path).unwrap_err().join("\n").replace(&path.display().to_string(), "FILE")
        };
        assert!(problems(b"# x\nbob:plain\n").starts_with("FILE line 2: the password is not hashed"));
        assert_eq!(problems(b"# x\n\n\xff:x\n"), "FILE line 3: it is not UTF-8 text");
        let many = problems("x\n".repeat(100).as_bytes());
        assert_eq!(many.lines().count(), PROBLEMS_MAX + 1);
        assert!(many.ends_with("FILE: 80 more bad lines"), "{many}");
        let missing = read(&dir.path().join("missing")).unwrap_err();
        assert!(missing[0].contains("cannot be read"), "{missing:?}");
    }
}
