//! Names of upstream registries and their repositories.
//!
//! Clients can request an upstream repository with `ns=`, under `f/` or under a prefix. It is always stored as
//! `f/<host>/<repository>`, with `library/` for official docker.io images. A port is encoded as `__5000`,
//! because repository names cannot contain a colon and host names cannot contain an underscore.
//!
//! Images that were imported under an upstream name are stored in the local repository
//! `f/imported_from/<host>/<repository>`.

use std::borrow::Cow;
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::sync::Arc;

use trow_raft_types::RepoName;
use trow_raft_types::name::{CACHED_PREFIX, IMPORTED_PREFIX};

/// The first component of every upstream repository name.
pub const ROOT: &str = "f";
/// Docker Hub. Its official images are under `library/`.
const DOCKER: &str = "docker.io";
/// Other names of Docker Hub that clients send.
const DOCKER_ALIASES: [&str; 3] = ["index.docker.io", "registry-1.docker.io", "registry.hub.docker.com"];

/// Registries in which every repository name starts with an organisation.
const NAMESPACED_REGISTRIES: [&str; 6] =
    [DOCKER, "gcr.io", "ghcr.io", "public.ecr.aws", "quay.io", "registry.gitlab.com"];

/// The host of an upstream registry, as clients write it: a lowercase host name or an IPv4 address, with an
/// optional port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Host(Arc<str>);

/// An error from parsing a registry host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected a registry host name or IPv4 address with an optional port, such as docker.io or \
     registry.example.com:5000"
)]
pub struct InvalidHost;

impl Host {
    /// Returns the host as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the prefix under which the registry's repositories are stored: `f/<host>/`.
    pub fn stored_prefix(&self) -> String {
        format!("{ROOT}/{}/", self.0.replace(':', "__"))
    }

    /// Returns whether this is Docker Hub.
    pub fn is_docker(&self) -> bool {
        &*self.0 == DOCKER
    }

    /// Returns whether the registry has no single-component repository names. For docker.io, clients add `library/`.
    pub(crate) fn requires_organisation(&self) -> bool {
        NAMESPACED_REGISTRIES.contains(&&*self.0)
    }

    /// Returns the full name of `repo`, with `library/` for official docker.io images. Returns `None` if the result
    /// is too long.
    pub fn with_library(&self, repo: &RepoName) -> Option<RepoName> {
        let official = self.is_docker() && !repo.as_str().contains('/');
        if official { format!("library/{repo}").parse().ok() } else { Some(repo.clone()) }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Host {
    type Err = InvalidHost;

    fn from_str(text: &str) -> Result<Self, InvalidHost> {
        let lower = text.to_ascii_lowercase();
        let (name, port) = match lower.split_once(':') {
            Some((name, port)) => (name, Some(port)),
            None => (lower.as_str(), None),
        };
        let label = |label: &str| {
            let plain = label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
            plain
                && !label.is_empty()
                && label.len() <= 63
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        let number = |port: &str| {
            let plain = !port.starts_with('0') && port.bytes().all(|b| b.is_ascii_digit());
            plain && port.parse::<u16>().is_ok()
        };
        if name.len() > 200 || !name.split('.').all(label) || !port.is_none_or(number) {
            return Err(InvalidHost);
        }
        // Some resolvers interpret 127.1 or 0x7f.1 as 127.0.0.1. Each address must have a single spelling, or it could
        // bypass rules.
        if is_number(name.rsplit('.').next().unwrap_or(name)) && name.parse::<Ipv4Addr>().is_err() {
            return Err(InvalidHost);
        }
        let name = if port.is_none() && DOCKER_ALIASES.contains(&name) { DOCKER } else { &*lower };
        Ok(Host(name.into()))
    }
}

/// Returns whether a label is numeric, which makes the host an IP address instead of a name.
fn is_number(label: &str) -> bool {
    let hex = label.strip_prefix("0x").is_some_and(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
    hex || label.bytes().all(|b| b.is_ascii_digit())
}

/// A repository of an upstream registry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UpstreamName {
    host: Host,
    repo: RepoName,
    stored: RepoName,
}

impl UpstreamName {
    /// Creates the name of `repo` at `host`. Returns `None` if the stored name would be too long.
    pub fn new(host: Host, repo: &RepoName) -> Option<UpstreamName> {
        let repo = host.with_library(repo)?;
        let stored = format!("{}{repo}", host.stored_prefix()).parse().ok()?;
        Some(UpstreamName { host, repo, stored })
    }

    /// Parses a stored name. Returns `None` if it is not the name of an upstream repository.
    pub fn from_stored(stored: &RepoName) -> Option<UpstreamName> {
        let rest = stored.as_str().strip_prefix(ROOT)?.strip_prefix('/')?;
        let (host, repo) = rest.split_once('/')?;
        UpstreamName::new(host.replace("__", ":").parse().ok()?, &repo.parse().ok()?)
    }

    /// Returns the upstream repository whose imported images `repo` stores, if there is one.
    pub fn from_imported(repo: &RepoName) -> Option<UpstreamName> {
        let rest = repo.as_str().strip_prefix(IMPORTED_PREFIX)?;
        let name = UpstreamName::from_stored(&format!("{CACHED_PREFIX}{rest}").parse().ok()?)?;
        (name.imported().as_ref() == Some(repo)).then_some(name)
    }

    /// Returns the local repository for imported images, or `None` if its name would be too long.
    pub fn imported(&self) -> Option<RepoName> {
        format!("{IMPORTED_PREFIX}{}", self.stored.as_str().strip_prefix(CACHED_PREFIX)?).parse().ok()
    }

    /// Returns the registry host.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Returns the repository's name in the upstream registry.
    pub fn repo(&self) -> &RepoName {
        &self.repo
    }

    /// Returns the name under which this registry stores the repository: `f/<host>/<repository>`.
    pub fn as_stored(&self) -> &RepoName {
        &self.stored
    }
}

impl fmt::Display for UpstreamName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.host, self.repo)
    }
}

/// A local or upstream repository.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Repository {
    /// A repository of this registry.
    Local(RepoName),
    /// A repository of an upstream registry.
    Upstream(UpstreamName),
}

/// Converts a name under `f/` to its stored form. Clients may write the port as `:5000` and the host in any
/// case, but neither is valid in a repository name. Other names are returned unchanged.
pub fn normalized(name: &str) -> Cow<'_, str> {
    let host = name.strip_prefix(ROOT).and_then(|rest| rest.strip_prefix('/'));
    let Some((host, repo)) = host.and_then(|rest| rest.split_once('/')) else { return name.into() };
    match host.replace("__", ":").parse::<Host>() {
        Ok(host) => format!("{ROOT}/{}/{repo}", host.as_str().replace(':', "__")).into(),
        Err(_) => name.into(),
    }
}

#[cfg(test)]
mod tests;
