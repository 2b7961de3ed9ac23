//! `mutate: false` in a rule or a namespace, and the warnings about what that weakens.

use std::collections::HashSet;
use std::sync::Arc;

use trow_api_spec::ImageName;

use super::decision::Verdict;
use super::namespace::{NamespacePolicy, PolicySettings};
use super::parse::{Document, Override};
use super::pattern::{Glob, Segment};
use super::rules::Rule;
use super::scope::EffectivePolicy;

/// The maximum number of warnings, and of rules that are examined.
const WARNINGS_MAX: usize = 100;
const RULES_MAX: usize = 100_000;

impl EffectivePolicy<'_> {
    /// Returns whether the image's reference may be pinned or rewritten.
    pub fn mutates(self, image: &ImageName) -> bool {
        self.settings.mutates(self.settings.rule_for(image))
    }
}

impl NamespacePolicy {
    fn mutates(&self, rule: Option<&Rule>) -> bool {
        rule.and_then(|rule| rule.requirements.mutate).unwrap_or(self.mutate)
    }

    /// Returns what it means for the rule's images that they are not pinned, unless that does not matter.
    fn effect_without_pinning(&self, rule: Option<&Rule>) -> Option<String> {
        if rule.and_then(|rule| rule.requirements.digest).unwrap_or(self.require_digest.value) {
            return None;
        }
        let age = "weakens minimumReleaseAge: a container runtime may pull another image under the tag than the one \
                   that was checked. Consider `requireDigest: true` there";
        match rule.and_then(signature_field) {
            Some(field) => {
                Some(format!("makes {field} deny Pods that name neither a digest nor an immutable tag"))
            }
            None => (!self.release_age_for(rule).is_zero()).then(|| age.to_owned()),
        }
    }

    /// Returns the requirement that the images of the rule at `at` would have without it, and its rule.
    fn replaced_by(&self, at: usize) -> Option<(&'static str, &Rule)> {
        let (rule, rest) = self.allow.ranked()[at..].split_first()?;
        let segment = |segment: &Segment| match segment {
            Segment::One(glob) => glob.as_str().replace('*', "x"),
            _ => "x".to_owned(),
        };
        let segments: Vec<String> = rule.pattern.segments().iter().map(segment).collect();
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let tag = rule.pattern.tag().map_or("x", Glob::as_str).replace('*', "x");
        let next =
            super::index::Index::new(rest.iter().map(|rule| &rule.pattern)).find(&segments, Some(&tag));
        // That rule matches all of its images. Those before it may match some.
        let replaced = &rest[..next.map_or(rest.len(), |next| next + 1)];
        replaced.iter().filter(|other| other.pattern.may_overlap(&rule.pattern)).find_map(|other| {
            let is_older = self.release_age_for(Some(other)) > self.release_age_for(Some(rule));
            let age = (is_older && rule.requirements.release_age.is_none()).then_some("minimumReleaseAge");
            Some((signature_field(other).filter(|_| signature_field(rule).is_none()).or(age)?, other))
        })
    }

    /// Returns a requirement of the override `other` that this one, which states `settings`, does not repeat.
    fn lacks(&self, settings: &PolicySettings, other: &NamespacePolicy) -> Option<&'static str> {
        let inherits_rules = settings.allow.is_none() && !Arc::ptr_eq(&self.allow, &other.allow);
        let mut rules = other.allow.ranked().iter().filter(|_| inherits_rules);
        let is_older = |age| age > self.release_age;
        let has_age = settings.release_age.is_none() && is_older(other.release_age)
            || rules.clone().filter_map(|rule| rule.requirements.release_age).any(is_older);
        rules.find_map(signature_field).or(has_age.then_some("minimumReleaseAge"))
    }
}

fn signature_field(Rule { requirements, .. }: &Rule) -> Option<&'static str> {
    let attestations = (!requirements.attestations.is_empty()).then_some("attestations");
    (!requirements.signed_by.is_empty()).then_some("signedBy").or(attestations)
}

/// Returns a warning for each `mutate: false` that affects a signature or release age requirement.
pub(super) fn warnings(
    document: &Document,
    top: &NamespacePolicy,
    overrides: &[NamespacePolicy],
) -> Vec<String> {
    let unpinned = |place: String, effect: String| format!("{place} has `mutate: false`, which {effect}");
    let (mut warnings, mut budget, mut lists) = (Vec::new(), RULES_MAX, HashSet::new());
    for (at, policy) in std::iter::once(top).chain(overrides).enumerate() {
        let rules = policy.allow.ranked();
        let Some(rest) = budget.checked_sub(rules.len()) else { break };
        budget = rest;
        if !policy.mutate {
            let inheriting = rules.iter().filter(|rule| rule.requirements.mutate.is_none()).map(Some);
            let mut allowed = inheriting.chain((policy.default == Verdict::Allow).then_some(None));
            let effect = allowed.find_map(|rule| policy.effect_without_pinning(rule));
            warnings.extend(effect.map(|effect| unpinned(format!("namespaces[{}]", at - 1), effect)));
        }
        let is_new_list = lists.insert(Arc::as_ptr(&policy.allow));
        for (at, rule) in rules.iter().enumerate().filter(|(_, rule)| rule.requirements.mutate == Some(false))
        {
            let place = &rule.rule_ref;
            warnings.extend(
                policy.effect_without_pinning(Some(rule)).map(|effect| unpinned(place.to_string(), effect)),
            );
            if is_new_list && let Some(rest) = budget.checked_sub(rules.len()) {
                budget = rest;
                warnings.extend(policy.replaced_by(at).map(|(field, other)| {
                    format!(
                        "{place} has `mutate: false` and replaces {} for its images, which weakens {field}: repeat \
                         that field to keep it",
                        other.rule_ref
                    )
                }));
            }
        }
    }
    warnings.extend(shadowing(&document.overrides, overrides));
    let mut seen = HashSet::new();
    warnings.into_iter().filter(|warning| seen.insert(warning.clone())).take(WARNINGS_MAX).collect()
}

