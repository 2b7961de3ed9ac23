//! Reads the files of a declaration, and the files that it refers to.

use std::collections::BTreeMap;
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
        Ok(Files { dir: dir.to_owned(), texts })
    }

    /// Returns the secret of each robot account. Any other content of its file is never sent to the server.
    pub(super) fn secrets(&self, declaration: &Declaration) -> Result<BTreeMap<String, String>, Failure> {
        let files = declaration.robots.iter().flatten().filter_map(|(name, robot)| match &robot.secret {
            SecretLocation::File(path) => Some((name, path)),
            SecretLocation::Kubernetes { .. } => None,
        });
        self.read_all("robot", files, |text| read_secret(text).map(str::to_owned).map_err(str::to_owned))
    }

    /// Returns the content of each trust root that is in a file.
    pub(super) fn trust_roots(&self, declaration: &Declaration) -> Result<BTreeMap<String, String>, Failure> {
        let files = declaration.trust_roots.iter().flatten().filter_map(|(name, content)| match content {
            RootContent::File(path) => Some((name, path)),
            RootContent::Json(_) => None,
        });
        self.read_all("trust-root", files, |text| {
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

/// Returns the files of a directory that belong to the declaration.
fn list(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let unusable = |why: &dyn std::fmt::Display| Failure::Usage(format!("{}: {why}", dir.display()));
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(|why| unusable(&why))? {
        let path = entry.map_err(|why| unusable(&why))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
        let is_declaration =
            name.ends_with(".yaml") || name.ends_with(".yml") || PolicyName::of_file(&name).is_some();
        // A broken link is not skipped, because pruning would then delete what its file declares.
        if is_declaration && !name.starts_with('.') && !path.is_dir() {
            paths.push(path);
        }
    }
    if paths.is_empty() { Err(unusable(&"the directory has no YAML files")) } else { Ok(paths) }
}
