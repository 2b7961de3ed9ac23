//! The retention policy: deletion of old tags and manifests, and storage quotas.
//!
//! The policy is one YAML document, described in `docs/reference/retention-policy.md`. Only images that a
//! `delete` rule selects are deleted. An image is kept if a `keep` rule selects it, if it is in use, or if a
//! kept manifest refers to it.

pub mod immutable;
mod order;
mod parse;
pub mod plan;
pub mod running;
pub mod unused;
pub mod usage;
mod warnings;

use std::collections::BTreeSet;
use std::time::Duration;

use trow_api_spec::pattern::{Pattern, wildcard_match};
use trow_raft_state::{StateError, View};
use trow_raft_types::name::IMPORTED_PREFIX;
use trow_raft_types::{RepoName, Tag};

use crate::Syntax;
use crate::image_policy::Invalid;

/// A parsed retention policy. The default has no rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RetentionPolicy {
    /// False for a dry run, in which the rules only report what they would delete.
    pub deletion_enabled: bool,
    delete: Vec<DeleteRule>,
    keep: Vec<KeepRule>,
    /// The quotas.
    pub limits: Vec<Quota>,
    /// `ignorePullsBy`.
    pub ignored_pullers: IgnoredPullers,
}

/// The callers whose requests do not count as pulls: name patterns, and groups as `group:NAME`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IgnoredPullers(Vec<String>);

#[derive(Clone, Debug, PartialEq)]
struct DeleteRule {
    repos: RepoPatterns,
    tags: Tags,
    untagged: bool,
    /// Whether the rule selects only BuildKit caches.
    build_cache: bool,
    unless: Unless,
    /// The time between listing an image for deletion and deleting it.
    notice: Duration,
}

/// The `unless` conditions of a rule. Meeting any one of them exempts an image.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Unless {
    newest: Option<usize>,
    pushed: Option<Duration>,
    pulled: Option<Duration>,
    size: Option<u64>,
}

#[derive(Clone, Debug, PartialEq)]
struct KeepRule {
    repos: RepoPatterns,
    /// `None` keeps everything, including untagged manifests.
    tags: Option<Tags>,
}

/// A limit on the combined size of a set of repositories.
#[derive(Clone, Debug, PartialEq)]
pub struct Quota {
    /// The repositories that share the quota.
    pub repos: RepoPatterns,
    /// The maximum size in bytes.
    pub size: u64,
}

/// A list of repository patterns.
#[derive(Clone, Debug, PartialEq)]
pub struct RepoPatterns(Vec<Pattern>);

/// A list of tag patterns.
#[derive(Clone, Debug, PartialEq)]
struct Tags(Vec<String>);

impl RetentionPolicy {
    /// Parses a policy from YAML or JSON.
    ///
    /// # Errors
    /// Returns all validation errors.
    pub fn parse(text: &str) -> Result<RetentionPolicy, Vec<Invalid>> {
        RetentionPolicy::parse_as(text, Syntax::Relaxed)
    }

    /// Like [`RetentionPolicy::parse`], but accepts only `syntax`.
    ///
    /// # Errors
    /// Returns all validation errors.
    pub fn parse_as(text: &str, syntax: Syntax) -> Result<RetentionPolicy, Vec<Invalid>> {
        parse::rules(&crate::yaml::parse_document(text, syntax)?, syntax)
    }

    /// Loads the current policy. A policy that this version cannot parse is treated as empty, and deletes nothing.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn load(view: &View) -> Result<RetentionPolicy, StateError> {
        let rules = view
            .retention()?
            .and_then(|row| RetentionPolicy::parse(&String::from_utf8_lossy(&row.document)).ok());
        Ok(rules.unwrap_or_default())
    }

    /// Returns whether a `keep` rule selects `tag`, or the untagged manifests if `tag` is `None`.
    fn keeps(&self, repo: &RepoName, tag: Option<&Tag>) -> bool {
        let names = |tags: &Tags| tag.is_some_and(|tag| tags.matches(tag));
        self.keep.iter().any(|rule| rule.tags.as_ref().is_none_or(names) && rule.repos.covers(repo))
    }
}

/// Returns the minimum time between two recorded pulls of a manifest. `grace` is `gc.grace`.
pub fn pull_resolution(grace: Duration) -> Duration {
    grace.min(Duration::from_secs(24 * 3600))
}

impl IgnoredPullers {
    /// Returns whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the caller `name`, or one of its `groups`, is listed.
    pub fn contains(&self, name: &str, groups: &BTreeSet<String>) -> bool {
        self.0.iter().any(|entry| match entry.strip_prefix("group:") {
            Some(group) => groups.contains(group),
            None => wildcard_match(entry, name),
        })
    }
}

impl RepoPatterns {
    /// Returns whether any pattern selects `repo`. Imported upstream images cannot be fetched again, so only a
    /// pattern that starts with their prefix selects them.
    pub fn matches(&self, repo: &RepoName) -> bool {
        let may_select =
            |pattern: &&Pattern| !repo.is_imported() || pattern.to_string().starts_with(IMPORTED_PREFIX);
        self.0.iter().filter(may_select).any(|pattern| pattern.matches(repo.as_str()))
    }

    /// Like [`Self::matches`], but imported images match any pattern for either of their names.
    fn covers(&self, repo: &RepoName) -> bool {
        repo.with_upstream_name().any(|name| self.0.iter().any(|pattern| pattern.matches(&name)))
    }

    /// Returns the patterns as written.
    pub fn to_strings(&self) -> Vec<String> {
        self.0.iter().map(Pattern::to_string).collect()
    }
}

impl Tags {
    fn matches(&self, tag: &Tag) -> bool {
        self.0.iter().any(|pattern| wildcard_match(pattern, tag.as_str()))
    }

    /// Returns whether a pattern other than a bare `*` matches.
    fn matches_explicitly(&self, tag: &Tag) -> bool {
        self.0.iter().any(|pattern| pattern.contains(|c| c != '*') && wildcard_match(pattern, tag.as_str()))
    }
}
