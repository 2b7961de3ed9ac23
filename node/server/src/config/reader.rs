//! Looks up settings in flags, environment variables and the file, in that order.
//!
//! All errors are collected. A key or variable that is set but never read is also an error, so that a misspelling
//! is not silently ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use trow_tls::proxies::Proxies;

use toml::Value;

use super::aliases::former_path;
use super::value::Setting;

/// A setting's value from a command-line flag.
#[derive(Clone, Debug)]
pub struct FlagValue {
    /// The setting, as `section.key`.
    pub key: &'static str,
    /// The flag as typed.
    pub flag: &'static str,
    /// One value, or several for a list.
    pub values: Vec<String>,
}

/// An error in the configuration, or a warning about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The setting, and where it was set.
    pub setting: String,
    /// A description of the error and how to fix it.
    pub why: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.setting, self.why)
    }
}

/// Returns whether a variable only looks like a setting: it corresponds to a flag, or Kubernetes sets it for a
/// Service named `trow-<section>`.
fn is_foreign(name: &str) -> bool {
    let service = |name: &str| {
        let rest = name.rsplit_once("_PORT").map(|(_, rest)| rest);
        name.ends_with("_SERVICE_HOST")
            || name.contains("_SERVICE_PORT")
            || rest.is_some_and(|r| r.is_empty() || r.contains("_TCP") || r.contains("_UDP"))
            || name.contains("_TCP_")
            || name.contains("_UDP_")
    };
    name == "TROW_SERVER" || service(name)
}

/// Looks up settings and collects errors.
pub(super) struct Reader {
    flags: Vec<FlagValue>,
    env: BTreeMap<String, String>,
    file_name: String,
    file: BTreeMap<Vec<String>, Value>,
    /// The file's tables, including empty ones.
    tables: BTreeSet<Vec<String>>,
    /// The settings that were looked up.
    requested: BTreeSet<Vec<String>>,
    /// The source of each requested setting that was set.
    sources: BTreeMap<String, String>,
    /// The text of each requested setting that was set to a string.
    texts: BTreeMap<String, String>,
    problems: Vec<ConfigError>,
}

impl Reader {
    pub(super) fn new(
        flags: Vec<FlagValue>,
        env: BTreeMap<String, String>,
        file_name: String,
        table: toml::Table,
    ) -> Self {
        let (mut file, mut tables) = (BTreeMap::new(), BTreeSet::new());
        collect_tables(&mut tables, &mut Vec::new(), &table);
        flatten(&mut file, &mut Vec::new(), table);
        let (asked, set) = (BTreeSet::new(), BTreeMap::new());
        Reader {
            flags,
            env,
            file_name,
            file,
            tables,
            requested: asked,
            sources: set,
            texts: BTreeMap::new(),
            problems: Vec::new(),
        }
    }

    /// Returns the setting's value, or `None` if it is unset or invalid.
    pub(super) fn optional<T: Setting>(&mut self, key: &str) -> Option<T> {
        let path: Vec<String> = key.split('.').map(str::to_owned).collect();
        self.at(&path)
    }

    /// Returns the setting's value, or `default`.
    pub(super) fn or<T: Setting>(&mut self, key: &str, default: T) -> T {
        self.optional(key).unwrap_or(default)
    }

    /// Like [`Reader::optional`], for a key whose parts may contain dots.
    pub(super) fn at<T: Setting>(&mut self, path: &[String]) -> Option<T> {
        self.requested.insert(path.to_vec());
        let key = format_key(path);
        let (source, value) = self.find(path, &key)?;
        self.texts.extend(value.as_str().map(|text| (key.clone(), text.to_owned())));
        self.sources.insert(key, source.clone());
        match T::read(&value) {
            Ok(value) => Some(value),
            Err(why) => {
                self.problem(source, why);
                None
            }
        }
    }

    fn find(&self, path: &[String], key: &str) -> Option<(String, Value)> {
        if let Some(flag) = self.flags.iter().find(|flag| flag.key == key && !flag.values.is_empty()) {
            let value = match flag.values.as_slice() {
                [one] => Value::String(one.clone()),
                many => Value::Array(many.iter().cloned().map(Value::String).collect()),
            };
            return Some((format!("{key} ({})", flag.flag), value));
        }
        // The current name wins within a source: the chart passes former names, and its `config` value overrides them.
        let former = former_path(path);
        let paths = || std::iter::once(path).chain(former.as_deref());
        let in_env = |path: &[String]| {
            let name = variable(path);
            let text = self.env.get(&name).filter(|text| !text.is_empty())?;
            Some((format!("{} ({name})", format_key(path)), Value::String(text.clone())))
        };
        let in_file = |path: &[String]| {
            let value = self.file.get(path)?;
            Some((format!("{} ({})", format_key(path), self.file_name), value.clone()))
        };
        paths().find_map(in_env).or_else(|| paths().find_map(in_file))
    }

