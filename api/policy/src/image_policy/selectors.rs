//! Finds the override for a namespace: the first one that matches its name and labels.

use super::index::GlobMap;
use super::labels::{Labels, has_all};
use super::parse::Override;

/// A policy's overrides, indexed by namespace. Each override is identified by its position.
#[derive(Clone, Debug, Default)]
pub(super) struct Selectors {
    by_name: GlobMap<Vec<usize>>,
    /// The labels that each override requires. Empty if it selects only by name.
    labels: Vec<Labels>,
}

/// The overrides that can apply to a namespace name.
struct Candidates {
    /// The overrides that also require labels, in order.
    with_labels: Vec<usize>,
    /// The first override that requires no labels. It always matches, so it shadows all later ones.
    fallback: Option<usize>,
}

impl Selectors {
    pub(super) fn new(overrides: &[Override]) -> Selectors {
        let mut by_name: GlobMap<Vec<usize>> = GlobMap::default();
        for (at, over) in overrides.iter().enumerate() {
            over.selector.names.iter().for_each(|name| by_name.entry(name, Vec::new).push(at));
        }
        Selectors { by_name, labels: overrides.iter().map(|over| over.selector.labels.clone()).collect() }
    }

    fn candidates(&self, name: &str) -> Candidates {
        let found = self.by_name.matching(name, &mut 0).into_iter().flatten().copied();
        let (mut asking, others): (Vec<_>, Vec<_>) = found.partition(|at| !self.labels[*at].is_empty());
        let last = others.into_iter().min();
        asking.retain(|at| last.is_none_or(|last| *at < last));
        asking.sort_unstable();
        // An override can match through more than one of its name patterns.
        asking.dedup();
        Candidates { with_labels: asking, fallback: last }
    }

    /// Returns whether any override selects by label.
    pub(super) fn use_labels(&self) -> bool {
        self.labels.iter().any(|asked| !asked.is_empty())
    }

    /// Returns whether the override for the namespace `name` depends on its labels.
    pub(super) fn need_labels(&self, name: &str) -> bool {
        !self.candidates(name).with_labels.is_empty()
    }

    /// Returns the index of the override for a namespace with this name and these labels.
    pub(super) fn find(&self, name: &str, labels: &Labels) -> Option<usize> {
        let Candidates { with_labels: asking, fallback: last } = self.candidates(name);
        asking.into_iter().find(|at| has_all(labels, &self.labels[*at])).or(last)
    }

    /// Returns the result of [`Selectors::find`] for this namespace without labels, and its other possible results
    /// with labels.
    pub(super) fn possible(&self, name: &str) -> (Option<usize>, Vec<usize>) {
        let Candidates { with_labels: asking, fallback: last } = self.candidates(name);
        let mut possible: Vec<usize> = Vec::new();
        for at in asking {
            // An earlier override may already match every namespace that has these labels.
            let is_taken = possible.iter().any(|earlier| has_all(&self.labels[at], &self.labels[*earlier]));
            if !is_taken {
                possible.push(at);
            }
        }
        (last, possible)
    }
}
