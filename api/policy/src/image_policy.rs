//! The image policy, which determines which images may run.
//!
//! A policy is one YAML document in the format described in `docs/reference/image-policy.md`. `parse` parses it,
//! `lint` reports warnings, `scope` selects the settings for a namespace, `rules` finds the rule for an image,
//! and `decide` evaluates it.
//!
//! A decision depends only on the policy, the image name, the namespace and its labels, and the supplied facts.
//! This module performs no lookups. If a rule requires a fact that is unknown, the image is denied.

pub mod decision;
mod denial;
pub mod facts;
pub mod labels;

mod convert;
mod decide;
mod index;
mod lint;
mod mutation;
mod namespace;
mod parse;
mod pattern;
mod release_age;
mod rules;
pub(crate) mod schema;
mod scope;
mod selector;
mod selectors;
mod signers;
mod source_map;
mod vulnerabilities;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use trow_raft_types::command::{MUTATE_LEVEL, PRESENCE_LEVEL, SCAN_LEVEL, TRUST_LEVEL, WORKLOADS_LEVEL};

pub use crate::yaml::LENGTH_MAX;
pub use crate::yaml::reader::Invalid;
pub use decision::{DecidedBy, Decision, Mode, RuleRef, Verdict};
pub use denial::Denial;
pub use facts::{Fact, Facts, ReplicationStatus, RequiredFacts};
pub use labels::{Label, Labels};
pub use parse::Mutate;
pub use release_age::{Presence, RELEASE_AGE_MAX, ReleaseAge};
pub use schema::schema;
pub use scope::{EffectivePolicy, Scope};
pub use signers::{Attestation, check_name};
pub use source_map::SourceMap;
pub use vulnerabilities::{PlatformReport, ScanCheck, ScanFacts, ScanOutcome, ScanRequirement};

use crate::signature::Signer;
use crate::yaml::{Syntax, parse_document};
use namespace::{NamespacePolicy, PolicySettings};
use parse::Document;
use selectors::Selectors;
use vulnerabilities::Exception;

/// The reason given for allowing an image before a policy is set.
const NOT_SET: &str = "all images are allowed until a policy is set with `trow policy set FILE`";

/// A parsed image policy.
#[derive(Clone, Debug)]
pub struct Policy {
    /// False if no policy has been set yet.
    is_set: bool,
    top: NamespacePolicy,
    overrides: Vec<NamespacePolicy>,
    /// The index for finding the override that applies to a namespace.
    selectors: Selectors,
    /// The minimum feature level at which every node can parse this policy.
    level: u32,
    signers: Vec<(String, Signer)>,
    mutate: Mutate,
    exceptions: Vec<Exception>,
    controllers: Vec<String>,
    /// Whether any section has a `vulnerabilities` condition.
    needs_scans: bool,
    /// Whether any rule requires a signature or an attestation.
    needs_signatures: bool,
    /// Every value of `minimumReleaseAge`.
    release_ages: BTreeSet<Duration>,
    warnings: Vec<String>,
    errors_if_new: Vec<Invalid>,
}

/// Converts the `image_validation` block used before Trow 1.0 into a policy. Returns `None` if the text has no
/// such block.
///
/// # Errors
/// Fails if the block is invalid or the text is not YAML.
pub fn convert(text: &str) -> Result<Option<String>, Vec<Invalid>> {
    convert::converted(&parse_document(text, Syntax::Relaxed)?, Syntax::Relaxed).transpose()
}

impl Policy {
    /// Parses a policy from YAML or JSON. An `image_validation` block is converted first.
    ///
    /// # Errors
    /// Returns all validation errors.
    pub fn parse(text: &str) -> Result<Policy, Vec<Invalid>> {
        Policy::parse_as(text, Syntax::Relaxed)
    }

    /// Like [`Policy::parse`], but accepts only `syntax`.
    ///
    /// # Errors
    /// Returns all validation errors.
    pub fn parse_as(text: &str, syntax: Syntax) -> Result<Policy, Vec<Invalid>> {
        let mut root = parse_document(text, syntax)?;
        if let Some(converted) = convert::converted(&root, syntax) {
            root = parse_document(&converted?, syntax)?;
        }
        Ok(Policy::from_document(parse::document(&root, syntax)?))
    }

    /// Returns the default policy, which allows every image until a policy is set.
    pub fn allow_all() -> Policy {
        let settings = PolicySettings { default: Some(Verdict::Allow), ..PolicySettings::default() };
        Policy { is_set: false, ..Policy::from_document(Document { top: settings, ..Document::default() }) }
    }

