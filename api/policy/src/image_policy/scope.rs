//! The policy that applies in one namespace, or the policies that may apply while its labels are unknown.

use trow_api_spec::{ImageName, InvalidImage};

use super::decision::{DecidedBy, Decision, Mode, Verdict};
use super::denial::Denial;
use super::facts::{Fact, Facts, Needs};
use super::labels::Labels;
use super::namespace::NamespacePolicy;
use super::{NOT_SET, Policy, decide};

/// The policy as it applies to one namespace.
#[derive(Clone, Copy, Debug)]
pub struct InNamespace<'p> {
    policy: &'p Policy,
    there: &'p NamespacePolicy,
    /// The place in `namespaces` that applies, if one does.
    entry: Option<usize>,
}

/// The policies that may apply in a namespace.
#[derive(Clone, Debug)]
pub struct Scope<'p> {
    /// The one that applies. If the labels are unknown, the one for a namespace without labels.
    pub plain: InNamespace<'p>,
    /// Others that may apply, if the policy depends on labels that are unknown.
    pub others: Vec<InNamespace<'p>>,
    /// Why they are not known.
    unknown: String,
}

impl Policy {
    /// Whether the policy for this namespace depends on its labels.
    pub fn needs_labels(&self, namespace: &str) -> bool {
        self.selectors.need_labels(namespace)
    }

    /// The policy for a namespace with these labels.
    pub fn in_namespace(&self, name: &str, labels: &Labels) -> InNamespace<'_> {
        self.there(self.selectors.find(name, labels))
    }

    /// The policies that may apply in a namespace, given the result of looking up its labels.
    pub fn scope(&self, name: &str, labels: &Fact<Labels>) -> Scope<'_> {
        let certain = |plain| Scope { plain, others: Vec::new(), unknown: String::new() };
        let why = match labels.known() {
            Ok(labels) => return certain(self.in_namespace(name, labels)),
            // An object without a namespace has no namespace labels.
            Err(_) if name.is_empty() => return certain(self.in_namespace(name, &Labels::new())),
            Err(why) => why,
        };
        let (plain, others) = self.selectors.possible(name);
        Scope {
            plain: self.there(plain),
            others: others.into_iter().map(|at| self.there(Some(at))).collect(),
            unknown: format!("the labels of namespace {name} are unknown: {why}"),
        }
    }

    fn there(&self, over: Option<usize>) -> InNamespace<'_> {
        let there = over.and_then(|at| self.overrides.get(at)).unwrap_or(&self.top);
        InNamespace { policy: self, there, entry: over }
    }
}

impl Scope<'_> {
    /// All policies that may apply in the namespace.
    pub fn possible(&self) -> impl Iterator<Item = InNamespace<'_>> {
        std::iter::once(self.plain).chain(self.others.iter().copied())
    }

    /// The place in `namespaces` that applies, if one does.
    pub fn entry(&self) -> Fact<Option<usize>> {
        match self.others.is_empty() {
            true => Fact::Known(self.plain.entry),
            false => Fact::Unknown(self.unknown.clone()),
        }
    }

    /// The stricter of two decisions, for when it is unknown which of them applies.
    pub fn stricter(&self, one: Decision, other: Decision) -> Decision {
        let strict = match strictness(&one).cmp(&strictness(&other)) {
            // The labels do not matter.
            std::cmp::Ordering::Equal => return one,
            std::cmp::Ordering::Greater => one,
            std::cmp::Ordering::Less => other,
        };
        Decision { denial: Some(Denial::LabelsUnknown), why: self.unknown.clone(), ..strict }
    }
}

fn strictness(decision: &Decision) -> u8 {
    match (decision.verdict, decision.mode) {
        (Verdict::Allow, _) => 0,
        (Verdict::Deny, Mode::Audit) => 1,
        (Verdict::Deny, Mode::Warn) => 2,
        (Verdict::Deny, Mode::Enforce) => 3,
    }
}

impl InNamespace<'_> {
    /// Whether the image may run.
    pub fn decide(self, image: &ImageName, facts: &Facts) -> Decision {
        self.with_reason(decide::decide(self.there, image, facts))
    }

    /// The decision by name alone, and the facts that must be looked up to allow the image.
    pub fn decide_by_name(self, image: &ImageName) -> (Decision, Needs) {
        let (decision, needs) = decide::decide_by_name(self.there, image);
        (self.with_reason(decision), needs)
    }

    /// The decision about a local name of an upstream's image. None unless a `deny` rule denies it. Only
    /// rules that spell out the first component of the path count.
    pub fn denial_of_local_name(self, image: &ImageName) -> Option<Decision> {
        let denied = self.there.denies_local_name(image);
        denied.then(|| self.with_reason(decide::decide_by_name(self.there, image).0))
    }

    /// Whether the image's rule has requirements of its own. A general `requireDigest` does not count.
    pub fn rule_requires(self, image: &ImageName) -> bool {
        self.there.rule_for(image).is_some_and(|rule| rule.required.anything())
    }

    /// The decision about a text that is not the name of an image: it is denied.
    pub fn decide_unreadable(self, invalid: &InvalidImage) -> Decision {
        self.with_reason(Decision {
            image: invalid.text().to_owned(),
            verdict: if self.policy.set { Verdict::Deny } else { Verdict::Allow },
            mode: self.there.mode,
            rule: DecidedBy::Unreadable,
            denial: self.policy.set.then_some(Denial::InvalidReference),
            why: match invalid.text() {
                "" => "the container has no image".to_owned(),
                _ => format!("invalid image reference: {}", invalid.why()),
            },
        })
    }

    /// Before a policy is set, that is the reason for every decision.
    fn with_reason(self, decision: Decision) -> Decision {
        if self.policy.set {
            return decision;
        }
        Decision { rule: DecidedBy::NotSet, why: NOT_SET.to_owned(), ..decision }
    }
}
