//! The scope of a team, and the names of its robot accounts.
//!
//! An account is named `<scopes>+<name>`. In a scope, `+` replaces `/`, and several scopes are joined with `~`.
//! Neither character can occur in a repository name, or in the name of an account that an administrator creates.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use trow_raft_types::RepoName;

use crate::access::is_valid_name;
use crate::access::pattern::{Placeholders, RepoPattern};

/// The maximum length of an account's name, without its prefix.
const NAME_MAX: usize = 200;
/// The scope of all repositories.
const ALL: &str = "**";

/// A pattern of a `manage` rule without its trailing wildcards, such as `team-a`. It includes the repositories
/// that match it, and all below them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TeamScope(String);

impl TeamScope {
    pub(super) fn of(pattern: &RepoPattern) -> TeamScope {
        let text = pattern.to_glob();
        let mut segments: Vec<&str> = text.split('/').collect();
        while segments.pop_if(|last| matches!(*last, "*" | "**")).is_some() {}
        TeamScope(if segments.is_empty() { ALL.to_owned() } else { segments.join("/") })
    }

    /// Returns the number of literal characters.
    pub(super) fn specificity(&self) -> usize {
        self.0.bytes().filter(|byte| !b"*/".contains(byte)).count()
    }

    /// Returns the scope as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether the scope includes all repositories.
    pub fn is_all(&self) -> bool {
        self.0 == ALL
    }

    /// Returns whether `repo` is in the scope.
    pub fn includes(&self, repo: &RepoName) -> bool {
        self.patterns().any(|pattern| pattern.matches(repo.as_str(), Placeholders::default()))
    }

    /// Returns whether the repository pattern `text` can match a repository in the scope.
    pub fn overlaps(&self, text: &str) -> bool {
        text.parse().is_ok_and(|other| self.patterns().any(|pattern| pattern.overlaps(&other)))
    }

    /// Returns whether every repository of `other` is in this scope. May be false although it is.
    pub(super) fn contains(&self, other: &TeamScope) -> bool {
        self == other || other.patterns().all(|inner| self.patterns().any(|outer| outer.contains(&inner)))
    }

    /// Parses a scope as it is written in an account's name.
    pub(in crate::access) fn from_name(text: &str) -> Option<TeamScope> {
        let scope: TeamScope = text.replace('+', "/").parse().ok()?;
        (scope.to_name() == text && !text.contains('<')).then_some(scope)
    }

    /// Returns the scope as it is written in an account's name.
    pub(in crate::access) fn to_name(&self) -> String {
        self.0.replace('/', "+")
    }

    pub(super) fn patterns(&self) -> impl Iterator<Item = RepoPattern> {
        [self.0.clone(), format!("{}/**", self.0)].into_iter().filter_map(|text| text.parse().ok())
    }
}

impl FromStr for TeamScope {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<TeamScope, &'static str> {
        text.parse().map(|pattern| TeamScope::of(&pattern))
    }
}

impl fmt::Display for TeamScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns the full name of the account `name` in `scopes`, without the `robot+` prefix.
///
/// # Errors
/// Returns a message for the user if the name would be too long.
pub fn account_name(scopes: &BTreeSet<TeamScope>, name: &str) -> Result<String, String> {
    let scopes: Vec<String> = scopes.iter().map(TeamScope::to_name).collect();
    let full = format!("{}+{name}", scopes.join("~"));
    let why = || {
        format!(
            "the name would exceed {NAME_MAX} characters with its scopes: create an account for each scope"
        )
    };
    if full.len() > NAME_MAX { Err(why()) } else { Ok(full) }
}

/// Returns whether `name`, without the `robot+` prefix, has the form of a scoped account's name.
pub fn is_scoped_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-*+~".contains(&byte);
    let has_parts =
        name.rsplit_once('+').is_some_and(|(scopes, own)| !scopes.is_empty() && is_valid_name(own));
    has_parts && name.len() <= NAME_MAX && name.bytes().all(is_plain)
}
