//! The settings of upstream registries, which the `config` module reads and validates.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use reqwest::Url;
use trow_api_spec::pattern::Pattern;
use trow_api_spec::{Host, UpstreamName};

/// The registry of `docker.io`.
const DOCKER_ENDPOINT: &str = "https://registry-1.docker.io";
/// The API that has the dates of its tags.
const DOCKER_HUB_API: &str = "https://hub.docker.com";

/// The settings of all upstreams.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UpstreamSettings {
    /// Whether upstream requests are disabled.
    pub offline: bool,
    /// The allow and deny lists, matched against `<host>/<repository>`.
    pub repositories: RepositoryFilter,
    /// The settings for hosts without their own section.
    pub defaults: HostSettings,
    /// The settings of hosts with their own section.
    pub hosts: BTreeMap<Host, HostSettings>,
    /// The repository name prefixes that map to hosts.
    pub prefixes: BTreeMap<String, Host>,
}

/// Allow and deny lists for repositories.
#[derive(Clone, Debug, PartialEq)]
pub struct RepositoryFilter {
    /// One of these must match.
    pub allow: Vec<Pattern>,
    /// None of these may match.
    pub deny: Vec<Pattern>,
}

/// The settings of one upstream.
#[derive(Clone, Debug, PartialEq)]
pub struct HostSettings {
    /// The registry's URL. Defaults to `https://<host>`, except for `docker.io`.
    pub endpoint: Option<Url>,
    /// The URL of Docker Hub's API, if the default is overridden. `Some(None)` disables its use.
    pub hub_api: Option<Option<Url>>,
    /// Whether plain HTTP is allowed.
    pub insecure: bool,
    /// Whether the registry may have a private address, or redirect to one.
    pub allow_private: bool,
    /// Whether a host name that does not resolve on this node may be sent to the forward proxy.
    pub allow_unresolved: bool,
    /// A PEM file with certificates to trust in addition to the system CAs.
    pub ca: Option<PathBuf>,
    /// A dockerconfigjson with credentials.
    pub auth_file: Option<PathBuf>,
    /// Additional token services that may receive the credentials, as `host` or `host:port`.
    pub realms: Vec<String>,
    /// Whether anonymous clients may pull content fetched with the credentials.
    pub public: bool,
    /// The allow and deny lists for this host's repositories.
    pub repositories: RepositoryFilter,
    /// How long a tag is served without revalidation.
    pub freshness: Duration,
    /// Whether a tag deleted upstream is also deleted from the cache.
    pub follow_deletes: bool,
    /// Whether the missing parts of pulled images and moved tags are downloaded in the background.
    pub prefetch: bool,
    /// Requests per second; 0 is no limit.
    pub rate: u64,
    /// The maximum number of concurrent requests.
    pub concurrency: u64,
    /// The timeout for connecting, for the response headers, and for each chunk of a body.
    pub timeout: Duration,
    /// The address that replaces the endpoint's host name.
    pub connect_to: Option<ConnectTo>,
    /// What the requests are for.
    pub purpose: Purpose,
}

/// The address at which a registry is reached, although its name resolves to another.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ConnectTo {
    /// The host name of the endpoint.
    pub name: String,
    /// The host name or IP address to connect to.
    pub host: url::Host,
    /// The port that replaces the endpoint's.
    pub port: Option<u16>,
}

/// The purpose of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The pull-through cache.
    Cache,
    /// Pulls that are relayed during a migration.
    Relay,
    /// Background replication. Requests wait for their turn, and leave a fifth of an announced quota to others.
    Background,
}

/// The effective settings for one repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveSettings {
    /// Whether the repository is allowed, or the reason why not.
    pub allowed: Result<(), String>,
    /// Whether upstream requests are disabled.
    pub offline: bool,
    /// How long a tag is served without revalidation.
    pub freshness: Duration,
    /// Whether a tag deleted upstream is also deleted from the cache.
    pub follow_deletes: bool,
    /// Whether the missing parts of pulled images and moved tags are downloaded in the background.
    pub prefetch: bool,
    /// Whether the repository is private: fetched with credentials that are not `public`.
    pub is_private: bool,
}

impl Default for RepositoryFilter {
    fn default() -> Self {
        RepositoryFilter { allow: vec![Pattern::anything()], deny: Vec::new() }
    }
}

impl Default for HostSettings {
    fn default() -> Self {
        HostSettings {
            endpoint: None,
            hub_api: None,
            insecure: false,
            allow_private: false,
            allow_unresolved: false,
            ca: None,
            auth_file: None,
            realms: Vec::new(),
            public: false,
            repositories: RepositoryFilter::default(),
            freshness: Duration::from_secs(300),
            follow_deletes: false,
            prefetch: true,
            rate: 0,
            concurrency: 32,
            timeout: Duration::from_secs(10),
            connect_to: None,
            purpose: Purpose::Cache,
        }
    }
}

impl UpstreamSettings {
    /// Returns the settings for `host`.
    pub fn for_host(&self, host: &Host) -> &HostSettings {
        self.hosts.get(host).unwrap_or(&self.defaults)
    }

    /// Returns the credential files, possibly with duplicates.
    pub(super) fn auth_files(&self) -> impl Iterator<Item = &Path> {
        let own = self.hosts.values().filter_map(|host| host.auth_file.as_deref());
        self.defaults.auth_file.as_deref().into_iter().chain(own)
    }

