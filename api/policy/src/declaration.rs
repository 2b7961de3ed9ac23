//! A declaration: the policies, robot accounts, trust roots and cache pins that `trow apply` or the chart manages.
//!
//! It consists of one or more files. A file that is named after a policy has that policy's own format.

mod embedded;
mod name;
mod parse;
pub mod schema;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trow_api_spec::UpstreamImage;
use trow_raft_types::Digest;

use crate::access::is_valid_name;
use crate::yaml::LENGTH_MAX;
pub use embedded::{DeclaredPolicy, shift_lines};
pub use name::{ObjectName, PolicyName};

/// The source of the objects in the chart's values.
pub const CHART: &str = "chart";
/// The source of a declaration that has only policies, and names no source.
const DEFAULT_SOURCE: &str = "default";
/// The maximum number of files.
pub const FILES_MAX: usize = 1000;
/// The maximum size of all files together, in bytes.
pub const TOTAL_MAX: usize = 8 << 20;
/// The maximum number of errors that are reported.
const ERRORS_MAX: usize = 100;

/// A valid declaration. A list that is `None` was omitted, which is not the same as an empty one.
#[derive(Clone, Debug, Default)]
pub struct Declaration {
    /// The name that the objects record as their source.
    pub source: String,
    /// The policies.
    pub policies: BTreeMap<PolicyName, DeclaredPolicy>,
    /// Whether the replication policy must not be applied yet.
    pub holds_replication: bool,
    /// The robot accounts, by name without the prefix.
    pub robots: Option<BTreeMap<String, DeclaredRobot>>,
    /// The trust roots, by name.
    pub trust_roots: Option<BTreeMap<String, RootContent>>,
    /// The cache pins.
    pub pins: Option<BTreeSet<UpstreamImage>>,
    /// The digest of the access policy that may lock out all administrators.
    pub confirmed_lockout: Option<Digest>,
    /// The objects that may be adopted, although they have another source or were made by hand.
    pub adopted: BTreeSet<ObjectName>,
    /// The confirmations with which the secrets of pruned accounts become valid again.
    pub revived: BTreeSet<String>,
}

/// A declared robot account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredRobot {
    /// Its groups, sorted.
    pub groups: Vec<String>,
    /// The expiry of its secret, in milliseconds since the Unix epoch.
    pub expires_at: Option<u64>,
    /// How long the previous secret remains valid after the secret changes.
    pub overlap: Duration,
    /// Where its secret is.
    pub secret: SecretLocation,
}

/// The location of a robot account's secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretLocation {
    /// A file, relative to the declaration.
    File(String),
    /// A Kubernetes Secret.
    Kubernetes {
        /// The Secret's name.
        name: String,
        /// The key in its data.
        key: String,
    },
}

/// The `trusted_root.json` of a declared trust root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RootContent {
    /// The path of a file, relative to the declaration.
    File(String),
    /// The text.
    Json(String),
}

/// The reasons why a declaration is invalid. It is displayed with one on each line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct InvalidDeclaration(pub Vec<String>);

impl InvalidDeclaration {
    /// Returns `Ok` if there are no `errors`.
    ///
    /// # Errors
    /// Returns the first errors.
    pub fn check(mut errors: Vec<String>) -> Result<(), InvalidDeclaration> {
        let omitted = errors.len().saturating_sub(ERRORS_MAX);
        errors.truncate(ERRORS_MAX);
        errors.extend((omitted > 0).then(|| format!("and {omitted} more errors")));
        if errors.is_empty() { Ok(()) } else { Err(InvalidDeclaration(errors)) }
    }
}

impl Declaration {
    /// Parses and merges `files`, which maps names to texts. `source` must match the one in the files, if both exist.
    ///
    /// # Errors
    /// Returns all errors that can be found without a cluster.
    pub fn parse(files: &BTreeMap<String, String>, source: Option<&str>) -> Result<Self, InvalidDeclaration> {
        if files.is_empty()
            || files.len() > FILES_MAX
            || files.values().map(String::len).sum::<usize>() > TOTAL_MAX
        {
            let why = format!("a declaration must have 1 to {FILES_MAX} files, of at most 8 MiB in total");
            return Err(InvalidDeclaration(vec![why]));
        }
        let mut declaration =
            Declaration { source: source.unwrap_or_default().to_owned(), ..Self::default() };
        let mut errors = Vec::new();
        for (name, text) in files {
            // A reader cuts off a longer file, and the rest may be valid and short enough without its carriage returns.
            match text.len() > LENGTH_MAX {
                true => errors.push(format!("{name}: a file must not exceed {LENGTH_MAX} bytes")),
                false => errors.extend(parse::file(&mut declaration, name, &normalized(text))),
            }
        }
        if errors.is_empty() {
            errors.extend(declaration.resolve_source().err());
            errors.extend(declaration.misplaced_references());
        }
        InvalidDeclaration::check(errors).map(|()| declaration)
    }

    /// Returns whether this is the declaration of the chart.
    pub fn is_chart(&self) -> bool {
        self.source == CHART
    }

    fn resolve_source(&mut self) -> Result<(), String> {
        let has_lists = self.robots.is_some() || self.trust_roots.is_some() || self.pins.is_some();
        if self.policies.is_empty() && !has_lists {
            return Err("nothing is declared: add `policies` or `robots`".to_owned());
        }
        match &*self.source {
            "" if has_lists => {
                let why = "robot accounts, trust roots and pins need a source: add `source: NAME`, with a name that no \
                           other declaration uses";
                return Err(why.to_owned());
            }
            "" => self.source = DEFAULT_SOURCE.to_owned(),
            name if !is_valid_name(name) => return Err(format!("source {name:?}: {}", parse::NAME)),
            _ => {}
        }
        Ok(())
    }

    /// The leader must not read its own files for the chart, or Kubernetes Secrets for anyone else.
    fn misplaced_references(&self) -> Vec<String> {
        let robots =
            self.robots.iter().flatten().filter_map(|(name, robot)| match (&robot.secret, self.is_chart()) {
                (SecretLocation::File(_), true) => {
                    Some(format!("robot/{name}: the chart needs `existingSecret`, not `secretFile`"))
                }
                (SecretLocation::Kubernetes { .. }, false) => {
                    Some(format!("robot/{name}: `existingSecret` works only in the chart: use `secretFile`"))
                }
                _ => None,
            });
        let roots = self
            .trust_roots
            .iter()
            .flatten()
            .filter(|(_, it)| self.is_chart() && matches!(it, RootContent::File(_)));
        robots
            .chain(roots.map(|(name, _)| format!("trust-root/{name}: the chart needs `json`, not `file`")))
            .collect()
    }
}

/// Removes a byte order mark and carriage returns, so that each checkout of a file gives the same text.
pub fn normalized(text: &str) -> String {
    text.trim_start_matches('\u{feff}').replace("\r\n", "\n")
}
