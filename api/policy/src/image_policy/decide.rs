//! Evaluates an image: finds the rule for its name, then checks the rule's requirements.
//!
//! Checks run in a fixed order, so an image that fails several of them is always denied for the same reason.

use std::time::Duration;

use trow_api_spec::ImageName;

use super::Policy;
use super::decision::{DecidedBy, Decision, Mode, Verdict};
use super::denial::Denial;
use super::facts::{Facts, ReplicationStatus, RequiredFacts};
use super::namespace::NamespacePolicy;
use super::release_age;
use super::rules::{Requirements, Rule};
use super::scope::EffectivePolicy;
use super::vulnerabilities::{Check, Condition, ScanCheck, ScanFacts, ScanRequirement};

/// The result of evaluating only the image's name.
enum NameDecision<'s> {
    /// Denied regardless of the facts.
    Denied(Denial, DecidedBy, String),
    /// Allowed by this rule, or by default. The rule may have further requirements.
    Allowed(Option<&'s Rule>),
}

/// Evaluates only the image's name.
fn evaluate_name<'s>(policy: &'s NamespacePolicy, image: &ImageName) -> NameDecision<'s> {
    let rule = policy.rule_for(image);
    let bare = || format!("{}/{}", image.host, image.path);
    match (rule, policy.default) {
        (Some(rule), _) if rule.verdict == Verdict::Deny => {
            let why = "a deny rule matches the image: use another image, or ask the policy's owner to change the rule";
            return NameDecision::Denied(Denial::DenyRule, rule.decided_by(), why.to_owned());
        }
        (None, Verdict::Deny) => {
            let why = format!(
                "no rule allows the image: use an allowed image, or ask for a rule that matches {}",
                bare()
            );
            return NameDecision::Denied(Denial::NoAllowRule, DecidedBy::Default, why);
        }
        _ => {}
    }
    let tag = image.tag.as_ref().map(|tag| tag.as_str());
    let forbidden = tag.and_then(|tag| policy.forbid_tags.value.iter().find(|glob| glob.matches(tag)));
    if let Some(glob) = forbidden {
        let bare = bare();
        let by = policy.forbid_tags.override_index.map(|at| format!(" (namespaces[{at}] forbids this tag)"));
        let by = by.unwrap_or_default();
        let why = format!("use a specific version, such as {bare}:<version> or {bare}@sha256:<digest>{by}");
        return NameDecision::Denied(Denial::ForbiddenTag, DecidedBy::ForbidTags(glob.as_str().into()), why);
    }
    let own = rule.filter(|rule| rule.requirements.digest.is_some());
    let require_digest = own.and_then(|rule| rule.requirements.digest).unwrap_or(policy.require_digest.value);
    if require_digest && image.digest.is_none() {
        let by = match (own, policy.require_digest.override_index) {
            (Some(rule), _) => format!(" (required by {})", rule.rule_ref),
            (None, Some(at)) => format!(" (required by namespaces[{at}])"),
            (None, None) => String::new(),
        };
        let why = format!("a digest is required: use {image}@sha256:<digest>{by}");
        return NameDecision::Denied(
            Denial::DigestRequired,
            DecidedBy::RequireDigest(own.map(|rule| rule.rule_ref.clone())),
            why,
        );
    }
    NameDecision::Allowed(rule)
}

/// Returns the facts needed to check the requirements of `rule`.
fn required_facts(rule: &Rule, image: &ImageName) -> RequiredFacts {
    let Requirements { exists, replicated, resolves, signed_by, attestations, .. } = &rule.requirements;
    let digest = *resolves && image.tag.is_some();
    RequiredFacts {
        exists: *exists,
        replicated: *replicated,
        digest,
        signed_by: signed_by.clone(),
        attestations: attestations.clone(),
        ..RequiredFacts::default()
    }
}

/// Returns the denial for the first unmet requirement of `rule`, with advice on how to fix it.
fn first_unmet_requirement(
    policy: &Policy,
    rule: &Rule,
    image: &ImageName,
    facts: &Facts,
) -> Option<(Denial, String)> {
    let Requirements { exists, replicated, resolves, .. } = &rule.requirements;
    let unknown =
        |what: &str, why: &str| Some((Denial::LookupFailed, format!("failed to check {what}: {why}")));
    if *exists {
        match facts.exists.known() {
            Ok(true) => {}
            Ok(false) => {
                let why = "image not found: check the name, or push the image first".to_owned();
                return Some((Denial::ImageNotFound, why));
            }
            Err(why) => return unknown("whether the image exists", why),
        }
    }
    if *resolves && let Some(tag) = &image.tag {
        match facts.digest.known() {
            Ok(None) => {
                let why = format!("tag {tag} not found: check the tag, or push it first");
                return Some((Denial::TagNotFound, why));
            }
            Ok(Some(digest)) if image.digest.is_some_and(|written| written != *digest) => {
                let why = format!("tag {tag} now points to {digest}: use that digest, or omit the tag");
                return Some((Denial::DigestMismatch, why));
            }
            Ok(Some(_)) => {}
            Err(why) => return unknown("which digest the tag points to", why),
        }
    }
    if *replicated {
        match facts.replicated.known() {
            Ok(ReplicationStatus::Complete) => {}
            Ok(ReplicationStatus::UnderReplicated(why)) => return Some((Denial::NotReplicated, why.clone())),
            Err(why) => return unknown("whether the image is replicated", why),
        }
    }
    policy.check_signatures(&rule.requirements, facts)
}

