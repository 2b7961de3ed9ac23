//! The policy that applies in one namespace, or the policies that may apply while its labels are unknown.

use trow_api_spec::{ImageName, InvalidImage};

use super::decision::{DecidedBy, Decision, Mode, Verdict};
use super::denial::Denial;
use super::facts::{Fact, Facts, RequiredFacts};
use super::labels::Labels;
use super::namespace::NamespacePolicy;
use super::{NOT_SET, Policy, decide};

/// The policy as it applies to one namespace.
#[derive(Clone, Copy, Debug)]
pub struct EffectivePolicy<'p> {
    pub(super) policy: &'p Policy,
    pub(super) settings: &'p NamespacePolicy,
    /// The index of the applicable override in `namespaces`, if any.
    entry: Option<usize>,
    pub(super) is_for_alias: bool,
    pub(super) is_for_pushed: bool,
}

/// The policies that may apply in a namespace.
#[derive(Clone, Debug)]
pub struct Scope<'p> {
    /// The policy that applies. If the labels are unknown, the policy for a namespace without labels.
    pub primary: EffectivePolicy<'p>,
    /// Other policies that may apply, if the selection depends on unknown labels.
    pub others: Vec<EffectivePolicy<'p>>,
    /// The reason that the labels are unknown.
    unknown_reason: String,
}

impl Policy {
    /// Returns whether the policy for this namespace depends on its labels.
    pub fn needs_labels(&self, namespace: &str) -> bool {
        self.selectors.need_labels(namespace)
    }

    /// Returns the policy for a namespace with these labels.
    pub fn in_namespace(&self, name: &str, labels: &Labels) -> EffectivePolicy<'_> {
        self.for_override(self.selectors.find(name, labels))
    }

    /// Returns the policies that may apply in a namespace, given the result of looking up its labels.
    pub fn scope(&self, name: &str, labels: &Fact<Labels>) -> Scope<'_> {
        let certain = |plain| Scope { primary: plain, others: Vec::new(), unknown_reason: String::new() };
        let why = match labels.known() {
            Ok(labels) => return certain(self.in_namespace(name, labels)),
            // An object without a namespace has no namespace labels.
            Err(_) if name.is_empty() => return certain(self.in_namespace(name, &Labels::new())),
            Err(why) => why,
        };
        let (plain, others) = self.selectors.possible(name);
        Scope {
            primary: self.for_override(plain),
            others: others.into_iter().map(|at| self.for_override(Some(at))).collect(),
            unknown_reason: format!("the labels of namespace {name} are unknown: {why}"),
        }
    }

    /// Returns the top-level policy, followed by the policy of each namespace override.
    pub fn sections(&self) -> impl Iterator<Item = EffectivePolicy<'_>> {
        std::iter::once(None).chain((0..self.overrides.len()).map(Some)).map(|at| self.for_override(at))
    }

    fn for_override(&self, over: Option<usize>) -> EffectivePolicy<'_> {
        let there = over.and_then(|at| self.overrides.get(at)).unwrap_or(&self.top);
        EffectivePolicy {
            policy: self,
            settings: there,
            entry: over,
            is_for_alias: false,
            is_for_pushed: false,
        }
    }
}

impl Scope<'_> {
    /// Returns all policies that may apply in the namespace.
    pub fn possible(&self) -> impl Iterator<Item = EffectivePolicy<'_>> {
        std::iter::once(self.primary).chain(self.others.iter().copied())
    }

    /// Returns whether any of the policies that may apply has `mode: enforce`.
    pub fn may_enforce(&self) -> bool {
        self.possible().any(EffectivePolicy::is_enforced)
    }

    /// Returns the index of the applicable override in `namespaces`, if any.
    pub fn entry(&self) -> Fact<Option<usize>> {
        match self.others.is_empty() {
            true => Fact::Known(self.primary.entry),
            false => Fact::Unknown(self.unknown_reason.clone()),
        }
    }

    /// Returns the stricter of two decisions. Used when it is unknown which of them applies.
    pub fn stricter(&self, one: Decision, other: Decision) -> Decision {
        let strict = match strictness(&one).cmp(&strictness(&other)) {
            // The labels do not matter.
            std::cmp::Ordering::Equal => return one,
            std::cmp::Ordering::Greater => one,
            std::cmp::Ordering::Less => other,
        };
        Decision { denial: Some(Denial::LabelsUnknown), why: self.unknown_reason.clone(), ..strict }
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

impl EffectivePolicy<'_> {
    /// Returns whether a policy is set, and has `mode: enforce` here.
    pub fn is_enforced(self) -> bool {
        self.policy.is_set && self.settings.mode == Mode::Enforce
    }

    /// Returns the policy for another name of an image. For that name, only a rule's own `vulnerabilities` applies,
    /// because the general one would defeat an exemption for the image's main name.
    #[must_use]
    pub fn for_alias(self) -> Self {
        EffectivePolicy { is_for_alias: true, ..self }
    }

    /// Returns the policy for an image in this registry's own repositories, which has no minimum release age.
    #[must_use]
    pub fn for_pushed(self) -> Self {
        EffectivePolicy { is_for_pushed: true, ..self }
    }

    /// Evaluates the image with the given facts.
    pub fn decide(self, image: &ImageName, facts: &Facts) -> Decision {
        self.with_reason(decide::decide(&self, image, facts))
    }

    /// Returns the decision based only on the name, and the facts that must be looked up to allow the image.
    pub fn decide_by_name(self, image: &ImageName) -> (Decision, RequiredFacts) {
        let (decision, needs) = decide::decide_by_name(&self, image);
        (self.with_reason(decision), needs)
    }

    /// Returns the decision for the local name of an upstream image if a `deny` rule denies it. Only rules with a
    /// literal first path component count.
    pub fn denial_of_local_name(self, image: &ImageName) -> Option<Decision> {
        let denied = self.settings.denies_local_name(image);
        denied.then(|| self.with_reason(decide::decide_by_name(&self, image).0))
    }

    /// Returns whether the image's rule has its own requirements. A policy-wide `requireDigest` does not count.
    pub fn rule_has_requirements(self, image: &ImageName) -> bool {
        self.settings.rule_for(image).is_some_and(|rule| rule.requirements.any())
    }

    /// Returns the decision for an invalid image reference, which is denied if a policy is set.
    pub fn decide_invalid_reference(self, invalid: &InvalidImage) -> Decision {
        self.with_reason(Decision {
            image: invalid.text().to_owned(),
            verdict: if self.policy.is_set { Verdict::Deny } else { Verdict::Allow },
            mode: self.settings.mode,
            rule: DecidedBy::Unreadable,
            warnings: Vec::new(),
            denial: self.policy.is_set.then_some(Denial::InvalidReference),
            why: match invalid.text() {
                "" => "the container has no image".to_owned(),
                _ => format!("invalid image reference: {}", invalid.why()),
            },
        })
    }

    /// Replaces the decision's rule and reason if no policy has been set.
    fn with_reason(self, decision: Decision) -> Decision {
        if self.policy.is_set {
            return decision;
        }
        Decision { rule: DecidedBy::NotSet, why: NOT_SET.to_owned(), ..decision }
    }
}
