//! Upstream credentials: parses a dockerconfigjson, and selects the entry for a repository.
//!
//! As in the kubelet, a matching entry without wildcards takes precedence, then the one with the longest path.
//! An invalid entry does not affect the others. Errors and `Debug` output may quote keys, but never secrets.

pub(super) mod pattern;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde::Deserialize;
use serde_json::Value;
use trow_api_spec::UpstreamName;
use trow_tls::watch::{self, Content};

use pattern::RegistryPattern;

/// The name of Docker Hub in credential stores.
const DOCKER_SERVER: &str = "https://index.docker.io/v1/";

/// A credential for authenticating to a registry.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// A user and a password, or a token that is used as one.
    Password {
        /// The user's name.
        user: String,
        /// The secret.
        password: String,
    },
    /// A refresh token, which a token service exchanges. Docker calls it an identity token.
    Identity(String),
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Credential::Password { .. } => "Password",
            Credential::Identity(_) => "Identity",
        })
    }
}

/// The source of a credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CredentialSource {
    /// The credential is in the file.
    File(Credential),
    /// The credential comes from `docker-credential-<helper>`.
    Helper {
        /// The suffix of the helper's program name.
        helper: String,
        /// The server to pass to the helper.
        server: String,
    },
}

/// The contents of a dockerconfigjson.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Credentials {
    /// The entries in order of precedence. The first match is used.
    entries: Vec<Entry>,
    store: Option<String>,
    /// An error message for each invalid entry.
    invalid: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    pattern: RegistryPattern,
    source: CredentialSource,
}

/// The credentials configured for one registry.
#[derive(Clone)]
pub(super) struct HostCredentials {
    /// The parsed file, or an error that has already been logged.
    pub(super) file: Result<Arc<Credentials>, String>,
    /// Whether the file is configured for this registry only.
    pub(super) is_host_specific: bool,
}

#[derive(Deserialize)]
struct DockerConfig {
    #[serde(default)]
    auths: Option<BTreeMap<String, Value>>,
    #[serde(default, rename = "credHelpers")]
    helpers: Option<BTreeMap<String, Value>>,
    #[serde(default, rename = "credsStore")]
    store: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Auth {
    auth: String,
    username: String,
    password: String,
    identitytoken: String,
}

/// Reads the credentials in a file.
///
/// # Errors
/// Returns a description of the problem that includes the file's path.
pub fn read(path: &Path) -> Result<Credentials, String> {
    parse(path, &watch::read(path))
}

/// Parses `content`, which was read from `path`.
pub(super) fn parse(path: &Path, content: &Content) -> Result<Credentials, String> {
    let bytes = content.as_ref().map_err(|why| format!("{} {why}", path.display()))?;
    Credentials::parse(bytes).map_err(|why| format!("{} {why}", path.display()))
}

impl Credentials {
    /// Parses a dockerconfigjson.
    ///
    /// # Errors
    /// Returns a description of the problem that includes none of the file's content.
    pub(super) fn parse(bytes: &[u8]) -> Result<Credentials, String> {
        if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
            return Err("is encoded as UTF-16: save it as UTF-8".to_owned());
        }
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        let document: DockerConfig = serde_json::from_slice(bytes).map_err(|error| {
            format!("is not a dockerconfigjson (line {}, column {})", error.line(), error.column())
        })?;
        let DockerConfig { auths, helpers, store } = document;
        let (mut entries, mut invalid) = (Vec::new(), Vec::new());
        let store = store.filter(|store| !store.is_empty());
        let store = store.filter(|store| {
            let is_valid = is_valid_helper_name(store);
            if !is_valid {
                invalid.push(format!("credsStore: {store:?} is not a valid credential helper name"));
            }
            is_valid
        });
        for (key, auth) in auths.into_iter().flatten() {
            match entry(&key, auth, store.as_ref()) {
                Ok(entry) => entries.extend(entry),
                Err(why) => invalid.push(format!("auths, {key:?}: {why}")),
            }
        }
        for (key, helper) in helpers.into_iter().flatten() {
            let helper = helper.as_str().filter(|helper| is_valid_helper_name(helper)).map(str::to_owned);
            let pattern = RegistryPattern::parse(&key).filter(|pattern| !pattern.has_wildcard());
            let (Some(pattern), Some(helper)) = (pattern, helper) else {
                let why = "the key is not a registry, or the value is not a valid credential helper name";
                invalid.push(format!("credHelpers, {key:?}: {why}"));
                continue;
            };
            // A helper for this exact key wins over the entry in `auths`.
            entries.retain(|entry| entry.pattern != pattern);
            entries.push(Entry { pattern, source: CredentialSource::Helper { helper, server: key } });
        }
        entries.sort_by_cached_key(|entry| entry.pattern.precedence());
        Ok(Credentials { entries, store, invalid })
    }