/// Returns the `vulnerabilities` condition for an image that `rule` or the default allows, and its origin.
fn condition(policy: &EffectivePolicy<'_>, rule: Option<&Rule>) -> Option<(Condition, DecidedBy)> {
    match rule.and_then(|rule| Some((rule.requirements.vulnerabilities?, rule))) {
        Some((own, rule)) => Some((own?, rule.decided_by())),
        None if policy.is_for_alias => None,
        None => Some((policy.settings.vulnerabilities?, DecidedBy::Vulnerabilities)),
    }
}

impl EffectivePolicy<'_> {
    /// Returns what the image's `vulnerabilities` condition needs to know, if it has one. No other rule is checked.
    pub fn scan_requirement(self, image: &ImageName) -> Option<ScanRequirement> {
        Some(condition(&self, self.settings.rule_for(image))?.0.needs)
    }

    /// Checks the image's `vulnerabilities` condition, if it has one. No other rule is checked.
    pub fn check_scan(self, image: &ImageName, facts: &ScanFacts) -> Option<ScanCheck> {
        let (condition, _) = condition(&self, self.settings.rule_for(image))?;
        let Check { denial, findings, warnings } = condition.check(image, facts, &self.policy.exceptions);
        let (denial, findings) = (denial.map(|(_, why)| why), findings.into_iter().cloned().collect());
        Some(ScanCheck { denial, mode: self.settings.mode, findings, warnings })
    }
}

/// Returns the minimum release age of an image that `rule` or the default allows, if it has one.
fn minimum_age(policy: &EffectivePolicy<'_>, rule: Option<&Rule>) -> Option<Duration> {
    Some(policy.settings.release_age_for(rule)).filter(|age| !age.is_zero() && !policy.is_for_pushed)
}

/// Evaluates the image with the given facts.
pub(super) fn decide(policy: &EffectivePolicy<'_>, image: &ImageName, facts: &Facts) -> Decision {
    let rule = match evaluate_name(policy.settings, image) {
        NameDecision::Denied(denial, by, why) => return decision(policy, image, Some(denial), by, why),
        NameDecision::Allowed(rule) => rule,
    };
    if let Some(rule) = rule
        && let Some((denial, why)) = first_unmet_requirement(policy.policy, rule, image, facts)
    {
        return decision(policy, image, Some(denial), rule.decided_by(), why);
    }
    if let Some(minimum) = minimum_age(policy, rule)
        && let Some((denial, why)) = release_age::check(image, minimum, &facts.release_age)
    {
        let own = rule.filter(|rule| rule.requirements.release_age.is_some());
        let by = DecidedBy::ReleaseAge(minimum, own.map(|rule| rule.rule_ref.clone()));
        return decision(policy, image, Some(denial), by, why);
    }
    let Some((condition, by)) = condition(policy, rule) else { return allowed(policy, image, rule) };
    let Check { denial, warnings, .. } = condition.check(image, &facts.scan, &policy.policy.exceptions);
    match denial {
        Some((denial, why)) => {
            let why = facts.scan.operator_advice.iter().fold(why, |why, advice| format!("{why}; {advice}"));
            let denied = decision(policy, image, Some(denial), by, why);
            // A new vulnerability must not stop a workload from replacing its Pods.
            let is_waived = facts.scan.is_from_controller && denied.mode == Mode::Enforce;
            if is_waived { Decision { mode: Mode::Warn, ..denied } } else { denied }
        }
        None => Decision { warnings, ..allowed(policy, image, rule) },
    }
}

/// Returns the decision assuming that all of the rule's requirements are met, and the facts needed to check them.
pub(super) fn decide_by_name(policy: &EffectivePolicy<'_>, image: &ImageName) -> (Decision, RequiredFacts) {
    match evaluate_name(policy.settings, image) {
        NameDecision::Denied(denial, by, why) => {
            (decision(policy, image, Some(denial), by, why), RequiredFacts::default())
        }
        NameDecision::Allowed(rule) => {
            let scan = condition(policy, rule).map(|(condition, _)| condition.needs);
            let of_rule = rule.map(|rule| required_facts(rule, image)).unwrap_or_default();
            (
                allowed(policy, image, rule),
                RequiredFacts { release_age: minimum_age(policy, rule), scan, ..of_rule },
            )
        }
    }
}

fn allowed(policy: &EffectivePolicy<'_>, image: &ImageName, rule: Option<&Rule>) -> Decision {
    match rule {
        Some(rule) => decision(policy, image, None, rule.decided_by(), allow_reason(rule, image)),
        None => decision(policy, image, None, DecidedBy::Default, "no rule matches".to_owned()),
    }
}

fn decision(
    policy: &EffectivePolicy<'_>,
    image: &ImageName,
    denial: Option<Denial>,
    rule: DecidedBy,
    why: String,
) -> Decision {
    let verdict = if denial.is_some() { Verdict::Deny } else { Verdict::Allow };
    let mode = policy.settings.mode;
    Decision { image: image.to_string(), verdict, mode, rule, denial, why, warnings: Vec::new() }
}

fn allow_reason(rule: &Rule, image: &ImageName) -> String {
    let needs = required_facts(rule, image);
    match needs.is_empty() {
        true => "this is the most specific matching rule".to_owned(),
        false => format!("the image meets the rule's requirements: {}", needs.descriptions().join(", ")),
    }
}
