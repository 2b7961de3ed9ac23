//! Writes the generated files to the runtime's directory.
//!
//! Without `--force`, no unmanaged file is changed. If one exists, nothing is written, or with
//! `--keep-unmanaged` nothing in its directory. Every file is replaced atomically.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use super::config_file::{ConfigFile, Existing, MARK, managed_by};
use super::docker;

/// How to handle files that this command did not create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unmanaged {
    /// Write nothing at all.
    Fail,
    /// Leave them alone, and write the others.
    Keep,
    Overwrite,
}

/// The result of [`all`].
#[derive(Debug, Default)]
pub(super) struct Written {
    pub(super) files: Vec<WrittenFile>,
    /// The unmanaged files that were skipped.
    pub(super) unmanaged: Vec<PathBuf>,
}

/// A managed file after the write.
#[derive(Debug)]
pub(super) struct WrittenFile {
    pub(super) path: PathBuf,
    pub(super) content: String,
    /// Whether it had to be written.
    pub(super) changed: bool,
}

/// Writes `files` under `dir`, except those that are already up to date.
///
/// # Errors
/// Fails on an I/O error, or if there are unmanaged files and `foreign` is [`Unmanaged::Fail`].
pub(super) fn all(dir: &Path, files: Vec<ConfigFile>, foreign: Unmanaged) -> Result<Written, String> {
    let (mut planned, mut others) = (Vec::new(), Vec::new());
    for file in files {
        let path = dir.join(&file.path);
        let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
        let there = match fs::read_to_string(&path) {
            Ok(text) => Some(text),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            // A file that is not text is unmanaged.
            Err(error) if error.kind() == ErrorKind::InvalidData && foreign == Unmanaged::Overwrite => None,
            Err(error) if error.kind() == ErrorKind::InvalidData && foreign == Unmanaged::Keep => {
                others.push(path);
                continue;
            }
            Err(error) => return Err(failed(&error)),
        };
        let content = match (&there, file.existing) {
            (Some(text), Existing::Merge) => {
                docker::merged(text, &file.content).map_err(|why| failed(&why))?
            }
            _ => file.content.clone(),
        };
        let changed = there.as_ref() != Some(&content) || is_exposed(&path, &file);
        if let Some(text) = there.filter(|text| *text != content)
            && foreign != Unmanaged::Overwrite
            && !may_replace(&text, &file)
        {
            others.push(path);
            continue;
        }
        planned.push((WrittenFile { path, content, changed }, file.secret));
    }
    if foreign == Unmanaged::Fail && !others.is_empty() {
        let others: Vec<String> = others.iter().map(|path| path.display().to_string()).collect();
        return Err(format!(
            "nothing was written, because this command did not create these files: {}; compare them with the output \
             without --write, then use --force to overwrite them or --keep-unmanaged to skip them",
            others.join(", ")
        ));
    }
    // A CA next to an unmanaged file would be unused.
    planned.retain(|(file, _)| others.iter().all(|other| other.parent() != file.path.parent()));
    for (file, secret) in planned.iter().filter(|(file, _)| file.changed) {
        put(file, *secret).map_err(|error| format!("{}: {error}", file.path.display()))?;
    }
    Ok(Written { files: planned.into_iter().map(|(file, _)| file).collect(), unmanaged: others })
}

fn may_replace(there: &str, file: &ConfigFile) -> bool {
    match file.existing {
        Existing::ReplaceOwn => {
            let other = managed_by(there).filter(|name| managed_by(&file.content) != Some(name));
            there.starts_with(MARK) && other.is_none()
        }
        Existing::Replace => true,
        Existing::Merge => false,
    }
}

/// Returns whether other users can read a file that contains a secret.
fn is_exposed(path: &Path, file: &ConfigFile) -> bool {
    file.secret && fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o077 != 0)
}

fn put(file: &WrittenFile, secret: bool) -> io::Result<()> {
    let dir = file.path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(dir)?;
    let mut staged = NamedTempFile::new_in(dir)?;
    staged.write_all(file.content.as_bytes())?;
    staged.as_file().set_permissions(Permissions::from_mode(if secret { 0o600 } else { 0o644 }))?;
    staged.as_file().sync_all()?;
    staged.persist(&file.path).map_err(|error| error.error).map(drop)
}
