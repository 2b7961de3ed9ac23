//! Names of upstream registries and their repositories.
//!
//! An upstream's repository can be asked for with `ns=`, below `f/` or below a prefix. Here it always has the same
//! name: `f/<host>/<repository>`, with `library/` for official images of docker.io. The port is written as `__5000`,
//! since names of repositories have no colon and names of hosts no underscore.

use std::borrow::Cow;
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::sync::Arc;

use trow_raft_types::RepoName;

/// The first component of the names of all upstream repositories.
pub const ROOT: &str = "f";
/// Docker Hub. Its official images lie below `library/`.
const DOCKER: &str = "docker.io";
/// Other names of Docker Hub that clients send.
const DOCKER_ALIASES: [&str; 3] = ["index.docker.io", "registry-1.docker.io", "registry.hub.docker.com"];

/// Registries where every repository belongs to an organisation, whose name comes first.
const WITH_ORGANISATIONS: [&str; 6] =
    [DOCKER, "gcr.io", "ghcr.io", "public.ecr.aws", "quay.io", "registry.gitlab.com"];

/// An upstream registry as clients call it: a host name in lower case or an IPv4 address, perhaps with a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Host(Arc<str>);

/// The text is not the name of a registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected a registry host name or IPv4 address with an optional port, such as docker.io or \
     registry.example.com:5000"
)]
pub struct InvalidHost;

impl Host {
    /// As text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// How the names of all its repositories begin here: `f/<host>/`.
    pub fn stored_prefix(&self) -> String {
        format!("{ROOT}/{}/", self.0.replace(':', "__"))
    }

    /// Whether it is Docker Hub.
    pub fn is_docker(&self) -> bool {
        &*self.0 == DOCKER
    }

    /// Whether none of its repositories has a name of one component; for docker.io clients add `library/`.
    pub(crate) fn has_only_organisations(&self) -> bool {
        WITH_ORGANISATIONS.contains(&&*self.0)
    }

    /// The full name of a repository that people call `repo`: with `library/` for official images of docker.io. None if
    /// that is too long.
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
        // Some resolvers read 127.1 or 0x7f.1 as 127.0.0.1. An address must have one spelling, or rules would miss it.
        if is_number(name.rsplit('.').next().unwrap_or(name)) && name.parse::<Ipv4Addr>().is_err() {
            return Err(InvalidHost);
        }
        let name = if port.is_none() && DOCKER_ALIASES.contains(&name) { DOCKER } else { &*lower };
        Ok(Host(name.into()))
    }
}

/// Whether a label is numeric, which makes the host an IP address and not a name.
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
    /// The repository that clients call `repo` at `host`. None if the whole is too long for a name here.
    pub fn new(host: Host, repo: &RepoName) -> Option<UpstreamName> {
        let repo = host.with_library(repo)?;
        let stored = format!("{}{repo}", host.stored_prefix()).parse().ok()?;
        Some(UpstreamName { host, repo, stored })
    }

    /// The upstream repository that is stored as `stored`, if there is one.
    pub fn of_stored(stored: &RepoName) -> Option<UpstreamName> {
        let rest = stored.as_str().strip_prefix(ROOT)?.strip_prefix('/')?;
        let (host, repo) = rest.split_once('/')?;
        UpstreamName::new(host.replace("__", ":").parse().ok()?, &repo.parse().ok()?)
    }

    /// The registry.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// The repository's name at the registry.
    pub fn repo(&self) -> &RepoName {
        &self.repo
    }

    /// The repository's name in this registry, as it is stored: `f/<host>/<repository>`.
    pub fn as_stored(&self) -> &RepoName {
        &self.stored
    }
}

impl fmt::Display for UpstreamName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.host, self.repo)
    }
}

/// A repository, of this registry or of an upstream.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Repository {
    /// One of our own.
    Own(RepoName),
    /// One of an upstream.
    Upstream(UpstreamName),
}

/// Writes a name below `f/` in the form in which it is stored: clients write the registry's port as `:5000` and its
/// name in any case, neither of which a repository's name allows. Other names are returned as they are.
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
