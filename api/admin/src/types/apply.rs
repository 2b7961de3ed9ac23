//! Types for `apply`.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::open_enum::open_enum;

/// The request body of `POST apply`.
// It has no `Debug`, because it contains secrets.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplyRequest {
    /// The text of each file of the declaration, by its name without a directory.
    pub files: BTreeMap<String, String>,
    /// The source, unless a file names it.
    #[serde(default)]
    pub source: Option<String>,
    /// The content of each robot account's `secretFile`, by the account's name without `robot+`.
    #[serde(default)]
    pub secrets: BTreeMap<String, String>,
    /// The content of each trust root's `file`, by the root's name.
    #[serde(default)]
    pub trust_roots: BTreeMap<String, String>,
    /// Delete the robot accounts, trust roots and pins that the source no longer declares.
    #[serde(default)]
    pub prune: bool,
    /// Only report the changes.
    #[serde(default)]
    pub dry_run: bool,
}

/// The response to `POST apply`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ApplyResponse {
    /// The source that the objects record.
    pub source: String,
    /// Whether the changes were only planned.
    pub dry_run: bool,
    /// The changes. Empty if the cluster already matches the declaration.
    pub changes: Vec<ObjectChange>,
    /// Warnings about the changes, and about whatever is declared but has no effect.
    pub warnings: Vec<String>,
    /// The members that have not confirmed a revocation, and use the previous permissions until they have caught up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<String>,
}

/// A change to a declared object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ObjectChange {
    /// The object, such as `policy/access`, `robot/ci`, `trust-root/corp` or `pin/docker.io/library/nginx:1.29`.
    pub object: String,
    /// `created`, `updated`, `rotated`, `deleted`, `adopted` or `released`.
    #[schemars(with = "String")]
    pub action: ChangeAction,
    /// The changed lines of a policy or fields of an account, prefixed with `-` or `+`. Unchanged lines around them
    /// are prefixed with a space.
    pub diff: Vec<String>,
}

open_enum! {
    /// The kind of a change to a declared object.
    pub enum ChangeAction {
        /// The object is new.
        Created = "created",
        /// The object's content changes.
        Updated = "updated",
        /// A robot account gets another secret.
        Rotated = "rotated",
        /// The object is pruned.
        Deleted = "deleted",
        /// Only the object's source changes.
        Adopted = "adopted",
        /// A policy remains in effect, but no longer has a source.
        Released = "released",
    }
}

impl fmt::Display for ObjectChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.object, self.action.as_str())
    }
}
