//! Reads the upstream settings: `[upstream]`, its per-host tables, and `[prefixes]`.
//!
//! A host's table inherits unset values from `[upstream]`.

mod patterns;

use std::path::PathBuf;

use trow_api_spec::Host;
use trow_api_spec::pattern::Pattern;
use trow_cache::upstream::{HostSettings, RepositoryFilter, UpstreamSettings, credentials};
use trow_raft_types::RepoName;
use trow_tls::trusted_certificates;

use super::address::{is_host, is_host_port};
use super::reader::{Reader, format_key};

/// The first component of cached repository names, which no prefix may use.
const ROOT: &str = trow_api_spec::upstream_name::ROOT;
/// The maximum value of `concurrency`.
const CONCURRENCY_MAX: u64 = 10_000;

/// Reads every setting.
pub(super) fn read(r: &mut Reader) -> UpstreamSettings {
    let default = UpstreamSettings::default();
    let everybody = shared(r, &["upstream"], &default.defaults);
    let tables = Vec::from_iter(r.tables("upstream"));
    let mut settings = UpstreamSettings {
        offline: r.or("upstream.offline", default.offline),
        repositories: repositories(r, &["upstream"], |pattern| patterns::global(pattern, &tables)),
        defaults: everybody,
        prefixes: r.map("prefixes"),
        ..default
    };
    for table in tables {
        let own = host(r, &table, &settings.defaults);
        let key = format_key(&["upstream".to_owned(), table.clone()]);
        match table.parse::<Host>() {
            Err(error) => r.problem(key, error.to_string()),
            Ok(host) => {
                if settings.hosts.insert(host.clone(), own).is_some() {
                    r.problem(key, format!("duplicates the table for {host}"));
                }
            }
        }
    }
    settings
}

/// Reads the settings that can be set both globally and per host.
fn shared(r: &mut Reader, at: &[&str], default: &HostSettings) -> HostSettings {
    let path = |key: &str| at.iter().chain(&[key]).map(|part| (*part).to_owned()).collect::<Vec<_>>();
    HostSettings {
        auth_file: file(r, &path("auth_file")).unwrap_or_else(|| default.auth_file.clone()),
        public: r.at(&path("public")).unwrap_or(default.public),
        freshness: r.at(&path("tag_ttl")).unwrap_or(default.freshness),
        follow_deletes: r.at(&path("follow_deletes")).unwrap_or(default.follow_deletes),
        prefetch: r.at(&path("prefetch")).unwrap_or(default.prefetch),
        allow_unresolved: r.at(&path("allow_unresolved")).unwrap_or(default.allow_unresolved),
        rate: r.at(&path("rate")).unwrap_or(default.rate),
        concurrency: r.at(&path("concurrency")).unwrap_or(default.concurrency),
        timeout: r.at(&path("timeout")).unwrap_or(default.timeout),
        ..HostSettings::default()
    }
}

fn host(r: &mut Reader, host: &str, everybody: &HostSettings) -> HostSettings {
    let at = ["upstream", host];
    let path = |key: &str| ["upstream".to_owned(), host.to_owned(), key.to_owned()];
    HostSettings {
        endpoint: r.at(&path("endpoint")),
        hub_api: r.at(&path("hub_api")),
        insecure: r.at(&path("insecure")).unwrap_or(false),
        allow_private: r.at(&path("allow_private")).unwrap_or(false),
        ca: file(r, &path("ca")).unwrap_or(None),
        realms: r.at(&path("realms")).unwrap_or_default(),
        repositories: repositories(r, &at, |pattern| patterns::of_host(host, pattern)),
        ..shared(r, &at, everybody)
    }
}

/// Reads the allow and deny lists. `normalize` turns a pattern into the form that names are matched in.
fn repositories(
    r: &mut Reader,
    at: &[&str],
    normalize: impl Fn(&str) -> Result<Pattern, patterns::Unmatchable>,
) -> RepositoryFilter {
    let path = |key: &str| at.iter().chain(&[key]).map(|part| (*part).to_owned()).collect::<Vec<_>>();
    let mut list = |key: &str| {
        let written = r.at::<Vec<Pattern>>(&path(key))?;
        let read = |pattern: &Pattern| {
            let normalized = normalize(&pattern.to_string());
            normalized.map_err(|why| r.problem(format_key(&path(key)), format!("\"{pattern}\" {why}"))).ok()
        };
        Some(written.iter().filter_map(read).collect())
    };
    let default = RepositoryFilter::default();
    RepositoryFilter {
        allow: list("allow").unwrap_or(default.allow),
        deny: list("deny").unwrap_or(default.deny),
    }
}