    /// Returns the certificate files, possibly with duplicates.
    pub(super) fn ca_files(&self) -> impl Iterator<Item = &Path> {
        self.hosts.values().filter_map(|host| host.ca.as_deref())
    }

    /// Returns whether a `deny` list names the repository.
    pub fn is_denylisted(&self, name: &UpstreamName) -> bool {
        let own = self.hosts.get(name.host());
        self.repositories.denies(&name.to_string())
            || own.is_some_and(|own| own.repositories.denies(name.repo().as_str()))
    }

    /// Checks that a repository is allowed.
    ///
    /// # Errors
    /// Returns a message for the client that names the setting, but not its patterns.
    pub fn allows(&self, name: &UpstreamName) -> Result<(), String> {
        let whole = name.to_string();
        self.repositories
            .allows(&whole, "upstream")
            .map_err(|why| format!("upstream {}: {why}", name.host()))?;
        let section = format!("upstream.{:?}", name.host().as_str());
        let own =
            self.hosts.get(name.host()).map(|own| own.repositories.allows(name.repo().as_str(), &section));
        own.unwrap_or(Ok(())).map_err(|why| format!("upstream {}: {why}", name.host()))
    }
}

impl RepositoryFilter {
    fn denies(&self, repository: &str) -> bool {
        self.deny.iter().any(|pattern| pattern.matches(repository))
    }

    fn allows(&self, repository: &str, section: &str) -> Result<(), String> {
        if self.denies(repository) {
            return Err(format!("pulling {repository} through this registry is denied ({section}.deny)"));
        }
        if !self.allow.iter().any(|pattern| pattern.matches(repository)) {
            return Err(format!("{repository} is not on the allow list of this registry ({section}.allow)"));
        }
        Ok(())
    }
}

impl HostSettings {
    /// Returns the URL of the registry that clients know as `host`.
    pub fn endpoint_of(&self, host: &Host) -> Option<Url> {
        let usual = || match host.is_docker() {
            true => DOCKER_ENDPOINT.parse().ok(),
            false => format!("https://{host}").parse().ok(),
        };
        self.endpoint.clone().or_else(usual)
    }

    /// Returns the URL of the API that has the dates of the tags on `host`, if there is one.
    pub fn hub_api_of(&self, host: &Host) -> Option<Url> {
        let usual = || DOCKER_HUB_API.parse().ok().filter(|_| host.is_docker() && self.endpoint.is_none());
        self.hub_api.clone().unwrap_or_else(usual)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> UpstreamName {
        let (host, repo) = text.split_once('/').unwrap();
        UpstreamName::new(host.parse().unwrap(), &repo.parse().unwrap()).unwrap()
    }

    fn patterns(texts: &[&str]) -> Vec<Pattern> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn deny_wins_and_both_levels_must_allow() {
        let own = RepositoryFilter {
            allow: patterns(&["library/*", "acme/**"]),
            deny: patterns(&["library/old-*"]),
        };
        let docker = HostSettings { repositories: own, ..HostSettings::default() };
        let settings = UpstreamSettings {
            repositories: RepositoryFilter {
                allow: patterns(&["docker.io/**", "ghcr.io/acme/*"]),
                deny: patterns(&["**/secret"]),
            },
            hosts: [("docker.io".parse().unwrap(), docker)].into(),
            ..UpstreamSettings::default()
        };
        for allowed in ["docker.io/nginx", "docker.io/acme/a/b", "ghcr.io/acme/app"] {
            assert_eq!(settings.allows(&name(allowed)), Ok(()), "{allowed}");
        }
        for (denied, rule) in [
            ("docker.io/old-nginx", "upstream.\"docker.io\".deny"),
            ("docker.io/other/app", "upstream.\"docker.io\".allow"),
            ("docker.io/acme/secret", "upstream.deny"),
            ("ghcr.io/acme/a/b", "upstream.allow"),
            ("ghcr.io/acme2/app", "upstream.allow"),
            ("docker.io.example.com/library/nginx", "upstream.allow"),
        ] {
            let why = settings.allows(&name(denied)).unwrap_err();
            assert!(why.contains(rule), "{denied}: {why}");
        }
    }

    #[test]
    fn docker_hubs_api_is_used_only_for_docker_hub_itself() {
        let api = |settings: &HostSettings, host: &str| {
            settings.hub_api_of(&host.parse().unwrap()).map(String::from)
        };
        let default = HostSettings::default();
        assert_eq!(api(&default, "docker.io").as_deref(), Some("https://hub.docker.com/"));
        assert_eq!(api(&default, "quay.io"), None);
        assert_eq!(
            api(
                &HostSettings { endpoint: "https://mirror.test".parse().ok(), ..default.clone() },
                "docker.io"
            ),
            None
        );
        assert_eq!(api(&HostSettings { hub_api: Some(None), ..default }, "docker.io"), None);
    }

    #[test]
    fn endpoints_are_where_registries_are_unless_said_otherwise() {
        let at = |settings: &HostSettings, host: &str| {
            settings.endpoint_of(&host.parse().unwrap()).unwrap().to_string()
        };
        let default = HostSettings::default();
        assert_eq!(at(&default, "docker.io"), "https://registry-1.docker.io/");
        assert_eq!(at(&default, "quay.io"), "https://quay.io/");
        assert_eq!(at(&default, "registry.example.com:5000"), "https://registry.example.com:5000/");
        let own = HostSettings { endpoint: "http://127.0.0.1:1/sub".parse().ok(), ..default };
        assert_eq!(at(&own, "docker.io"), "http://127.0.0.1:1/sub");
    }
}
