//! The keys of a dockerconfigjson. Each matches a registry, or the repositories below a path in it.
//!
//! Wildcard keys (`*.registry.example/images`) are matched as in the kubelet. The host must have the same
//! number of labels and the same port, `*` matches within one label, and the repository name must start with
//! the key's path. A key without wildcards matches one registry, and only whole path components.

use std::fmt;

use trow_api_spec::{Host, UpstreamName};

/// The characters that make a key a wildcard pattern.
pub(in super::super) const WILDCARDS: [char; 2] = ['*', '['];

/// A parsed key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct RegistryPattern {
    host: HostPattern,
    /// The repository path prefix. If empty, all repositories match.
    path: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum HostPattern {
    Exact(Host),
    Wildcard { text: String, labels: Vec<Vec<Part>>, port: Option<String> },
}

/// A part of the pattern for a label.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    /// Any characters, or none.
    Any,
    /// One character that is in these ranges, or outside them if `inside` is false.
    One { ranges: Vec<(u8, u8)>, inside: bool },
}

impl RegistryPattern {
    /// Parses keys such as `registry.example.com/team`, `https://index.docker.io/v1/` and `*.example.com`.
    pub(in super::super) fn parse(key: &str) -> Option<RegistryPattern> {
        let rest = key.strip_prefix("https://").or_else(|| key.strip_prefix("http://")).unwrap_or(key);
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        if host.contains(WILDCARDS) {
            let host = HostPattern::wildcard(&host.to_ascii_lowercase())?;
            let path = path.strip_prefix("v1/").or_else(|| path.strip_prefix("v2/")).unwrap_or(path);
            return Some(RegistryPattern { host, path: path.to_owned() });
        }
        let path = path.trim_end_matches('/');
        let path = if matches!(path, "v1" | "v2") { "" } else { path };
        Some(RegistryPattern { host: HostPattern::Exact(host.parse().ok()?), path: path.to_owned() })
    }

    pub(in super::super) fn has_wildcard(&self) -> bool {
        matches!(self.host, HostPattern::Wildcard { .. })
    }

    pub(in super::super) fn covers(&self, name: &UpstreamName) -> bool {
        let below = name.repo().as_str().strip_prefix(self.path.as_str());
        match &self.host {
            HostPattern::Exact(host) => {
                let is_component =
                    |rest: &str| self.path.is_empty() || rest.is_empty() || rest.starts_with('/');
                host == name.host() && below.is_some_and(is_component)
            }
            HostPattern::Wildcard { labels, port, .. } => {
                let (host, named_port) = match name.host().as_str().split_once(':') {
                    Some((host, port)) => (host, Some(port)),
                    None => (name.host().as_str(), None),
                };
                below.is_some()
                    && port.as_deref() == named_port
                    && host.split('.').count() == labels.len()
                    && host.split('.').zip(labels).all(|(label, pattern)| matches(pattern, label.as_bytes()))
            }
        }
    }

    /// Returns a sort key that orders patterns as the kubelet does: exact hosts before wildcards, then longer
    /// paths within a registry.
    pub(super) fn precedence(&self) -> impl Ord + use<> {
        std::cmp::Reverse((!self.has_wildcard(), self.to_string()))
    }
}

impl fmt::Display for RegistryPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            HostPattern::Exact(host) => write!(f, "{host}")?,
            HostPattern::Wildcard { text, .. } => f.write_str(text)?,
        }
        if self.path.is_empty() { Ok(()) } else { write!(f, "/{}", self.path) }
    }
}

impl HostPattern {
    fn wildcard(text: &str) -> Option<HostPattern> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        };
        if port.is_some_and(|port| port.parse::<u16>().is_err()) {
            return None;
        }
        let labels = host.split('.').map(label_pattern).collect::<Option<_>>()?;
        Some(HostPattern::Wildcard { text: text.to_owned(), labels, port: port.map(str::to_owned) })
    }
}

/// Parses the pattern for a label: `*` is any characters, `[a-c]` and `[^a-c]` are one.
fn label_pattern(label: &str) -> Option<Vec<Part>> {
    let (mut parts, mut rest) = (Vec::new(), label);
    while let Some(first) = rest.chars().next() {
        match first {
            '*' => parts.push(Part::Any),
            '[' => {
                let (set, after) = rest[1..].split_once(']')?;
                let (set, inside) = set.strip_prefix('^').map_or((set, true), |set| (set, false));
                parts.push(Part::One { ranges: ranges(set.as_bytes())?, inside });
                rest = after;
                continue;
            }
            'a'..='z' | '0'..='9' | '-' => {
                parts.push(Part::One { ranges: vec![(first as u8, first as u8)], inside: true });
            }
            _ => return None,
        }
        rest = &rest[1..];
    }
    (!parts.is_empty()).then_some(parts)
}

fn ranges(mut set: &[u8]) -> Option<Vec<(u8, u8)>> {
    let mut ranges = Vec::new();
    while let [first, rest @ ..] = set {
        let (last, rest) = match rest {
            [b'-', last, rest @ ..] => (last, rest),
            _ => (first, rest),
        };
        ranges.push((*first, *last));
        set = rest;
    }
    (!ranges.is_empty()).then_some(ranges)
}

/// Returns whether the whole label matches. Backtracks only to the last `*`, so no key can make this slow.
fn matches(pattern: &[Part], label: &[u8]) -> bool {
    let (mut part, mut at, mut star) = (0, 0, None);
    while at < label.len() {
        match pattern.get(part) {
            Some(Part::Any) => {
                part += 1;
                star = Some((part, at));
            }
            Some(Part::One { ranges, inside })
                if ranges.iter().any(|(from, to)| (*from..=*to).contains(&label[at])) == *inside =>
            {
                (part, at) = (part + 1, at + 1);
            }
            _ => {
                let Some((after, from)) = star else { return false };
                star = Some((after, from + 1));
                (part, at) = (after, from + 1);
            }
        }
    }
    pattern[part..].iter().all(|part| *part == Part::Any)
}
