//! The files that are made for a machine.

use std::path::PathBuf;

use trow_api_spec::Host;

use super::arguments::{Mirror, Upstream};

/// The beginning of every file that can have comments. By it the command recognizes its own files.
pub(super) const MARK: &str = "# Made by `trow node-config`";
/// What follows it in a file that a DaemonSet looks after, before the DaemonSet's name and a comma.
const FOR: &str = " for DaemonSet ";

/// What goes into the files.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) mirrors: Vec<Mirror>,
    pub(super) upstreams: Vec<Upstream>,
    /// The names of the mirrors themselves: nobody else has the images below them.
    pub(super) own: Vec<Host>,
    /// PEM.
    pub(super) ca: Option<String>,
    /// The value of the `Authorization` header.
    pub(super) authorization: Option<String>,
    /// The first line of files that can have comments.
    pub(super) heading: String,
}

/// A file for the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConfigFile {
    /// Relative to the runtime's directory.
    pub(super) path: PathBuf,
    pub(super) content: String,
    /// It holds credentials, so only its owner may read it.
    pub(super) secret: bool,
    pub(super) existing: Existing,
}

/// What to do with a file that is there already, without `--force`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Existing {
    /// Overwrite it only if it begins with [`MARK`], and no other DaemonSet looks after it.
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

/// The first line of a file. `keeper` is the DaemonSet that looks after it, if there is one.
pub(super) fn heading(keeper: Option<&str>) -> String {
    match keeper {
        None => format!("{MARK}, which overwrites this file on its next run.\n"),
        Some(name) => format!("{MARK}{FOR}{name}, which manages this file and removes it on uninstall.\n"),
    }
}

/// The DaemonSet that looks after a file with this content.
pub(super) fn keeper(content: &str) -> Option<&str> {
    let rest = content.strip_prefix(MARK)?.strip_prefix(FOR)?;
    rest.split_once(',').map(|(name, _)| name)
}