/// Reads a file path. An empty string means no file, even if `[upstream]` sets one.
pub(super) fn file(r: &mut Reader, path: &[String]) -> Option<Option<PathBuf>> {
    let text: String = r.at(path)?;
    Some((!text.is_empty()).then(|| text.into()))
}

/// Validates these settings and the files that they refer to. `hostnames` are this registry's own names.
pub(super) fn check(upstream: &UpstreamSettings, hostnames: &[String], r: &mut Reader) {
    limits(r, &["upstream"], &upstream.defaults, None);
    if let Some(Err(why)) = upstream.defaults.auth_file.as_deref().map(credentials::read) {
        r.problem("upstream.auth_file", why);
    }
    for (host, own) in &upstream.hosts {
        check_host(r, &["upstream", host.as_str()], own, Some(&upstream.defaults));
    }
    check_prefixes(upstream, hostnames, r);
}

/// Validates the table `at` of one registry. `inherited` are its defaults, which are validated separately.
pub(super) fn check_host(r: &mut Reader, at: &[&str], own: &HostSettings, inherited: Option<&HostSettings>) {
    let key =
        |key: &str| format_key(&at.iter().chain(&[key]).map(|part| (*part).to_owned()).collect::<Vec<_>>());
    if own.endpoint.as_ref().is_some_and(|url| url.scheme() == "http") && !own.insecure {
        r.problem(key("endpoint"), "uses plain HTTP: set insecure = true to allow this");
    }
    if own.hub_api.iter().flatten().any(|url| url.scheme() == "http") && !own.insecure {
        r.problem(key("hub_api"), "uses plain HTTP: set insecure = true to allow this");
    }
    limits(r, at, own, inherited);
    if let Some(Err(why)) = own.ca.as_deref().map(trusted_certificates::read) {
        r.problem(key("ca"), why);
    }
    let own_file =
        own.auth_file.as_deref().filter(|_| inherited.is_none_or(|all| own.auth_file != all.auth_file));
    if let Some(Err(why)) = own_file.map(credentials::read) {
        r.problem(key("auth_file"), why);
    }
    for realm in own.realms.iter().filter(|realm| !is_host(realm) && !is_host_port(realm)) {
        r.problem(
            key("realms"),
            format!("expected a token service host with an optional port, not {realm:?}"),
        );
    }
}

/// Validates the prefixes that map to registries.
pub(super) fn check_prefixes(upstream: &UpstreamSettings, hostnames: &[String], r: &mut Reader) {
    for (prefix, host) in &upstream.prefixes {
        let key = format_key(&["prefixes".to_owned(), prefix.clone()]);
        if hostnames.iter().any(|own| own.parse().is_ok_and(|own: Host| own == *host)) {
            r.problem(key.clone(), format!("{host} is this registry, according to server.hostnames"));
        }
        if prefix == ROOT {
            r.problem(key, format!("{ROOT}/ is reserved for upstream repositories: choose another name"));
        } else if prefix.parse::<RepoName>().is_err() || prefix.contains('/') {
            r.problem(key, "is not a valid repository name component");
        }
    }
}

/// Validates the limits in the table `at`. A value inherited from `[upstream]` is reported only there.
fn limits(r: &mut Reader, at: &[&str], host: &HostSettings, everybody: Option<&HostSettings>) {
    let key =
        |key: &str| format_key(&at.iter().chain(&[key]).map(|part| (*part).to_owned()).collect::<Vec<_>>());
    let is_own =
        |same: fn(&HostSettings, &HostSettings) -> bool| everybody.is_none_or(|all| !same(host, all));
    if !(1..=CONCURRENCY_MAX).contains(&host.concurrency) && is_own(|a, b| a.concurrency == b.concurrency) {
        r.problem(key("concurrency"), format!("expected 1 to {CONCURRENCY_MAX} concurrent requests"));
    }
    if host.timeout.is_zero() && is_own(|a, b| a.timeout == b.timeout) {
        r.problem(key("timeout"), "must be more than 0s");
    }
}
