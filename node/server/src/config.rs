//! A node's configuration, from flags, environment variables and a file.
//!
//! Flags take precedence over variables, variables over the file, and the file over defaults. A [`Config`] is
//! always valid: its values, their combinations and the files that they refer to have been checked. All errors
//! are reported together.

mod address;
mod aliases;
mod audit;
mod check;
mod lint;
mod reader;
pub mod reload;
mod remote;
mod tree;
mod upstream;
mod value;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use trow_api_spec::Prefixes;
use trow_console::demo_login::DemoLogin;
use trow_tls::proxies::Proxies;

pub use reader::{ConfigError, FlagValue};
pub use tree::{Config, host_name};

use reader::Reader;

/// The sources of the configuration.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The command-line flags.
    pub flags: Vec<FlagValue>,
    /// The `TROW_…` variables, and those for forward proxies.
    pub env: BTreeMap<String, String>,
    /// The file named by `--config`.
    pub file: Option<PathBuf>,
    /// Whether the node belongs to `trow dev`, which is open by default and keeps to loopback.
    pub is_dev: bool,
}

impl Sources {
    /// Combines `flags` and `file` with this process's environment variables.
    pub fn with_process_env(flags: Vec<FlagValue>, file: Option<PathBuf>) -> Self {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
        };
        let env = std::env::vars_os()
            .filter_map(text)
            .filter(|(name, _)| name.starts_with("TROW_") || Proxies::is_variable(name))
            .collect();
        Sources { flags, env, file, is_dev: false }
    }
}

/// All errors in a configuration. Never empty.
#[derive(Debug)]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.0.len();
        write!(f, "the configuration has {count} invalid value{}:", if count == 1 { "" } else { "s" })?;
        self.0.iter().try_for_each(|problem| write!(f, "\n  {problem}"))
    }
}

impl std::error::Error for ConfigErrors {}

impl Config {
    /// Returns whether the cluster directory is inside the data directory, and so belongs to this node alone.
    pub fn has_own_cluster_dir(&self) -> bool {
        self.cluster.dir.starts_with(&self.data_dir)
    }

    /// Makes the console accept the login link whose hash is in `file`.
    ///
    /// # Errors
    /// Fails unless every listener is on loopback.
    pub fn enable_demo_login(&mut self, file: std::path::PathBuf) -> Result<(), String> {
        let listeners = [self.server.listen, self.ops_listen, self.cluster.peer_listen];
        if let Some(open) = listeners.into_iter().chain(self.webhook.listen).find(|it| !it.ip().is_loopback())
        {
            return Err(format!("--demo-login requires loopback listeners, but one is {open}"));
        }
        self.demo_login = Some(DemoLogin { file, admin_token: self.cluster.dir.join("admin.token") });
        Ok(())
    }

    /// Logs the settings that are ignored or probably a mistake.
    pub fn log_warnings(&self) {
        for ConfigError { setting, why } in &self.warnings {
            tracing::warn!(%setting, cause = %why, "setting is probably a mistake");
        }
    }

    /// Reads only `server.hostnames` and `[prefixes]`. The configuration may belong to another host, so the files
    /// that it refers to need not exist.
    ///
    /// # Errors
    /// Returns every invalid value, and every violated constraint on names.
    pub fn load_names(sources: Sources) -> Result<(Vec<String>, Prefixes), ConfigErrors> {
        let mut reader = reader(sources)?;
        let config = Config::read(&mut reader);
        check::names(&config, &mut reader);
        upstream::check_prefixes(&config.upstream, &config.server.hostnames, &mut reader);
        let problems = reader.finish();
        if !problems.is_empty() {
            return Err(ConfigErrors(problems));
        }
        // Validation has confirmed that every prefix parses.
        let prefixes = config.upstream.prefixes.into_iter();
        let prefixes = prefixes.filter_map(|(prefix, host)| Some((prefix.parse().ok()?, host)));
        Ok((config.server.hostnames, prefixes.collect()))
    }

    /// Reads and validates the configuration.
    ///
    /// # Errors
    /// Returns every invalid value.
    pub fn load(sources: Sources) -> Result<Config, ConfigErrors> {
        let is_dev = sources.is_dev;
        let mut reader = reader(sources)?;
        let mut config = Config::read(&mut reader);
        if is_dev {
            config.open_for_development(&mut reader);
        }
        check::all(&config, &mut reader);
        config.warnings = lint::warnings(&config, &reader);
        match reader.finish() {
            problems if problems.is_empty() => Ok(config),
            problems => Err(ConfigErrors(problems)),
        }
    }

    /// Lets anyone push, unless the settings have users or restrict anonymous clients.
    fn open_for_development(&mut self, reader: &mut Reader) {
        let is_open = !self.auth.has_users() && self.auth.anonymous_pull;
        self.auth.anonymous_push = reader.or("auth.anonymous_push", is_open);
        if !self.server.listen.ip().is_loopback() {
            reader.problem(
                "server.listen",
                "a node of `trow dev` listens only on loopback: use `trow serve` instead",
            );
        }
    }
}

fn reader(sources: Sources) -> Result<Reader, ConfigErrors> {
    let (file_name, table) = match &sources.file {
        None => (String::new(), toml::Table::new()),
        Some(path) => (path.display().to_string(), read_file(path)?),
    };
    Ok(Reader::new(sources.flags, sources.env, file_name, table))
}

fn read_file(path: &std::path::Path) -> Result<toml::Table, ConfigErrors> {
    let problem = |why: String| ConfigErrors(vec![ConfigError { setting: path.display().to_string(), why }]);
    let text = std::fs::read_to_string(path).map_err(|error| problem(format!("cannot be read: {error}")))?;
    text.parse().map_err(|error: toml::de::Error| {
        let line = error.span().map(|span| text[..span.start.min(text.len())].matches('\n').count() + 1);
        let at = line.map(|line| format!("line {line}: ")).unwrap_or_default();
        let content = line.and_then(|line| text.lines().nth(line - 1)).unwrap_or_default();
        // In a string or a comment, the character is valid.
        let mut syntax = content.split('#').take(1).flat_map(|code| code.split(['"', '\'']).step_by(2));
        match syntax.any(|part| part.contains('\u{a0}')) {
            true => problem(format!("{at}found a no-break space (U+00A0): replace it with a space")),
            false => problem(format!("{at}{}", error.message().trim())),
        }
    })
}