/// Returns a warning for each override with `mutate: false` that takes namespaces from a later one with requirements.
fn shadowing(stated: &[Override], effective: &[NamespacePolicy]) -> Vec<String> {
    let (mut warnings, mut budget) = (Vec::new(), RULES_MAX);
    let entries = || stated.iter().zip(effective).enumerate();
    for (at, (entry, policy)) in entries().filter(|(_, (_, policy))| !policy.mutate) {
        for (later, (other, other_policy)) in entries().skip(at + 1) {
            let cost =
                entry.selector.names.len() * other.selector.names.len() + other_policy.allow.ranked().len();
            let Some(rest) = budget.checked_sub(cost) else { return warnings };
            budget = rest;
            if entry.selector.overlaps(&other.selector)
                && let Some(field) = policy.lacks(&entry.settings, other_policy)
            {
                warnings.push(format!(
                    "namespaces[{at}] has `mutate: false` and replaces namespaces[{later}] where both match, which \
                     weakens {field}: repeat that entry's settings to keep it"
                ));
                break;
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use trow_raft_types::command::MUTATE_LEVEL;

    use super::super::{Labels, Policy};

    fn policy(rest: &str) -> Policy {
        let identity = "identities: {ci: {issuer: 'https://ci.example', subject: a@example.com}}";
        Policy::parse(&format!("version: 1\n{identity}\n{rest}")).unwrap()
    }

    #[test]
    fn the_most_specific_mutate_applies() {
        let policy = policy(
            "default: allow\nallow: [{image: a.io/off, mutate: false}, {image: a.io/on, mutate: true}]\n\
             namespaces: [{match: [mesh], mutate: false}]",
        );
        let mutated = |namespace| {
            let there = policy.in_namespace(namespace, &Labels::new());
            ["a.io/off", "a.io/on", "a.io/other"].map(|image| there.mutates(&image.parse().unwrap()))
        };
        assert_eq!([mutated("shop"), mutated("mesh")], [[false, true, true], [false, true, false]]);
        assert_eq!(policy.level(), MUTATE_LEVEL);
    }

    #[test]
    fn switching_mutation_off_warns_only_if_that_affects_a_requirement() {
        let off = "namespaces: [{match: [mesh], mutate: false}]";
        let before = |entry: &str| format!("namespaces: [{{match: [mesh], mutate: false}}, {entry}]");
        for (rest, expected) in [
            ("allow: [{image: a.io/b, mutate: false, signedBy: [ci]}]", Some(("allow[0]", "signedBy"))),
            ("allow: [{image: a.io/b, mutate: false, signedBy: [ci], requireDigest: true}]", None),
            ("allow: [{image: a.io/b, mutate: false}, {image: b.io/**, signedBy: [ci]}]", None),
            (
                "allow: [{image: a.io/**, signedBy: [ci]}, {image: a.io/b*, mutate: false}]",
                Some(("allow[1]", "signedBy")),
            ),
            (
                "minimumReleaseAge: 3d\nallow: [{image: a.io/b, mutate: false}]",
                Some(("allow[0]", "minimumReleaseAge")),
            ),
            ("minimumReleaseAge: 3d\nallow: [{image: a.io/b, mutate: false, minimumReleaseAge: 0s}]", None),
            (
                &format!("default: allow\nminimumReleaseAge: 3d\n{off}"),
                Some(("namespaces[0]", "minimumReleaseAge")),
            ),
            (
                &format!("allow: [{{image: a.io/b, signedBy: [ci]}}]\n{off}"),
                Some(("namespaces[0]", "signedBy")),
            ),
            (&format!("allow: [{{image: a.io/b, signedBy: [ci], mutate: true}}]\n{off}"), None),
            (&format!("default: allow\n{off}"), None),
            (
                "allow: [{image: a.io/*/proxy, signedBy: [ci]}, {image: a.io/mesh/*, mutate: false}]",
                Some(("allow[1]", "signedBy")),
            ),
            (
                &before("{match: ['m*'], allow: [{image: a.io/b, signedBy: [ci]}]}"),
                Some(("namespaces[0]", "signedBy")),
            ),
            (
                &before("{match: {labels: {env: prod}}, minimumReleaseAge: 3d}"),
                Some(("namespaces[0]", "minimumReleaseAge")),
            ),
            (&before("{match: ['shop-*'], minimumReleaseAge: 3d}"), None),
        ] {
            let policy = policy(rest);
            let warnings: Vec<_> = policy.warnings().iter().filter(|it| it.contains("mutate")).collect();
            assert_eq!(warnings.len(), usize::from(expected.is_some()), "{rest}: {warnings:?}");
            if let Some((place, field)) = expected {
                let warning = warnings[0];
                assert!(warning.starts_with(place) && warning.contains(field), "{warning}");
            }
        }
    }
}
