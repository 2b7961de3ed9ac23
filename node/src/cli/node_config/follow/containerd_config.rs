//! Checks that containerd is configured to read the generated files.

use std::path::{Path, PathBuf};

use toml::{Table, Value};

/// The plugins that pull images, in containerd 2 and 1.
const PLUGINS: [&str; 2] = ["io.containerd.cri.v1.images", "io.containerd.grpc.v1.cri"];
/// The usual directory of `config.toml` on the host.
const DIRECTORY: &str = "/etc/containerd";
/// The maximum number of files that are read, including imported ones.
const FILES_MAX: usize = 64;
const MANUAL: &str = "docs/guides/registry-mirror.md";

/// containerd's `config.toml`, whose directory may be mounted at another path than on the host.
pub(in crate::cli::node_config) struct ContainerdConfig {
    file: PathBuf,
    /// The directory of the generated files, as this process sees it.
    dir: PathBuf,
    /// That directory on the host, if it is known.
    host_dir: Option<PathBuf>,
}

impl ContainerdConfig {
    pub(in crate::cli::node_config) fn new(file: PathBuf, dir: &Path, host_dir: Option<PathBuf>) -> Self {
        ContainerdConfig { file, dir: dir.to_owned(), host_dir }
    }

    pub(in crate::cli::node_config) fn exists(&self) -> bool {
        self.file.is_file()
    }

    /// Returns the problem with the configuration, or `None` if there is none or the file is unreadable.
    pub(super) fn problem(&self) -> Option<String> {
        let files = match self.read_all()? {
            Ok(files) => files,
            Err(why) => return Some(why),
        };
        let registries: Vec<&Value> = files
            .iter()
            .flat_map(|config| PLUGINS.map(|plugin| config.get("plugins")?.get(plugin)?.get("registry")))
            .flatten()
            .collect();
        // An imported file overrides the one that imports it.
        let mut paths = registries.iter().rev().filter_map(|registry| registry.get("config_path")?.as_str());
        let file = self.file.display();
        let to_do =
            format!("set config_path to the directory of these files and restart containerd, see {MANUAL}");
        match (paths.find(|path| !path.is_empty()), registries.iter().copied().find_map(conflicting_table)) {
            (Some(_), Some(table)) => Some(format!(
                "{file} sets both config_path and {table}, so containerd may not load its CRI plugin: remove {table}"
            )),
            (None, Some(table)) => Some(format!(
                "{file} does not set config_path, so containerd ignores these files. Setting it beside {table} would \
                 disable the CRI plugin: first move {table} to hosts.toml files, then {to_do}"
            )),
            (None, None) => {
                Some(format!("{file} does not set config_path, so containerd may ignore mirrors: {to_do}"))
            }
            (Some(path), None) if path.contains(':') => Some(format!(
                "{file} lists several directories in config_path ({path}), so some containerd versions ignore mirrors: \
                 {to_do}"
            )),
            (Some(path), None) if self.is_other_directory(Path::new(path)) => Some(format!(
                "{file} sets config_path to another directory ({path}), so containerd ignores these files: write them \
                 there, or {to_do}"
            )),
            (Some(_), None) => None,
        }
    }

    /// Parses the file and its imports, in the order in which containerd reads them.
    fn read_all(&self) -> Option<Result<Vec<Table>, String>> {
        let (mut paths, mut files) = (vec![self.file.clone()], Vec::new());
        for next in 0..FILES_MAX {
            let Some(path) = paths.get(next).cloned() else { break };
            let Ok(text) = std::fs::read_to_string(&path) else { continue };
            let config: Table = match text.parse() {
                Ok(config) => config,
                Err(error) => {
                    return Some(Err(format!(
                        "{} is not valid TOML, so containerd cannot start: {error}",
                        path.display()
                    )));
                }
            };
            let imports = config.get("imports").and_then(Value::as_array).into_iter().flatten();
            for pattern in imports.filter_map(Value::as_str) {
                let found = glob::glob(&self.locate(&path, Path::new(pattern)).to_string_lossy());
                let found = found.into_iter().flatten().flatten().take(FILES_MAX);
                let new: Vec<PathBuf> = found.filter(|found| !paths.contains(found)).collect();
                paths.extend(new);
            }
            files.push(config);
        }
        (!files.is_empty()).then_some(Ok(files))
    }

