//! Retention and quotas: which old tags and manifests go, and how much repositories may hold.
//!
//! The rules are one YAML document, see `docs/reference/retention-policy.md`. Only what a `delete` rule names is deleted. An
//! image stays if `keep` names it, if it runs, or if something that stays refers to it.

mod order;
pub mod plan;
mod read;
pub mod running;

use std::time::Duration;

use trow_api_spec::pattern::{Pattern, within};
use trow_raft_state::{StateError, View};
use trow_raft_types::{RepoName, Tag};

use crate::image_policy::Invalid;

/// The rules. By default there are none.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rules {
    /// False if the rules only report what they would delete.
    pub deletes: bool,
    delete: Vec<DeleteRule>,
    keep: Vec<KeepRule>,
    /// The quotas.
    pub limits: Vec<Limit>,
}

#[derive(Clone, Debug, PartialEq)]
struct DeleteRule {
    repos: Repos,
    tags: Tags,
    untagged: bool,
    /// It names caches of BuildKit only.
    build_cache: bool,
    unless: Unless,
    /// How long something is listed before it goes.
    notice: Duration,
}

/// Any one of these saves an image from its rule.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Unless {
    newest: Option<usize>,
    pushed: Option<Duration>,
    pulled: Option<Duration>,
    size: Option<u64>,
}

#[derive(Clone, Debug, PartialEq)]
struct KeepRule {
    repos: Repos,
    /// None keeps all, untagged manifests too.
    tags: Option<Tags>,
}

/// How much some repositories may hold together.
#[derive(Clone, Debug, PartialEq)]
pub struct Limit {
    /// Which.
    pub repos: Repos,
    /// In bytes.
    pub size: u64,
}

/// Patterns of repositories.
#[derive(Clone, Debug, PartialEq)]
pub struct Repos(Vec<Pattern>);

/// Patterns of tags.
#[derive(Clone, Debug, PartialEq)]
struct Tags(Vec<String>);

impl Rules {
    /// Reads the document.
    ///
    /// # Errors
    /// All mistakes.
    pub fn parse(text: &str) -> Result<Rules, Vec<Invalid>> {
        read::rules(&crate::yaml::root(text)?)
    }

    /// The rules that are set. Those that this version cannot read count as none, and so delete nothing.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn in_state(view: &View) -> Result<Rules, StateError> {
        let rules =
            view.retention()?.and_then(|row| Rules::parse(&String::from_utf8_lossy(&row.document)).ok());
        Ok(rules.unwrap_or_default())
    }

    /// Whether `keep` names the tag, or without one the untagged manifests.
    fn keeps(&self, repo: &RepoName, tag: Option<&Tag>) -> bool {
        let names = |tags: &Tags| tag.is_some_and(|tag| tags.matches(tag));
        self.keep.iter().any(|rule| rule.tags.as_ref().is_none_or(names) && rule.repos.matches(repo))
    }
}

/// Returns the minimum time between two recorded pulls of a manifest. `grace` is `gc.grace`.
pub fn pull_resolution(grace: Duration) -> Duration {
    grace.min(Duration::from_secs(24 * 3600))
}

impl Repos {
    /// Returns whether any pattern matches `repo`.
    pub fn matches(&self, repo: &RepoName) -> bool {
        self.0.iter().any(|pattern| pattern.matches(repo.as_str()))
    }

    /// The patterns as they were written.
    pub fn written(&self) -> Vec<String> {
        self.0.iter().map(Pattern::to_string).collect()
    }
}

impl Tags {
    fn matches(&self, tag: &Tag) -> bool {
        self.0.iter().any(|pattern| within(pattern, tag.as_str()))
    }

    /// Whether a pattern other than a bare `*` matches.
    fn matches_explicitly(&self, tag: &Tag) -> bool {
        self.0.iter().any(|pattern| pattern.contains(|c| c != '*') && within(pattern, tag.as_str()))
    }
}
