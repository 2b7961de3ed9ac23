//! Finds settings that are valid, but are ignored or probably a mistake.
//!
//! These are warnings, because a configuration that an earlier version accepted must still start.

use std::path::Path;

use trow_api_policy::duration;
use trow_auth::users;
use trow_tls::{pem, watch};

use super::reader::{ConfigError, Reader, format_key};
use super::tree::Config;

/// The durations that are usually much shorter than a month, so that `M` is probably meant as minutes.
const SHORT_PERIODS: [&str; 13] = [
    "server.shutdown_timeout",
    "webhook.max_staleness",
    "cluster.rollback_window",
    "repair.grace",
    "gc.grace",
    "gc.interval",
    "uploads.expiry",
    "auth.token_ttl",
    "auth.session_ttl",
    "auth.sso.recheck_interval",
    "auth.sso.grace",
    ".tag_ttl",
    ".timeout",
];

/// The endings of the settings that name a certificate file.
const CERTIFICATE_FILES: [&str; 4] = [".tls.cert", ".client_ca", ".ca", ".ca_file"];

/// Returns all warnings.
pub(super) fn warnings(config: &Config, r: &Reader) -> Vec<ConfigError> {
    let units = r.texts().filter_map(|(key, text)| Some(r.describe(key, unclear_unit(key, text)?)));
    let ignored =
        ignored(config).into_iter().map(|(key, why)| r.describe(&key, format!("is ignored, because {why}")));
    let proxies = r.proxies();
    let proxies = proxies.warnings().iter().map(|(variable, why)| r.describe(variable, why));
    let files = r.texts().filter_map(|(key, path)| {
        Some(r.describe(key, skipped_certificates(key, path).or_else(|| secret_with_bom(key, path))?))
    });
    let users = config.auth.htpasswd.as_deref().and_then(|path| users::read(path).ok());
    let users = users.as_ref().and_then(users::name_warning).map(|why| r.describe("auth.htpasswd", why));
    let scans = config.scan.repos.iter().filter_map(|pattern| upstream_without_prefix(&pattern.to_string()));
    let scans = scans.map(|why| r.describe("scan.repos", why));
    units.chain(ignored).chain(proxies).chain(files).chain(users).chain(scans).collect()
}

/// A pushed repository may start with a domain too, so this is only probably a mistake.
fn upstream_without_prefix(pattern: &str) -> Option<String> {
    pattern.split_once('/').filter(|(first, _)| first.contains('.') && !first.contains('*'))?;
    Some(format!("{pattern:?} matches only pushed repositories: for cached images, write \"f/{pattern}\""))
}

fn skipped_certificates(key: &str, path: &str) -> Option<String> {
    CERTIFICATE_FILES.iter().find(|suffix| key.ends_with(**suffix))?;
    let skipped = pem::skipped(&watch::read(Path::new(path)).ok()?);
    (skipped > 0).then(|| {
        format!("{skipped} PEM block(s) in {path} are ignored: each must be a complete -----BEGIN CERTIFICATE----- block")
    })
}

/// The mark is not stripped, because that would change the signatures that a sink already accepts.
fn secret_with_bom(key: &str, path: &str) -> Option<String> {
    let has_bom = key.ends_with(".secret_file")
        && watch::read(Path::new(path)).ok()?.starts_with("\u{feff}".as_bytes());
    has_bom.then(|| {
        format!("{path} starts with a byte order mark, which becomes part of the secret: save it without one")
    })
}

fn unclear_unit(key: &str, text: &str) -> Option<String> {
    SHORT_PERIODS.iter().find(|short| key.ends_with(**short))?;
    duration::month_warning(text)
}

/// Returns the settings that have no effect, each with the reason.
fn ignored(config: &Config) -> Vec<(String, &'static str)> {
    let (webhook, kubernetes) = (&config.webhook, &config.kubernetes);
    let mut found = Vec::new();
    let mut add = |key: &str, is_ignored: bool, why| found.extend(is_ignored.then(|| (key.to_owned(), why)));
    for (key, is_set) in [
        ("webhook.tls.cert", webhook.tls.is_some()),
        ("webhook.client_ca", webhook.client_ca.is_some()),
        ("webhook.hostnames", !webhook.hostnames.is_empty()),
    ] {
        add(key, is_set && webhook.listen.is_none(), "webhook.listen is not set");
    }
    for (key, value) in [("kubernetes.pod", &kubernetes.pod), ("kubernetes.namespace", &kubernetes.namespace)]
    {
        add(key, !value.is_empty() && kubernetes.statefulset.is_empty(), "kubernetes.statefulset is not set");
    }
    for sink in &config.events {
        let key = format_key(&["events", &sink.name, "ca_file"].map(str::to_owned));
        add(&key, sink.ca_file.is_some() && sink.url.expose().scheme() == "http", "the URL uses plain HTTP");
    }
    found
}