    /// Returns an error message for each invalid entry.
    pub(super) fn invalid(&self) -> &[String] {
        &self.invalid
    }

    /// Returns the registries and registry paths that have credentials.
    pub(super) fn patterns(&self) -> impl Iterator<Item = String> {
        self.entries.iter().map(|entry| entry.pattern.to_string())
    }

    /// Returns whether a `credsStore` helper is configured for unlisted registries.
    pub(super) fn has_store(&self) -> bool {
        self.store.is_some()
    }

    /// Returns the source of a repository's credential. `ask_store` enables `credsStore` for registries that the
    /// file does not list.
    pub(super) fn find(&self, name: &UpstreamName, ask_store: bool) -> Option<CredentialSource> {
        let entry = self.entries.iter().find(|entry| entry.pattern.covers(name));
        entry.map(|entry| entry.source.clone()).or_else(|| {
            let helper = self.store.clone().filter(|_| ask_store)?;
            let host = name.host();
            let server = if host.is_docker() { DOCKER_SERVER.to_owned() } else { host.to_string() };
            Some(CredentialSource::Helper { helper, server })
        })
    }
}

impl HostCredentials {
    /// Returns the source of a repository's credential, if it has one.
    pub(super) fn find(&self, name: &UpstreamName) -> Result<Option<CredentialSource>, &str> {
        match &self.file {
            Ok(file) => Ok(file.find(name, self.is_host_specific)),
            Err(why) => Err(why.as_str()),
        }
    }

    /// Returns whether a `credsStore` helper may have credentials for any repository in the registry.
    pub(super) fn uses_store(&self) -> bool {
        self.is_host_specific && self.file.as_ref().is_ok_and(|file| file.has_store())
    }
}

impl Auth {
    fn login(self) -> Result<Option<Credential>, &'static str> {
        if !self.identitytoken.is_empty() {
            return Ok(Some(Credential::Identity(self.identitytoken)));
        }
        if !self.username.is_empty() {
            return Ok(Some(Credential::Password { user: self.username, password: self.password }));
        }
        if self.auth.is_empty() {
            return Ok(None);
        }
        let text = self.auth.trim_end_matches('=');
        let pair = STANDARD_NO_PAD.decode(text).or_else(|_| STANDARD.decode(&self.auth)).ok();
        let pair = pair.and_then(|bytes| String::from_utf8(bytes).ok());
        let pair = pair.ok_or("auth is not base64-encoded user:password")?;
        let (user, password) = pair.split_once(':').ok_or("auth is not base64-encoded user:password")?;
        // Docker pads passwords with zero bytes.
        let password = password.trim_end_matches('\0');
        Ok(Some(Credential::Password { user: user.to_owned(), password: password.to_owned() }))
    }
}

/// Parses an entry of `auths`. Returns `None` if it has no credential and there is no `credsStore`.
fn entry(key: &str, auth: Value, store: Option<&String>) -> Result<Option<Entry>, &'static str> {
    let pattern = RegistryPattern::parse(key).ok_or("the key is not a registry")?;
    let auth: Option<Auth> =
        serde_json::from_value(auth).map_err(|_| "not in the format that docker login writes")?;
    let login = auth.unwrap_or_default().login()?;
    // Docker leaves an empty entry for a credential that is in its store.
    let stored = || Some(CredentialSource::Helper { helper: store?.clone(), server: key.to_owned() });
    Ok(login.map(CredentialSource::File).or_else(stored).map(|source| Entry { pattern, source }))
}

/// Returns whether `helper` is safe as the suffix of a program name, and is not a path.
fn is_valid_helper_name(helper: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
    !helper.is_empty() && helper.bytes().all(plain)
}
