//! The permissions that are stored with a personal access token or a scoped robot account.

use std::fmt;

use trow_raft_types::RepoName;

use super::Verb;
use super::pattern::{Placeholders, RepoPattern};

/// The maximum number of patterns. They are matched on every request.
const PATTERNS_MAX: usize = 16;

/// Verbs on a set of repositories. It never includes `manage`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restriction {
    pub(super) can: Vec<Verb>,
    pub(super) repos: Vec<RepoPattern>,
}

impl Restriction {
    /// Parses the verbs and the repository patterns.
    ///
    /// # Errors
    /// Returns a message for the user if either list is empty or invalid.
    pub fn parse(can: &[Verb], repos: &[String]) -> Result<Restriction, String> {
        if can.is_empty() || can.contains(&Verb::Manage) {
            return Err("can: expected one or more of pull, create, push and delete".to_owned());
        }
        if !(1..=PATTERNS_MAX).contains(&repos.len()) {
            return Err(format!("repos: expected 1 to {PATTERNS_MAX} patterns, such as team-a/**"));
        }
        let pattern = |text: &String| match text.parse::<RepoPattern>() {
            Ok(pattern) if pattern.has_user() || pattern.has_namespace() => {
                Err(format!("repos: {text:?} has a placeholder: write the name instead"))
            }
            parsed => {
                parsed.map_err(|why| format!("repos: {:?}: {why}", &text[..text.floor_char_boundary(100)]))
            }
        };
        let can = Verb::CONTENT.into_iter().filter(|verb| can.contains(verb)).collect();
        Ok(Restriction { can, repos: repos.iter().map(pattern).collect::<Result<_, _>>()? })
    }

    /// Returns the verbs, without duplicates.
    pub fn verbs(&self) -> &[Verb] {
        &self.can
    }

    /// Returns the patterns in their normalized form.
    pub fn patterns(&self) -> Vec<String> {
        self.repos.iter().map(RepoPattern::to_glob).collect()
    }

    pub(super) fn has_verb(&self, verb: Verb) -> bool {
        self.can.iter().any(|given| given.includes(verb))
    }

    pub(super) fn allows(&self, verb: Verb, repo: &RepoName) -> bool {
        self.has_verb(verb) && self.repos.iter().any(|it| it.matches(repo.as_str(), Placeholders::default()))
    }
}

impl fmt::Display for Restriction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verbs: Vec<String> = self.can.iter().map(ToString::to_string).collect();
        write!(f, "{} on {}", verbs.join(", "), self.patterns().join(", "))
    }
}