    fn from_document(document: Document) -> Policy {
        let top = NamespacePolicy::defaults().with(&document.top, None);
        let selectors = Selectors::new(&document.overrides);
        let level = document.overrides.iter().map(|over| over.selector.level).max().unwrap_or_default();
        let has_scan_fields = document.has_exceptions || document.vulnerabilities().next().is_some();
        let level = if has_scan_fields { level.max(SCAN_LEVEL) } else { level };
        let release_ages: BTreeSet<Duration> = document.release_ages().collect();
        let has_attestations = document.allow_rules().any(|rule| !rule.requirements.attestations.is_empty());
        let level = if !release_ages.is_empty() || document.has_identities || has_attestations {
            TRUST_LEVEL
        } else {
            level
        };
        let has_mutate = document.sections().any(|section| section.mutate.is_some())
            || document.allow_rules().any(|rule| rule.requirements.mutate.is_some());
        let level = if has_mutate { MUTATE_LEVEL } else { level };
        let has_bare_repository = document.signers.iter().any(|(_, signer)| {
            matches!(signer, Signer::Identity(it) if it.source_repository.as_ref().is_some_and(|it| it.lacks_scheme()))
        });
        let level = if has_bare_repository { PRESENCE_LEVEL } else { level };
        let has_new_scan_fields =
            document.controllers.is_some() || document.exceptions.iter().any(Exception::has_package);
        let level = if has_new_scan_fields { WORKLOADS_LEVEL } else { level };
        let needs_scans = document.vulnerabilities().any(Option::is_some);
        let needs_signatures =
            has_attestations || document.allow_rules().any(|rule| !rule.requirements.signed_by.is_empty());
        let overrides = document.overrides.iter().enumerate();
        let overrides: Vec<_> = overrides.map(|(at, over)| top.with(&over.settings, Some(at))).collect();
        let mut warnings = lint::warnings(&document);
        warnings.extend(mutation::warnings(&document, &top, &overrides));
        Policy {
            is_set: true,
            top,
            overrides,
            selectors,
            level,
            signers: document.signers,
            mutate: document.mutate,
            exceptions: document.exceptions,
            controllers: document.controllers.unwrap_or_default(),
            needs_scans,
            needs_signatures,
            release_ages,
            warnings,
            errors_if_new: document.errors_if_new,
        }
    }

    /// Checks a policy that is being submitted. A stored, restored or replicated policy stays valid without this.
    ///
    /// # Errors
    /// Returns the values that cannot be what their author meant.
    pub fn check_new(&self) -> Result<(), Vec<Invalid>> {
        if self.errors_if_new.is_empty() { Ok(()) } else { Err(self.errors_if_new.clone()) }
    }

    /// Returns warnings about rules that never match or have no effect, and about unused keys.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the rules of all `allow` lists, each once.
    pub fn allow_rules(&self) -> impl Iterator<Item = &RuleRef> {
        let mut seen = HashSet::new();
        let policies = std::iter::once(&self.top).chain(&self.overrides);
        // An override without its own list shares the top-level list.
        let lists = policies.map(|policy| &policy.allow).filter(move |list| seen.insert(Arc::as_ptr(list)));
        lists.flat_map(|list| list.in_source_order())
    }

    /// Returns the rules that restrict images, each once: `deny` rules, and `allow` rules with requirements.
    pub fn restricting_rules(&self) -> impl Iterator<Item = &RuleRef> {
        let mut seen = HashSet::new();
        let lists = std::iter::once(&self.top)
            .chain(&self.overrides)
            .flat_map(|policy| [&policy.deny, &policy.allow]);
        lists.filter(move |list| seen.insert(Arc::as_ptr(list))).flat_map(|list| list.restricting())
    }

    /// Returns the settings for rewriting image references.
    pub fn mutate(&self) -> &Mutate {
        &self.mutate
    }

    /// Returns whether the policy enforces denials in at least one namespace.
    pub fn is_enforcing(&self) -> bool {
        self.is_set
            && std::iter::once(&self.top).chain(&self.overrides).any(|policy| policy.mode == Mode::Enforce)
    }

    /// Returns whether the policy may enforce a check of an image's content, which pins its digest.
    pub fn pins_digests(&self) -> bool {
        self.is_enforcing()
            && (self.needs_signatures || self.needs_scans || !self.longest_release_age().is_zero())
    }

    /// Returns whether any override selects namespaces by label.
    pub fn uses_labels(&self) -> bool {
        self.selectors.use_labels()
    }

    /// Returns whether any decision depends on a vulnerability scan.
    pub fn needs_scans(&self) -> bool {
        self.needs_scans
    }

    /// Returns the user names in `vulnerabilityControllers`.
    pub fn vulnerability_controllers(&self) -> &[String] {
        &self.controllers
    }

    /// Checks the end of each exception against `now`, in seconds since the Unix epoch, and returns a warning for each
    /// that has expired. This is not part of parsing, because a stored policy must stay valid whatever a clock says.
    ///
    /// # Errors
    /// Returns the exceptions that end too far in the future.
    pub fn check_exceptions(&self, now: u64) -> Result<Vec<String>, Vec<Invalid>> {
        let errors: Vec<Invalid> = self.exceptions.iter().filter_map(|it| it.lifetime_error(now)).collect();
        match errors.is_empty() {
            true => Ok(self.exceptions.iter().filter_map(|it| it.expiry_warning(now)).collect()),
            false => Err(errors),
        }
    }

    /// Returns the minimum feature level at which every node can parse this policy.
    pub fn level(&self) -> u32 {
        self.level
    }
}

#[cfg(test)]
mod tests;
