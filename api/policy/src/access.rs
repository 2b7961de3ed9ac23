//! Who may do what: the access document, and the one decision by it.
//!
//! [`AccessDocument`] is what people write. [`AccessRules`] adds the Roles of Kubernetes and this node's settings, and
//! gives the [`Rights`] of a caller. Requests, lists, mounts and `trow access` all ask [`Rights::decide`], which reads
//! nothing else. Rights add up and nothing denies.

mod caller;
pub mod check;
pub mod explain;
pub mod issuer;
mod own_rules;
mod pattern;
mod read;
mod rights;
pub mod roles;
mod rules;
#[cfg(test)]
mod tests;
mod who;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use caller::{Caller, IssuedCaller, ROBOT_PREFIX, RobotCaller, is_plain_name};
pub use issuer::Issuer;
pub use own_rules::OwnRule;
pub use rights::{Grant, Rights};
pub use rules::{AccessRules, AnonymousLimits};

use crate::yaml::reader::Invalid;
use crate::yaml::{self, Position};
use pattern::RepoPattern;
use who::Who;

/// What a caller does to a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Reads content, tag lists and referrers.
    Pull,
    /// Uploads, and sets tags that are not there.
    Create,
    /// Moves tags too.
    Push,
    /// Removes tags, manifests and blobs.
    Delete,
}

/// What a caller does to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClusterRight {
    /// Reads its status and documents.
    View,
    /// Reads the audit trail.
    Audit,
    /// Everything, in all repositories too.
    Admin,
}

/// An access document that was read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AccessDocument {
    /// Whose tokens are believed.
    pub issuers: Vec<Issuer>,
    groups: Vec<Group>,
    rules: Vec<Rule>,
    immutable: Vec<Immutable>,
}

#[derive(Clone, Debug, PartialEq)]
struct Group {
    name: String,
    at: Position,
    members: Vec<Who>,
}

#[derive(Clone, Debug, PartialEq)]
struct Rule {
    /// As `rules[2]`, or the binding in Kubernetes.
    name: String,
    /// None for one that is not written in the document.
    line: Option<u64>,
    who: Vec<Who>,
    can: Vec<Verb>,
    repos: Vec<RepoPattern>,
    except: Vec<RepoPattern>,
    cluster: Vec<ClusterRight>,
}

#[derive(Clone, Debug, PartialEq)]
struct Immutable {
    repos: Vec<RepoPattern>,
    tags: Vec<String>,
}

impl AccessDocument {
    /// Reads YAML or JSON.
    ///
    /// # Errors
    /// All mistakes, each with its place.
    pub fn parse(text: &str) -> Result<AccessDocument, Vec<Invalid>> {
        read::document(&yaml::root(text)?)
    }
}

impl Verb {
    /// All of them, with the words for them.
    pub const ALL: [(&str, Verb); 4] =
        [("pull", Verb::Pull), ("create", Verb::Create), ("push", Verb::Push), ("delete", Verb::Delete)];

    /// Whether who may do this may do `other`. Clients read before they push or delete.
    pub fn includes(self, other: Verb) -> bool {
        self == other || other == Verb::Pull || (self, other) == (Verb::Push, Verb::Create)
    }
}

impl ClusterRight {
    /// All of them, with the words for them.
    pub const ALL: [(&str, ClusterRight); 3] =
        [("view", ClusterRight::View), ("audit", ClusterRight::Audit), ("admin", ClusterRight::Admin)];
}

impl FromStr for Verb {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Verb, &'static str> {
        let found = Verb::ALL.into_iter().find(|(word, _)| *word == text);
        found.map(|(_, verb)| verb).ok_or("expected pull, create, push or delete")
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Verb::ALL[*self as usize].0)
    }
}

impl fmt::Display for ClusterRight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(ClusterRight::ALL[*self as usize].0)
    }
}
