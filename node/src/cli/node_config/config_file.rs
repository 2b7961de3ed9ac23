//! The generated configuration files.

use std::path::PathBuf;

use base64::Engine as _;
use trow_api_spec::Host;

use super::arguments::{Mirror, Upstream};

/// The prefix of every file that supports comments, by which the command recognizes its own files.
pub(super) const MARK: &str = "# Made by `trow node-config`";
/// The text between [`MARK`] and the DaemonSet's name in a file that a DaemonSet manages.
const FOR: &str = " for DaemonSet ";

/// The inputs to the generated files.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) mirrors: Vec<Mirror>,
    pub(super) upstreams: Vec<Upstream>,
    /// The upstream registries that are not used as a fallback.
    pub(super) strict: Vec<Upstream>,
    /// The host names of Trow itself, whose images have no upstream registry.
    pub(super) hostnames: Vec<Host>,
    /// The CA certificate in PEM format.
    pub(super) ca: Option<String>,
    /// The value of the `Authorization` header.
    pub(super) authorization: Option<String>,
    /// The first line of files that can have comments.
    pub(super) heading: String,
}

/// A generated file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConfigFile {
    /// Relative to the runtime's directory.
    pub(super) path: PathBuf,
    pub(super) content: String,
    /// Whether the file contains credentials, so that only its owner may read it.
    pub(super) secret: bool,
    pub(super) existing: Existing,
}

/// How to handle an existing file without `--force`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Existing {
    /// Overwrite it only if it starts with [`MARK`] and no other DaemonSet manages it.
    ReplaceOwn,
    /// Overwrite it: no other program uses this name.
    Replace,
    /// Keep its settings and add ours, with `--force` only.
    Merge,
}

impl ConfigFile {
    pub(super) fn new(path: impl Into<PathBuf>, content: String, existing: Existing) -> Self {
        ConfigFile { path: path.into(), content, secret: false, existing }
    }
}

/// Returns the `Authorization` header for basic authentication.
pub(super) fn authorization(user: &str, password: &str) -> String {
    format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}")))
}

/// Returns the first line of a file. `keeper` is the DaemonSet that manages it, if any.
pub(super) fn heading(keeper: Option<&str>) -> String {
    match keeper {
        None => format!("{MARK}, which overwrites this file on its next run.\n"),
        Some(name) => format!("{MARK}{FOR}{name}, which manages this file and removes it on uninstall.\n"),
    }
}

/// Returns the DaemonSet that manages a file with this content.
pub(super) fn managed_by(content: &str) -> Option<&str> {
    let rest = content.strip_prefix(MARK)?.strip_prefix(FOR)?;
    rest.split_once(',').map(|(name, _)| name)
}
