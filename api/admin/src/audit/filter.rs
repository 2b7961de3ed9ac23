//! Filters for audit records.

use std::collections::HashSet;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trow_api_spec::pattern::{InvalidPattern, Pattern};
use trow_raft_types::clock::millis;
use trow_raft_types::name::{CACHED_PREFIX, IMPORTED_PREFIX};
use trow_raft_types::request::wildcard_match;

use super::record::{AuditRecord, PREFIX, kind};

/// Criteria that a record must all match. An empty criterion matches every record.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Filter {
    /// The earliest time, in milliseconds since the Unix epoch.
    pub since: u64,
    /// A user name, in which `*` is a wildcard.
    pub who: Option<String>,
    /// A repository pattern.
    pub repo: Option<RepoFilter>,
    /// Fully qualified record types. See [`expand_types`].
    pub types: Vec<String>,
}

/// A repository name pattern.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct RepoFilter(Pattern);

impl TryFrom<String> for RepoFilter {
    type Error = InvalidPattern;

    fn try_from(text: String) -> Result<Self, InvalidPattern> {
        // Cached repository names encode the upstream registry's port as `host__port`.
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
    /// Returns whether the record refers to a matching repository. An imported image also matches by its upstream name.
    pub fn matches(&self, line: &AuditRecord<'_>) -> bool {
        let repo = &line.data.repository;
        let matches_upstream = |rest| self.0.matches(&format!("{CACHED_PREFIX}{rest}"));
        !repo.is_empty()
            && (self.0.matches(repo) || repo.strip_prefix(IMPORTED_PREFIX).is_some_and(matches_upstream))
    }
}

impl Filter {
    /// Returns whether the record matches. A gap could hide any record, so only its time is checked.
    pub fn matches(&self, line: &AuditRecord<'_>) -> bool {
        let is_about_it = || {
            self.matches_type(&line.kind)
                && self.who.as_ref().is_none_or(|who| wildcard_match(who, &line.data.who))
                && self.repo.as_ref().is_none_or(|repo| repo.matches(line))
        };
        (line.kind == kind::GAP || is_about_it()) && line.millis() >= self.since
    }

    /// Returns whether records of this type can match.
    pub fn matches_type(&self, kind: &str) -> bool {
        self.types.is_empty() || self.types.iter().any(|wanted| wanted == kind)
    }
}

/// Returns the types in `all` that match the pattern `written`, such as `image.pushed` or `image.*`.
///
/// # Errors
/// Fails if no type matches.
pub fn expand_types(written: &str, all: &[&[&str]]) -> Result<Vec<String>, String> {
    fn short(kind: &str) -> &str {
        kind.strip_prefix(PREFIX).unwrap_or(kind)
    }
    let mut all = all.concat();
    let mut seen = HashSet::new();
    all.retain(|kind| seen.insert(*kind));
    let named = all.iter().filter(|kind| wildcard_match(short(written), short(kind)));
    let named: Vec<String> = named.map(|kind| (*kind).to_owned()).collect();
    if named.is_empty() {
        let all: Vec<&str> = all.into_iter().map(short).collect();
        return Err(format!("{written:?} is not one of {}", all.join(", ")));
    }
    Ok(named)
}

/// Parses `written` into the event types that it selects.
pub fn parse_types(written: &str) -> Result<Vec<String>, String> {
    expand_types(written, &[kind::CHANGES, kind::REQUESTS, &[kind::GAP]])
}

/// Parses a duration before now, or a timestamp, into Unix milliseconds.
pub fn parse_since(text: &str) -> Result<u64, String> {
    let ago = trow_api_policy::duration::parse(text)
        .map(|ago| SystemTime::now().checked_sub(ago).map_or(0, millis));
    let at = || [text, &format!("{text}T00:00:00Z")].iter().find_map(|at| humantime::parse_rfc3339(at).ok());
    // An unescaped `+` in a query becomes a space.
    let with_offset = || OffsetDateTime::parse(&text.replace(' ', "+"), &Rfc3339).ok().map(SystemTime::from);
    ago.ok().or_else(|| at().or_else(with_offset).map(millis)).ok_or_else(|| {
        format!("expected a duration such as 24h, or a time in UTC such as 2026-12-18 or 2026-12-18T18:00:00Z, not {text:?}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_can_have_an_offset_even_if_a_query_turns_its_plus_into_a_space() {
        for text in ["2026-12-27T01:00:00+01:00", "2026-12-27T01:00:00 01:00", "2026-12-26T19:00:00-05:00"] {
            assert_eq!(parse_since(text), parse_since("2026-12-27"), "{text}");
        }
    }
}