    /// Returns where this process finds the files that `importer` imports with `pattern`.
    fn locate(&self, importer: &Path, pattern: &Path) -> PathBuf {
        let on_host = self.host_dir.as_deref().and_then(Path::parent).unwrap_or(Path::new(DIRECTORY));
        match pattern.strip_prefix(on_host) {
            Ok(rest) => self.file.with_file_name(rest),
            Err(_) => importer.with_file_name(pattern),
        }
    }

    /// Returns whether `config_path` is known not to be the directory of the generated files.
    fn is_other_directory(&self, config_path: &Path) -> bool {
        match &self.host_dir {
            Some(dir) => dir != config_path,
            // The host's files are visible here, possibly below a prefix such as /host.
            None if self.dir.parent() == self.file.parent() => {
                !self.dir.ends_with(config_path.strip_prefix("/").unwrap_or(config_path))
            }
            None => false,
        }
    }
}

/// Returns the name of a table in `registry` that containerd does not allow beside `config_path`.
fn conflicting_table(registry: &Value) -> Option<&'static str> {
    let entries = |key| registry.get(key).and_then(Value::as_table).into_iter().flat_map(Table::values);
    if entries("mirrors").next().is_some() {
        return Some("registry.mirrors");
    }
    entries("configs").any(|config| config.get("tls").is_some()).then_some("registry.configs.HOST.tls")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CERTS: &str = "/etc/containerd/certs.d";

    fn registry(plugin: &str, lines: &str) -> String {
        format!("[plugins.\"{plugin}\".registry]\n{lines}\n")
    }

    fn config_path(path: &str) -> String {
        registry(PLUGINS[0], &format!("config_path = \"{path}\""))
    }

    /// Checks `config` as the chart's Pod does, beside a file `conf.d/a.toml`.
    fn check(config: &str, imported: &str, expected: Option<&str>) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("conf.d")).unwrap();
        std::fs::write(dir.path().join("conf.d/a.toml"), imported).unwrap();
        let subject =
            ContainerdConfig::new(dir.path().join("config.toml"), Path::new("/machine"), Some(CERTS.into()));
        assert_eq!(subject.problem(), None, "it cannot be read");
        std::fs::write(&subject.file, config).unwrap();
        let found = subject.problem();
        assert_eq!(found.is_some(), expected.is_some(), "{config}: {found:?}");
        assert!(found.iter().all(|found| found.contains(expected.unwrap())), "{config}: {found:?}");
    }

    #[test]
    fn a_config_path_that_bypasses_the_mirrors_is_reported() {
        let set = format!("config_path = \"{CERTS}/\"");
        for (config, expected) in [
            (registry(PLUGINS[0], &set), None),
            (registry(PLUGINS[1], &set), None),
            (registry("another", &set), Some("does not set config_path")),
            (config_path(""), Some("does not set config_path")),
            (config_path("/etc/containerd/certs.d:/etc/docker/certs.d"), Some("several directories")),
            (config_path("/etc/docker/certs.d"), Some("another directory")),
            ("version = ".to_owned(), Some("is not valid TOML")),
        ] {
            check(&config, "", expected);
        }
    }

    #[test]
    fn imported_files_are_read() {
        for (imports, imported, expected) in [
            ("[]", config_path(CERTS), Some("does not set config_path")),
            ("['other/*.toml']", config_path(CERTS), Some("does not set config_path")),
            ("['conf.d/*.toml']", String::new(), Some("does not set config_path")),
            ("['conf.d/*.toml']", config_path(CERTS), None),
            ("['/etc/containerd/config.toml', '/etc/containerd/conf.d/*.toml']", config_path(CERTS), None),
            ("['conf.d/a.toml']", "=".to_owned(), Some("a.toml is not valid TOML")),
        ] {
            check(&format!("imports = {imports}\n{}", config_path("")), &imported, expected);
        }
    }

    #[test]
    fn tables_that_conflict_with_config_path_must_be_removed_first() {
        let mirrors = "mirrors.'docker.io'.endpoint = ['https://mirror.test']";
        for (lines, expected) in [
            (mirrors.to_owned(), Some("first move registry.mirrors")),
            ("configs.'a.test'.tls.ca_file = 'ca'".to_owned(), Some("first move registry.configs.HOST.tls")),
            (
                format!("config_path = '{CERTS}'\n{mirrors}"),
                Some("sets both config_path and registry.mirrors"),
            ),
            (format!("config_path = '{CERTS}'\nmirrors = {{}}\nconfigs.a.auth.username = 'u'"), None),
        ] {
            check(&registry(PLUGINS[1], &lines), "", expected);
        }
    }
}