    /// Reads a table with user-defined keys. In an environment variable, it is an inline TOML table.
    pub(super) fn map<T: Setting>(&mut self, key: &str) -> BTreeMap<String, T> {
        let path: Vec<String> = key.split('.').map(str::to_owned).collect();
        self.requested.insert(path.clone());
        let name = variable(&path);
        if let Some(text) = self.env.get(&name).filter(|text| !text.is_empty()) {
            match toml::from_str::<toml::Table>(&format!("value = {text}"))
                .ok()
                .as_ref()
                .and_then(|t| t.get("value"))
            {
                Some(Value::Table(table)) => {
                    self.file.retain(|found, _| !found.starts_with(&path));
                    flatten(&mut self.file, &mut path.clone(), table.clone());
                }
                _ => self.problem(
                    format!("{key} ({name})"),
                    "expected an inline table such as { name = \"value\" }".to_owned(),
                ),
            }
        }
        let keys: Vec<_> =
            self.file.keys().filter(|k| k.len() == path.len() + 1 && k.starts_with(&path)).cloned().collect();
        keys.into_iter().filter_map(|full| Some((full[path.len()].clone(), self.at(&full)?))).collect()
    }

    /// Returns the names of the tables directly below `key`.
    pub(super) fn tables(&self, key: &str) -> BTreeSet<String> {
        self.tables
            .iter()
            .filter(|path| path.len() == 2 && path[0] == key)
            .map(|path| path[1].clone())
            .collect()
    }

    /// Records an error for a setting, including where it was set.
    pub(super) fn problem(&mut self, setting: impl Into<String>, why: impl Into<String>) {
        self.problems.push(self.describe(&setting.into(), why));
    }

    /// Returns a message about a setting, including where it was set.
    pub(super) fn describe(&self, setting: &str, why: impl Into<String>) -> ConfigError {
        let setting = self.sources.get(setting).map_or(setting, String::as_str).to_owned();
        ConfigError { setting, why: why.into() }
    }

    /// Returns the forward proxies that the environment variables configure.
    pub(super) fn proxies(&self) -> Proxies {
        Proxies::from_variables(|name| self.env.get(name).cloned())
    }

    /// Returns the settings that were set to a string, with their text.
    pub(super) fn texts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.texts.iter().map(|(key, text)| (key.as_str(), text.as_str()))
    }

    /// Returns the settings that were looked up.
    #[cfg(test)]
    pub(super) fn requested(&self) -> impl Iterator<Item = String> + '_ {
        self.requested.iter().map(|path| format_key(path))
    }

    /// Returns all errors, including unknown settings.
    pub(super) fn finish(mut self) -> Vec<ConfigError> {
        let former: Vec<_> = self.requested.iter().filter_map(|path| former_path(path)).collect();
        self.requested.extend(former);
        let unknown: Vec<_> =
            self.file.keys().filter(|path| !self.requested.contains(*path)).cloned().collect();
        for path in unknown {
            let why = match &path[..] {
                [section, host @ .., _] if section == "upstream" && host.len() > 1 => {
                    format!("unknown setting: put the host in quotes, as in [upstream.{:?}]", host.join("."))
                }
                _ => "unknown setting".to_owned(),
            };
            self.problem(format!("{} ({})", format_key(&path), self.file_name), why);
        }
        let known: BTreeSet<String> = self.requested.iter().map(|path| variable(path)).collect();
        let sections: BTreeSet<String> = self
            .requested
            .iter()
            .filter(|path| path.len() > 1)
            .map(|path| format!("TROW_{}_", path[0].to_uppercase()))
            .collect();
        let is_unknown = |name: &&String| {
            sections.iter().any(|s| name.starts_with(s.as_str()))
                && !known.contains(*name)
                && !is_foreign(name)
        };
        let unknown: Vec<_> = self.env.keys().filter(is_unknown).cloned().collect();
        for name in unknown {
            self.problem(name, "unknown setting");
        }
        self.problems
    }
}

fn flatten(into: &mut BTreeMap<Vec<String>, Value>, at: &mut Vec<String>, table: toml::Table) {
    for (key, value) in table {
        at.push(key);
        match value {
            Value::Table(inner) => flatten(into, at, inner),
            value => {
                into.insert(at.clone(), value);
            }
        }
        at.pop();
    }
}

fn collect_tables(into: &mut BTreeSet<Vec<String>>, at: &mut Vec<String>, table: &toml::Table) {
    for (key, value) in table {
        if let Value::Table(inner) = value {
            at.push(key.clone());
            into.insert(at.clone());
            collect_tables(into, at, inner);
            at.pop();
        }
    }
}

/// Returns a setting's environment variable, such as `TROW_RAFT_HEARTBEAT` for `raft.heartbeat`.
fn variable(path: &[String]) -> String {
    let upper = |part: &String| part.to_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    format!("TROW_{}", path.iter().map(upper).collect::<Vec<_>>().join("_"))
}

/// Formats a key as it is written in the file.
pub(super) fn format_key(path: &[String]) -> String {
    let part = |part: &String| if part.contains('.') { format!("{part:?}") } else { part.clone() };
    path.iter().map(part).collect::<Vec<_>>().join(".")
}
