//! Rule lists, and selection of the rule that applies to an image.
//!
//! The most specific matching rule applies. In a tie, `deny` wins over `allow`, and then the earlier rule wins.

use std::collections::HashSet;
use std::time::Duration;

use super::decision::{DecidedBy, RuleRef, Verdict};
use super::index::Index;
use super::pattern::{ImagePattern, Segment, Weight};
use super::signers::Attestation;
use super::vulnerabilities::Vulnerabilities;

/// The requirements of an `allow` rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Requirements {
    pub(super) digest: Option<bool>,
    pub(super) exists: bool,
    pub(super) replicated: bool,
    pub(super) resolves: bool,
    pub(super) signed_by: Vec<String>,
    pub(super) attestations: Vec<Attestation>,
    pub(super) release_age: Option<Duration>,
    pub(super) vulnerabilities: Option<Vulnerabilities>,
    pub(super) mutate: Option<bool>,
}

impl Requirements {
    /// Returns whether a pushed image has to meet any requirement.
    pub(super) fn any(&self) -> bool {
        let Requirements {
            digest,
            exists,
            replicated,
            resolves,
            signed_by,
            attestations,
            release_age: _,
            vulnerabilities,
            mutate: _,
        } = self;
        *digest == Some(true)
            || *exists
            || *replicated
            || *resolves
            || !signed_by.is_empty()
            || !attestations.is_empty()
            || vulnerabilities.flatten().is_some()
    }
}

/// An `allow` or `deny` rule.
#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub(super) pattern: ImagePattern,
    pub(super) verdict: Verdict,
    pub(super) rule_ref: RuleRef,
    pub(super) requirements: Requirements,
}

/// The rules of one list, with an index.
#[derive(Debug)]
pub(super) struct Rules {
    ranked: Vec<Rule>,
    index: Index,
    /// The literal first path components of the patterns.
    first_components: HashSet<Box<str>>,
}

impl Rule {
    pub(super) fn decided_by(&self) -> DecidedBy {
        match self.verdict {
            Verdict::Allow => DecidedBy::Allow(self.rule_ref.clone()),
            Verdict::Deny => DecidedBy::Deny(self.rule_ref.clone()),
        }
    }
}

impl Rules {
    pub(super) fn new(mut rules: Vec<Rule>) -> Rules {
        // The sort is stable, so equally specific patterns keep their written order.
        rules.sort_by_cached_key(|rule| rule.pattern.rank());
        let index = Index::new(rules.iter().map(|rule| &rule.pattern));
        let first = rules.iter().filter_map(|rule| match rule.pattern.segments().get(1) {
            Some(Segment::One(glob)) if glob.weight() == Weight::Literal => Some(glob.as_str().into()),
            _ => None,
        });
        Rules { first_components: first.collect(), index, ranked: rules }
    }

    /// Returns the matching rule with the highest precedence.
    pub(super) fn find(&self, segments: &[&str], tag: Option<&str>) -> Option<&Rule> {
        self.ranked.get(self.index.find(segments, tag)?)
    }

    /// Returns the rules in order of precedence.
    pub(super) fn ranked(&self) -> &[Rule] {
        &self.ranked
    }

    /// Returns whether any pattern has `component` as its first path component.
    pub(super) fn has_first_component(&self, component: &str) -> bool {
        self.first_components.contains(component)
    }

    /// Returns the rules in their written order.
    pub(super) fn in_source_order(&self) -> impl Iterator<Item = &RuleRef> {
        let mut listed: Vec<&RuleRef> = self.ranked.iter().map(|rule| &rule.rule_ref).collect();
        listed.sort_by_key(|listed| listed.index);
        listed.into_iter()
    }

    /// Returns the rules that deny images or have requirements.
    pub(super) fn restricting(&self) -> impl Iterator<Item = &RuleRef> {
        let restricts = |rule: &&Rule| rule.verdict == Verdict::Deny || rule.requirements.any();
        self.ranked.iter().filter(restricts).map(|rule| &rule.rule_ref)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.ranked.len()
    }
}
