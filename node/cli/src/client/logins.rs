//! The file in which `trow login` saves servers and their login tokens.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use url::Url;

use super::address;
use crate::failure::Failure;

/// The saved logins.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Logins {
    /// The server of the latest login.
    current: Option<String>,
    /// The logins by server URL.
    servers: BTreeMap<String, SavedLogin>,
}

/// The login to one server.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SavedLogin {
    pub(crate) user: String,
    pub(crate) token: String,
    /// The expiry of the token (RFC 3339).
    pub(crate) expires_at: String,
    /// An absolute path.
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) tls_server_name: Option<String>,
    /// Whether the token may be sent over plain HTTP beyond loopback.
    #[serde(default)]
    pub(crate) insecure: bool,
    /// Whether the token was passed to Docker.
    #[serde(default)]
    pub(crate) in_docker: bool,
}

/// Returns the directory that a variable names. Empty and relative values are ignored.
pub(super) fn directory(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from).filter(|dir| dir.is_absolute())
}

impl Logins {
    /// Returns the location of the file, or `None` if there is no home directory.
    pub(crate) fn path() -> Option<PathBuf> {
        let base = directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")));
        Some(base?.join("trow/logins.json"))
    }

    /// Reads the file. There are no logins if it is missing or belongs to another user.
    pub(crate) fn load() -> Result<Logins, Failure> {
        let Some(path) = Logins::path() else { return Ok(Logins::default()) };
        let unusable = |why: &dyn std::fmt::Display| {
            Failure::Usage(format!("failed to read {}: {why}; delete it and log in again", path.display()))
        };
        match std::fs::read(&path) {
            // The parser's own message could quote a token.
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|error| unusable(&format_args!("invalid content in line {}", error.line()))),
            Err(error) => match error.kind() {
                ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied => {
                    Ok(Logins::default())
                }
                _ => Err(unusable(&error)),
            },
        }
    }

    /// Replaces the file atomically. Only its owner can read it.
    pub(crate) fn save(&self) -> Result<(), Failure> {
        let path = Logins::path().ok_or_else(|| {
            Failure::Usage("the login cannot be saved: set HOME or XDG_CONFIG_HOME".to_owned())
        })?;
        self.write(&path)
            .map_err(|error| Failure::Failed(format!("failed to write {}: {error}", path.display())))
    }

    fn write(&self, path: &Path) -> std::io::Result<()> {
        let dir = path.parent().unwrap_or(path);
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        writeln!(file, "{}", serde_json::to_string_pretty(self)?)?;
        file.as_file().sync_all()?;
        Ok(file.persist(path).map(drop)?)
    }

    /// Returns the server of the latest login.
    pub(crate) fn current(&self) -> Option<Url> {
        self.current.as_ref()?.parse().ok()
    }

    /// Returns the saved servers.
    pub(crate) fn servers(&self) -> impl Iterator<Item = Url> {
        self.servers.keys().filter_map(|server| server.parse().ok())
    }

    /// Returns the login whose server has the scheme, host and port of `url`.
    pub(crate) fn find(&self, url: &Url) -> Option<&SavedLogin> {
        self.servers.iter().find(|(server, _)| is_same_origin(server, url)).map(|(_, login)| login)
    }

    /// Adds a login, and makes its server the current one.
    pub(crate) fn insert(&mut self, url: &Url, login: SavedLogin) {
        self.remove(url);
        self.servers.insert(address::display(url), login);
        self.current = Some(address::display(url));
    }

    /// Removes a login. No other server becomes the current one, so a later command cannot reach it by surprise.
    pub(crate) fn remove(&mut self, url: &Url) {
        self.servers.retain(|server, _| !is_same_origin(server, url));
        self.current.take_if(|server| is_same_origin(server, url));
    }
}

fn is_same_origin(server: &str, url: &Url) -> bool {
    Url::parse(server).is_ok_and(|server| server.origin() == url.origin())
}
