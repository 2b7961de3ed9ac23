//! Reads the files of a declaration, and the files that it refers to.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use trow_api_policy::access::robot::read_secret;
use trow_api_policy::declaration::{
    Declaration, FILES_MAX, PolicyName, RootContent, SecretLocation, TOTAL_MAX, normalized,
};
use trow_api_policy::signature::sigstore::TrustRoot;

use crate::failure::Failure;
use crate::policy_commands::file;

/// The files of a declaration.
pub(super) struct Files {
    /// The directory that references are relative to.
    dir: PathBuf,
    /// Whether the whole directory was named, and not one file in it.
    is_dir: bool,
    /// The text of each file, by name.
    pub(super) texts: BTreeMap<String, String>,
}

impl Files {
    /// Reads a file, the declarations in a directory, or standard input.
    pub(super) fn read(path: &Path) -> Result<Files, Failure> {
        let is_dir = path != Path::new("-") && path.is_dir();
        let (paths, dir) = match is_dir {
            true => (list(path)?, path),
            false => (vec![path.to_owned()], path.parent().unwrap_or(path)),
        };
        let (mut texts, mut size) = (BTreeMap::new(), 0);
        // The parser rejects what exceeds a limit, so the rest need not be read.
        for path in paths.iter().take(FILES_MAX + 1) {
            let text = file::read(path)?;
            size += text.len();
            texts.insert(file::name(path.file_name().map_or(path, Path::new)), text);
            if size > TOTAL_MAX {
                break;
            }
        }
        Ok(Files { dir: dir.to_owned(), is_dir, texts })
    }

