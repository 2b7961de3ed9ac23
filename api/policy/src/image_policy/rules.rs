//! A list of rules, and which of them applies to an image.
//!
//! The most specific rule that matches applies. Of equally specific ones `deny` comes before `allow`, and then the
//! one that is written first.

use std::collections::HashSet;

use super::decision::{DecidedBy, ListedRule, Verdict};
use super::index::Index;
use super::pattern::{ImagePattern, Segment, Weight};

/// What a rule of an `allow` list requires.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Required {
    pub(super) digest: Option<bool>,
    pub(super) exists: bool,
    pub(super) replicated: bool,
    pub(super) resolves: bool,
    pub(super) signed_by: Vec<String>,
}

impl Required {
    pub(super) fn anything(&self) -> bool {
        let Required { digest, exists, replicated, resolves, signed_by } = self;
        *digest == Some(true) || *exists || *replicated || *resolves || !signed_by.is_empty()
    }
}

/// A rule of a list.
#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub(super) pattern: ImagePattern,
    pub(super) verdict: Verdict,
    pub(super) listed: ListedRule,
    pub(super) required: Required,
}

/// The rules of one list, with an index.
#[derive(Debug)]
pub(super) struct Rules {
    ranked: Vec<Rule>,
    index: Index,
    /// The first components of paths in the patterns, if they have no star.
    first_components: HashSet<Box<str>>,
}

impl Rule {
    pub(super) fn decided_by(&self) -> DecidedBy {
        match self.verdict {
            Verdict::Allow => DecidedBy::Allow(self.listed.clone()),
            Verdict::Deny => DecidedBy::Deny(self.listed.clone()),
        }
    }
}

impl Rules {
    pub(super) fn new(mut rules: Vec<Rule>) -> Rules {
        // The sort is stable, so of equal patterns the first one stays first.
        rules.sort_by_cached_key(|rule| rule.pattern.rank());
        let index = Index::new(rules.iter().map(|rule| &rule.pattern));
        let first = rules.iter().filter_map(|rule| match rule.pattern.segments().get(1) {
            Some(Segment::One(glob)) if glob.weight() == Weight::Literal => Some(glob.as_str().into()),
            _ => None,
        });
        Rules { first_components: first.collect(), index, ranked: rules }
    }

    /// The rule that wins of those that match.
    pub(super) fn find(&self, segments: &[&str], tag: Option<&str>) -> Option<&Rule> {
        self.ranked.get(self.index.find(segments, tag)?)
    }

    /// Whether a pattern has this component first in its path.
    pub(super) fn has_first_component(&self, component: &str) -> bool {
        self.first_components.contains(component)
    }

    /// The rules in the order in which they are written.
    pub(super) fn written(&self) -> impl Iterator<Item = &ListedRule> {
        let mut listed: Vec<&ListedRule> = self.ranked.iter().map(|rule| &rule.listed).collect();
        listed.sort_by_key(|listed| listed.index);
        listed.into_iter()
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.ranked.len()
    }
}
