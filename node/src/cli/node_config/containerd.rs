//! containerd: a directory with a `hosts.toml` for each upstream registry.
//!
//! containerd falls back to the upstream registry if no mirror has the image, unless the registry is strict.
//! Nothing is pushed to a mirror.

use std::fmt::Write as _;

use super::arguments::{Mirror, Upstream};
use super::config_file::{ConfigFile, Existing, Settings};

pub(super) const DIRECTORY: &str = "/etc/containerd/certs.d";

/// The manual steps. They name no path, because `--write` can be any directory, and in a Pod it differs from
/// the host path.
pub(super) const MANUAL_STEPS: [&str; 5] = [
    "containerd reads these files on every pull, so no restart is needed",
    "config_path in containerd's config.toml must list only the host's directory for these files: with containerd 2's \
     default of two directories, its transfer service silently ignores mirrors",
    "in containerd 2, set config_path under plugins.\"io.containerd.cri.v1.images\".registry and \
     plugins.\"io.containerd.transfer.v1.local\"; in containerd 1, under \
     plugins.\"io.containerd.grpc.v1.cri\".registry; restart containerd if you changed it",
    "before you set config_path, remove any registry.mirrors and registry.configs.HOST.tls tables from config.toml: with \
     both, containerd does not load its CRI plugin",
    "Trow's own image must be available while Trow is down: keep the upstream in these files as a fallback",
];

/// The consequences of `--strict`.
pub(super) const STRICT_WARNING: &str = "images from a --strict registry cannot be pulled while Trow is down, and \
    Pods' pull secrets for it are not used: the pause, kube-proxy and network plugin images must come from elsewhere";

/// Tells Trow that containerd does not pull from the upstream registry after an error.
const STRICT_HEADER: &str = "Trow-Strict-Mirror = \"1\"";

/// Tells Trow to respond with a challenge if it denies the host's account, so that containerd tries the Pod's.
const HOST_LOGIN_HEADER: &str = "Trow-Host-Login = \"1\"";

/// The file that containerd reads in the directory of each registry.
pub(super) const HOSTS: &str = "hosts.toml";
/// The CA file, next to the `hosts.toml` that references it.
pub(super) const CA: &str = "trow-ca.crt";
/// The time after which containerd gives up on an unreachable mirror and tries the next. Every request of a
/// pull waits this long, so it is short when the upstream registry is a fallback. Versions before 2.1 ignore
/// the key and wait 30 s.
const DIAL_TIMEOUT: &str = "200ms";
/// The dial timeout for images that have no fallback.
const HOSTED_DIAL_TIMEOUT: &str = "1s";

pub(super) fn files(settings: &Settings) -> Vec<ConfigFile> {
    let upstreams = settings.upstreams.iter().map(|upstream| upstream_hosts(upstream, settings));
    let mut headers = login(settings);
    headers.extend(settings.authorization.as_ref().map(|_| HOST_LOGIN_HEADER.to_owned()));
    let own_hosts = || without_fallback("# These images exist only in Trow.", settings, &headers);
    let own = settings.hostnames.iter().map(|host| (host.to_string(), own_hosts()));
    upstreams.chain(own).flat_map(|(dir, text)| in_directory(&dir, text, settings)).collect()
}

/// Returns the directory name and `hosts.toml` of an upstream registry.
fn upstream_hosts(upstream: &Upstream, settings: &Settings) -> (String, String) {
    let (dir, server) = match upstream {
        Upstream::Default => ("_default".to_owned(), None),
        Upstream::Named { host, .. } if host.is_docker() => {
            (host.to_string(), Some("https://registry-1.docker.io".to_owned()))
        }
        Upstream::Named { host, plain } => {
            let scheme = if *plain { "http" } else { "https" };
            (host.to_string(), Some(format!("{scheme}://{host}")))
        }
    };
    if settings.strict.iter().any(|strict| strict.host() == upstream.host()) {
        let start = "# The registry itself is not a fallback.\ncapabilities = [\"pull\", \"resolve\"]";
        let headers = [login(settings), vec![STRICT_HEADER.to_owned()]].concat();
        return (dir, without_fallback(start, settings, &headers));
    }
    let mut text = settings.heading.clone();
    match server {
        Some(server) => {
            let _ = writeln!(text, "# Fallback if no mirror has the image.\nserver = {}", quoted(&server));
        }
        None => text.push_str(
            "# Applies to every registry without its own directory. The registry itself is the fallback.\n",
        ),
    }
    hosts(&mut text, settings, DIAL_TIMEOUT, &login(settings));
    (dir, text)
}