    /// Rejects a file in the directory that looks like a declaration or a policy, but would not be applied.
    pub(super) fn check_unread(&self, declaration: &Declaration) -> Result<(), Failure> {
        let referred = secret_files(declaration).chain(root_files(declaration)).map(|(_, path)| path);
        let read =
            self.texts.keys().chain(referred).filter_map(|path| self.dir.join(path).canonicalize().ok());
        let read: BTreeSet<PathBuf> = read.collect();
        let mut dirs = Vec::from_iter(self.is_dir.then(|| self.dir.clone()));
        while let Some(dir) = dirs.pop() {
            for (path, name) in entries(&dir)? {
                if path.is_dir() && !path.is_symlink() {
                    dirs.push(path);
                } else if looks_declared(&name)
                    && !path.canonicalize().is_ok_and(|path| read.contains(&path))
                    && !is_other_format(&path)
                {
                    return Err(Failure::Usage(format!(
                        "{} would not be applied, because only *.yaml and *.yml files, and access.json, image.json, \
                         retention.json and replication.json, are read, and no subdirectory: rename or move it",
                        path.display()
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns the secret of each robot account. Any other content of its file is never sent to the server.
    pub(super) fn secrets(&self, declaration: &Declaration) -> Result<BTreeMap<String, String>, Failure> {
        self.read_all("robot", secret_files(declaration), |text| {
            read_secret(text).map(str::to_owned).map_err(str::to_owned)
        })
    }

    /// Returns the content of each trust root that is in a file.
    pub(super) fn trust_roots(&self, declaration: &Declaration) -> Result<BTreeMap<String, String>, Failure> {
        self.read_all("trust-root", root_files(declaration), |text| {
            TrustRoot::parse(&normalized(text)).map(|_| text.to_owned())
        })
    }

    fn read_all<'a>(
        &self,
        kind: &str,
        files: impl Iterator<Item = (&'a String, &'a String)>,
        parse: fn(&str) -> Result<String, String>,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let read = |(name, path): (&String, &String)| {
            // The leading dot keeps `-` from meaning standard input.
            let path = if self.dir == Path::new("") { Path::new(".") } else { &self.dir }.join(path);
            let text = file::read(&path).map_err(|why| why.to_string());
            let parsed =
                text.and_then(|text| parse(&text).map_err(|why| format!("{}: {why}", path.display())));
            parsed
                .map(|content| (name.clone(), content))
                .map_err(|why| Failure::Usage(format!("{kind}/{name}: {why}")))
        };
        files.map(read).collect()
    }
}

/// Returns each robot account whose secret is in a file, with its path.
fn secret_files(declaration: &Declaration) -> impl Iterator<Item = (&String, &String)> {
    declaration.robots.iter().flatten().filter_map(|(name, robot)| match &robot.secret {
        SecretLocation::File(path) => Some((name, path)),
        SecretLocation::Kubernetes { .. } => None,
    })
}

/// Returns each trust root that is in a file, with its path.
fn root_files(declaration: &Declaration) -> impl Iterator<Item = (&String, &String)> {
    declaration.trust_roots.iter().flatten().filter_map(|(name, content)| match content {
        RootContent::File(path) => Some((name, path)),
        RootContent::Json(_) => None,
    })
}

/// Returns whether a file's name suggests a declaration or a policy, as in `access.yaml.txt` and `access.txt`.
fn looks_declared(name: &str) -> bool {
    let mut parts = name.split('.');
    let is_policy = parts.next().and_then(|stem| PolicyName::of_file(&format!("{stem}.yaml"))).is_some();
    let extensions: Vec<&str> = parts.collect();
    let is_data = |extension: &&str| ["yaml", "yml", "json"].contains(extension);
    extensions.iter().any(is_data) || (is_policy && matches!(extensions[..], [] | ["txt" | "toml"]))
}

/// Returns whether a file is other JSON, such as a schema or a trust root. Declarations and policies have `version: 1`.
fn is_other_format(path: &Path) -> bool {
    let json = file::read(path).ok().and_then(|text| serde_json::from_str::<serde_json::Value>(&text).ok());
    json.is_some_and(|json| json["version"] != 1)
}

/// Returns the files of a directory that belong to the declaration.
fn list(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let is_declaration =
        |name: &str| name.ends_with(".yaml") || name.ends_with(".yml") || PolicyName::of_file(name).is_some();
    // A broken link is not skipped, because pruning would then delete what its file declares.
    let files = entries(dir)?.into_iter().filter(|(path, name)| is_declaration(name) && !path.is_dir());
    let paths: Vec<PathBuf> = files.map(|(path, _)| path).collect();
    match paths.is_empty() {
        true => Err(Failure::Usage(format!("{}: the directory has no YAML files", dir.display()))),
        false => Ok(paths),
    }
}

/// Returns the entries of a directory that are not hidden, each with its name in lower case.
fn entries(dir: &Path) -> Result<Vec<(PathBuf, String)>, Failure> {
    let unusable = |why| Failure::Usage(format!("{}: {why}", dir.display()));
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(unusable)? {
        let entry = entry.map_err(unusable)?;
        let name = entry.file_name().to_string_lossy().to_ascii_lowercase();
        entries.extend((!name.starts_with('.')).then(|| (entry.path(), name)));
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(name: &str, text: &str) -> bool {
        let dir = tempfile::tempdir().unwrap();
        let declaration =
            "version: 1\nsource: git\nrobots: [{name: ci, expires: never, secretFile: secrets/ci.json}]\n";
        for (name, text) in [("trow.yaml", declaration), (name, text)] {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let files = Files::read(dir.path()).unwrap();
        files.check_unread(&Declaration::parse(&files.texts, None).unwrap()).is_ok()
    }

    #[test]
    fn a_file_that_looks_like_a_declaration_is_not_ignored() {
        for name in ["policies/image.yaml", "policy.json", "access.yaml.txt", "ACCESS.TXT", "a/b/robots.yml"]
        {
            assert!(!accepts(name, r#"{"version": 1}"#), "{name}");
        }
    }

    #[test]
    fn other_files_may_be_in_the_directory() {
        for name in ["README.md", "Makefile", ".github/ci.yaml", "secrets/ci.json"] {
            assert!(accepts(name, r#"{"version": 1}"#), "{name}");
        }
        assert!(accepts("schemas/access.json", r#"{"$schema": "http://json-schema.org/draft-07/schema#"}"#));
    }
}
