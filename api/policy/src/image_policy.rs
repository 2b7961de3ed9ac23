//! The policy: which images may run.
//!
//! A policy is one YAML document in the language that `docs/reference/image-policy.md` describes. `read` reads it, `warn` finds what is
//! odd in it, `scope` says what holds in a namespace, `rules` finds the rule for an image, and `decide` decides.
//!
//! A decision depends on the policy, the image's name, the namespace with its labels and the facts that were found out.
//! Nothing is looked up here. If a rule requires something that is not known, the image is denied.

pub mod decision;
mod denial;
pub mod facts;
pub mod labels;

mod convert;
mod decide;
mod index;
mod lines;
mod namespace;
mod pattern;
mod read;
mod rules;
mod schema;
mod scope;
mod selector;
mod selectors;
mod warn;

use std::collections::HashSet;
use std::sync::Arc;

pub use crate::yaml::LENGTH_MAX;
pub use crate::yaml::reader::Invalid;
pub use decision::{DecidedBy, Decision, ListedRule, Mode, Verdict};
pub use denial::Denial;
pub use facts::{Copies, Fact, Facts, Needs};
pub use labels::{Label, Labels};
pub use lines::Lines;
pub use read::Mutate;
pub use schema::schema;
pub use scope::{InNamespace, Scope};

use crate::signature::PublicKey;
use crate::yaml::root;
use namespace::{NamespacePolicy, PolicySettings};
use read::Document;
use selectors::Selectors;

/// Why every image is allowed before the first policy.
const NOT_SET: &str = "all images are allowed until a policy is set with `trow policy set FILE`";

/// A policy that has been read.
#[derive(Clone, Debug)]
pub struct Policy {
    /// False if no policy was set yet.
    set: bool,
    top: NamespacePolicy,
    overrides: Vec<NamespacePolicy>,
    /// Finds the override that applies to a namespace.
    selectors: Selectors,
    /// The feature level from which on every node can read it.
    level: u32,
    keys: Vec<(String, PublicKey)>,
    mutate: Mutate,
    warnings: Vec<String>,
}

/// Converts the `image_validation` block of Trow before version 1 into a policy. None if the text has no such block.
///
/// # Errors
/// The mistakes in the block; or the text is not YAML.
pub fn convert(text: &str) -> Result<Option<String>, Vec<Invalid>> {
    convert::converted(&root(text)?).transpose()
}

impl Policy {
    /// Reads a policy in YAML or JSON. An `image_validation` block is converted first.
    ///
    /// # Errors
    /// All mistakes.
    pub fn parse(text: &str) -> Result<Policy, Vec<Invalid>> {
        let written = root(text)?;
        match convert::converted(&written) {
            Some(converted) => Ok(Policy::of(read::document(&root(&converted?)?)?)),
            None => Ok(Policy::of(read::document(&written)?)),
        }
    }

    /// The policy before one is set: every image is allowed.
    pub fn allow_all() -> Policy {
        let settings = PolicySettings { default: Some(Verdict::Allow), ..PolicySettings::default() };
        Policy { set: false, ..Policy::of(Document { top: settings, ..Document::default() }) }
    }

    fn of(document: Document) -> Policy {
        let top = NamespacePolicy::unstated().with(&document.top, None);
        let selectors = Selectors::new(&document.overrides);
        let level = document.overrides.iter().map(|over| over.selector.level).max().unwrap_or_default();
        let overrides = document.overrides.iter().enumerate();
        let overrides = overrides.map(|(at, over)| top.with(&over.settings, Some(at))).collect();
        let warnings = warn::about(&document);
        Policy {
            set: true,
            top,
            overrides,
            selectors,
            level,
            keys: document.keys,
            mutate: document.mutate,
            warnings,
        }
    }

    /// What is odd: rules that never match or have no effect, and unused keys.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The rules of all `allow` lists, each once.
    pub fn allowing(&self) -> impl Iterator<Item = &ListedRule> {
        let mut seen = HashSet::new();
        let policies = std::iter::once(&self.top).chain(&self.overrides);
        // An override without a list of its own shares the list for all namespaces.
        let lists = policies.map(|policy| &policy.allow).filter(move |list| seen.insert(Arc::as_ptr(list)));
        lists.flat_map(|list| list.written())
    }

    /// How images are rewritten.
    pub fn mutate(&self) -> &Mutate {
        &self.mutate
    }

    /// The public keys, by name.
    pub fn keys(&self) -> impl Iterator<Item = (&str, &PublicKey)> {
        self.keys.iter().map(|(name, key)| (name.as_str(), key))
    }

    /// Whether it enforces denials in at least one namespace.
    pub fn denies(&self) -> bool {
        self.set
            && std::iter::once(&self.top).chain(&self.overrides).any(|policy| policy.mode == Mode::Enforce)
    }

    /// Whether it asks for labels of namespaces.
    pub fn uses_labels(&self) -> bool {
        self.selectors.use_labels()
    }

    /// The feature level that a cluster must have for all its nodes to understand this policy.
    pub fn level(&self) -> u32 {
        self.level
    }
}

#[cfg(test)]
mod tests;