/// Returns a `hosts.toml` that begins with `start` and names only Trow. Without a `server`, containerd would fall back
/// to the image's host name.
fn without_fallback(start: &str, settings: &Settings, headers: &[String]) -> String {
    let mut text = format!("{}{start}\n", settings.heading);
    if let Some(mirror) = settings.mirrors.first() {
        let _ = writeln!(text, "server = {}", quoted(&mirror.to_string()));
        if mirror.tls && settings.ca.is_some() {
            let _ = writeln!(text, "ca = {}", quoted(CA));
        }
    }
    if !headers.is_empty() {
        let _ = write!(text, "\n[header]\n  {}\n", headers.join("\n  "));
    }
    hosts(&mut text, settings, HOSTED_DIAL_TIMEOUT, headers);
    text
}

/// Returns the lines of a `header` table that log in to Trow, if any.
fn login(settings: &Settings) -> Vec<String> {
    settings.authorization.iter().map(|value| format!("Authorization = {}", quoted(value))).collect()
}

fn in_directory(dir: &str, text: String, settings: &Settings) -> Vec<ConfigFile> {
    let hosts = ConfigFile {
        secret: settings.authorization.is_some(),
        ..ConfigFile::new(format!("{dir}/{HOSTS}"), text, Existing::ReplaceOwn)
    };
    let ca = settings.ca.as_ref().filter(|_| settings.mirrors.iter().any(|mirror| mirror.tls));
    let ca = ca.map(|pem| ConfigFile::new(format!("{dir}/{CA}"), pem.clone(), Existing::Replace));
    // Write the CA first, since hosts.toml references it.
    ca.into_iter().chain([hosts]).collect()
}

/// Appends the mirrors.
fn hosts(text: &mut String, settings: &Settings, dial: &str, headers: &[String]) {
    let Settings { mirrors, .. } = settings;
    if !mirrors.iter().any(Mirror::is_ipv6) {
        for mirror in mirrors {
            table(text, &format!("host.{}", quoted(&mirror.to_string())), mirror, settings, dial, headers);
        }
        return;
    }
    // No single spelling of an IPv6 mirror works with both major versions. containerd 1 rejects brackets in a table
    // header and does not decode escapes there, and containerd 2 finds mirrors only by their table headers. Each
    // version therefore gets its own list, which the other one skips. `/v2` is the default path, and keeps the
    // keys distinct.
    text.push_str("\n# For containerd 1, which cannot parse an IPv6 address in a table header.\n[host]\n");
    for mirror in mirrors {
        let key = quoted(&format!("{mirror}/v2"));
        let header = headers.iter().map(|line| format!("header.{line}"));
        for line in options(mirror, settings, dial).into_iter().chain(header) {
            let _ = writeln!(text, "  {key}.{line}");
        }
    }
    text.push_str("\n# The same mirrors for containerd 2. The escapes hide them from containerd 1.");
    for mirror in mirrors {
        let url = quoted(&mirror.to_string()).replace('[', "\\u005B").replace(']', "\\u005D");
        table(text, &format!("\"\\u0068ost\".{url}"), mirror, settings, dial, headers);
    }
}

/// Appends the table `key` for a mirror.
fn table(text: &mut String, key: &str, mirror: &Mirror, settings: &Settings, dial: &str, headers: &[String]) {
    let _ = writeln!(text, "\n[{key}]");
    for line in options(mirror, settings, dial) {
        let _ = writeln!(text, "  {line}");
    }
    if !headers.is_empty() {
        let _ = write!(text, "  [{key}.header]\n    {}\n", headers.join("\n    "));
    }
}

fn options(mirror: &Mirror, settings: &Settings, dial: &str) -> Vec<String> {
    let always =
        ["capabilities = [\"pull\", \"resolve\"]".to_owned(), format!("dial_timeout = {}", quoted(dial))];
    let ca = (mirror.tls && settings.ca.is_some()).then(|| format!("ca = {}", quoted(CA)));
    always.into_iter().chain(ca).collect()
}

/// Quotes `text` as a TOML string.
fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}
