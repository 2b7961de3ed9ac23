//! Which lines somebody wants.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use trow_api_spec::pattern::{InvalidPattern, Pattern};
use trow_raft_types::request::wildcard_match;

use super::line::{Line, PREFIX, kind};
use crate::clock::millis;

/// A line must meet all of it. What is empty asks for nothing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Filter {
    /// The earliest time, in milliseconds since 1970.
    pub since: u64,
    /// A name, in which `*` stands for any part.
    pub who: Option<String>,
    /// The repository.
    pub repo: Option<RepoFilter>,
    /// Whole types, see [`types`].
    pub types: Vec<String>,
}

/// A pattern of repositories.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct RepoFilter(Pattern);

impl TryFrom<String> for RepoFilter {
    type Error = InvalidPattern;

    fn try_from(text: String) -> Result<Self, InvalidPattern> {
        // The port of another registry is written so in the names of its repositories.
        let has_host = text.starts_with("f/");
        if has_host { text.replacen(':', "__", 1) } else { text }.parse().map(RepoFilter)
    }
}

impl From<RepoFilter> for String {
    fn from(pattern: RepoFilter) -> String {
        pattern.0.to_string()
    }
}

impl RepoFilter {
    /// Whether the line is about such a repository.
    pub fn matches(&self, line: &Line<'_>) -> bool {
        !line.data.repository.is_empty() && self.0.matches(&line.data.repository)
    }
}

impl Filter {
    /// Whether the line is wanted. A gap may hide anything, so only its time counts.
    pub fn matches(&self, line: &Line<'_>) -> bool {
        let is_about_it = || {
            self.wants(&line.kind)
                && self.who.as_ref().is_none_or(|who| wildcard_match(who, &line.data.who))
                && self.repo.as_ref().is_none_or(|repo| repo.matches(line))
        };
        (line.kind == kind::GAP || is_about_it()) && line.millis() >= self.since
    }

    /// Whether lines of this type may be wanted.
    pub fn wants(&self, kind: &str) -> bool {
        self.types.is_empty() || self.types.iter().any(|wanted| wanted == kind)
    }
}

/// Those of `all` types that `written` names, such as `image.pushed` or `image.*`.
///
/// # Errors
/// It names none.
pub fn types(written: &str, all: &[&[&str]]) -> Result<Vec<String>, String> {
    fn short(kind: &str) -> &str {
        kind.strip_prefix(PREFIX).unwrap_or(kind)
    }
    let all = all.concat();
    let named = all.iter().filter(|kind| wildcard_match(short(written), short(kind)));
    let named: Vec<String> = named.map(|kind| (*kind).to_owned()).collect();
    if named.is_empty() {
        let all: Vec<&str> = all.into_iter().map(short).collect();
        return Err(format!("{written:?} is not one of {}", all.join(", ")));
    }
    Ok(named)
}

/// The types that `written` names.
pub fn any_types(written: &str) -> Result<Vec<String>, String> {
    types(written, &[kind::CHANGES, kind::REQUESTS, &[kind::GAP]])
}

/// Reads how long ago or when, as milliseconds since 1970.
pub fn since(text: &str) -> Result<u64, String> {
    let ago = humantime::parse_duration(text).map(|ago| SystemTime::now().checked_sub(ago).map_or(0, millis));
    let at = || [text, &format!("{text}T00:00:00Z")].iter().find_map(|at| humantime::parse_rfc3339(at).ok());
    ago.ok().or_else(|| at().map(millis)).ok_or_else(|| {
        format!("expected a duration such as 24h, or a time in UTC such as 2026-12-18 or 2026-12-18T18:00:00Z, not {text:?}")
    })
}
