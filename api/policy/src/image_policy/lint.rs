//! Lints an image policy for rules that never match or are shadowed by other rules.
//!
//! A policy with warnings still takes effect. The checks are incomplete: for example, they miss a rule that is
//! shadowed only by a combination of others. The amount of work is bounded for any input.

use std::collections::{HashMap, HashSet};

use trow_api_spec::Host;
use trow_api_spec::reference::is_registry_host;
use trow_raft_types::{RepoName, Tag};

use super::decision::{RuleRef, Verdict};
use super::labels::{NAME, has_all};
use super::namespace::PolicySettings;
use super::parse::{Document, Override};
use super::pattern::{Glob, ImagePattern, Segment};
use super::rules::{Requirements, Rule};
use super::selector::Selector;
use crate::protection::is_regex;
use crate::signature::Signer;

/// The maximum number of comparisons of rules, tags and names across all namespaces, and the maximum number of
/// warnings. They limit the work that a crafted policy can cause.
const STEPS_MAX: usize = 500_000;
const WARNINGS_MAX: usize = 1_000;

/// Registries on which every repository name has at least two segments.
const NESTED_REGISTRIES: [&str; 4] = ["ghcr.io", "gcr.io", "registry.gitlab.com", "public.ecr.aws"];

const REGEX: &str =
    "matches only a literal dot: patterns are not regular expressions, so use `*` instead of `.*`";

/// Returns the warnings for a policy, in the order of its sections.
pub(super) fn warnings(document: &Document) -> Vec<String> {
    let mut search = Linter::default();
    search.check_document(document);
    if search.truncated {
        search.warnings.truncate(WARNINGS_MAX);
        search
            .warnings
            .push("the policy is too large to check completely, so warnings may be missing".to_owned());
    }
    search.warnings
}

#[derive(Default)]
struct Linter {
    warnings: Vec<String>,
    steps: usize,
    /// Whether a limit was reached and checks were skipped.
    truncated: bool,
}

impl Linter {
    /// Spends `steps` of the budget. Returns false if the budget is exhausted.
    fn try_spend(&mut self, steps: usize) -> bool {
        let may = self.steps.saturating_add(steps) <= STEPS_MAX && self.warnings.len() < WARNINGS_MAX;
        if may {
            self.steps += steps;
        }
        self.truncated |= !may;
        may
    }

    fn check_document(&mut self, document: &Document) {
        let top = &document.top;
        self.check_patterns(top);
        self.check_forbidden_tags(slice(&top.allow), slice(&top.forbid_tags));
        self.check_duplicates(slice(&top.allow), slice(&top.deny), |_| true);
        if rules(top).next().is_none()
            && top.default.unwrap_or(Verdict::Deny) == Verdict::Deny
            && document.overrides.is_empty()
        {
            self.warnings
                .push("no image is allowed: the default is deny and there is no allow rule".to_owned());
        }
        let mut names = 0;
        for (at, over) in document.overrides.iter().enumerate() {
            self.check_override(top, at, over, &document.overrides[..at], names);
            names += over.selector.names.len();
        }
        self.check_vulnerabilities(document);
        self.warnings.extend(document.warnings.iter().cloned());
        for (name, signer) in &document.signers {
            if let Signer::Identity(identity) = signer {
                self.warnings
                    .extend(identity.warnings().iter().map(|why| format!("identities.{name}.{why}")));
            }
        }
        let mut used: HashSet<&String> = HashSet::new();
        for Requirements { signed_by, attestations, .. } in
            document.allow_rules().map(|rule| &rule.requirements)
        {
            used.extend(
                signed_by.iter().chain(attestations.iter().flat_map(|attestation| &attestation.signed_by)),
            );
        }
        for (name, signer) in document.signers.iter().filter(|(name, _)| !used.contains(name)) {
            let list = if matches!(signer, Signer::Key(_)) { "keys" } else { "identities" };
            self.warnings.push(format!("{list}.{name} is not used: no rule lists it in signedBy"));
        }
    }

    fn check_vulnerabilities(&mut self, document: &Document) {
        let top = &document.top;
        if document.vulnerabilities().all(Option::is_none) {
            let lists = [
                ("vulnerabilityExceptions", document.exceptions.len()),
                ("vulnerabilityControllers", document.controllers.as_ref().map_or(0, Vec::len)),
            ];
            let why = "has no effect: the policy has no `vulnerabilities` condition";
            let unused = lists.iter().filter(|(_, count)| *count > 0);
            return self.warnings.extend(unused.map(|(field, _)| format!("{field} {why}")));
        }
        let allows_tags = document.sections().any(|section| {
            let is_checked = section.vulnerabilities.or(top.vulnerabilities).flatten().is_some();
            let needs_digest = section.require_digest.or(top.require_digest).unwrap_or(false);
            let mut own = rules(section).map(|rule| &rule.requirements);
            is_checked && !needs_digest
                || own.any(|it| it.vulnerabilities.flatten().is_some() && !it.digest.unwrap_or(needs_digest))
        });
        if allows_tags {
            let why = "`vulnerabilities` does not deny the Pods of an existing workload, so a tag that moves later \
                       escapes it: consider `requireDigest: true`";
            self.warnings.push(why.to_owned());
        }
    }

    /// Checks an override. `earlier` are the preceding overrides, which have `names` name patterns in total.
    fn check_override(
        &mut self,
        top: &PolicySettings,
        at: usize,
        over: &Override,
        earlier: &[Override],
        names: usize,
    ) {
        let Override { selector, settings: stated } = over;
        let place = format!("namespaces[{at}]");
        if self.try_spend(1 + selector.names.len() * names)
            && let Some(earlier) = shadowed_by(selector, earlier)
        {
            let why = format!("{place} is never used: it is shadowed by namespaces[{earlier}]");
            self.warnings.push(why);
        }
        if selector.names.is_empty() {
            self.warnings.push(format!("{place} is never used: it matches no namespace"));
        }
        if let Some(name) = selector.labels.get(NAME)
            && !selector.names.iter().any(|glob| glob.matches(name))
        {
            let why = format!(
                "{place} is never used: {NAME} selects a namespace by name, and `names` does not include {name}"
            );
            self.warnings.push(why);
        }
        if stated.is_empty() {
            self.warnings.push(format!("{place} overrides nothing: the top-level settings apply"));
        }
        self.check_patterns(stated);
        // Compare the override's lists with each other. The top-level lists replace any that it omits.
        let allow = slice(stated.allow.as_ref().map_or(&top.allow, |_| &stated.allow));
        let deny = slice(stated.deny.as_ref().map_or(&top.deny, |_| &stated.deny));
        let forbidden = slice(stated.forbid_tags.as_ref().map_or(&top.forbid_tags, |_| &stated.forbid_tags));
        if stated.allow.is_some() || stated.forbid_tags.is_some() {
            self.check_forbidden_tags(allow, forbidden);
        }
        if stated.allow.is_some() || stated.deny.is_some() {
            self.check_duplicates(allow, deny, |listed| listed.list.starts_with("namespaces"));
        }
    }

    fn check_patterns(&mut self, stated: &PolicySettings) {
        for rule in rules(stated) {
            if !self.try_spend(1) {
                return;
            }
            self.warnings.extend(pattern_warning(rule));
        }
        for tag in slice(&stated.forbid_tags).iter().map(Glob::as_str).filter(|tag| is_regex(tag)) {
            if !self.try_spend(1) {
                return;
            }
            self.warnings.push(format!("forbidTags {tag:?} {REGEX}"));
        }
    }

    /// Warns about `allow` rules whose tag is denied by `forbidTags`.
    fn check_forbidden_tags(&mut self, allow: &[Rule], forbidden: &[Glob]) {
        for rule in allow {
            if !self.try_spend(1) {
                return;
            }
            let Some(tag) = rule.pattern.tag() else { continue };
            if !self.try_spend(forbidden.len()) {
                return;
            }
            let glob = forbidden.iter().find(|glob| glob.covers(tag));
            self.warnings.extend(glob.map(|glob| {
                let (rule, glob) = (&rule.rule_ref, glob.as_str());
                format!("{rule} allows nothing: forbidTags {glob:?} forbids its tag")
            }));
        }
    }

    /// Warns about rules that are shadowed by a rule with the same pattern, if `asked` selects either of the two.
    fn check_duplicates(&mut self, allow: &[Rule], deny: &[Rule], asked: impl Fn(&RuleRef) -> bool) {
        if !self.try_spend(allow.len() + deny.len()) {
            return;
        }
        let mut first: HashMap<(&[Segment], Option<&Glob>), &Rule> = HashMap::new();
        // Among equal patterns, `deny` wins, and then the earlier rule.
        for rule in deny.iter().chain(allow) {
            let winner = *first.entry((rule.pattern.segments(), rule.pattern.tag())).or_insert(rule);
            if winner.rule_ref == rule.rule_ref || !(asked(&rule.rule_ref) || asked(&winner.rule_ref)) {
                continue;
            }
            if !self.try_spend(0) {
                return;
            }
            let why = if winner.verdict == rule.verdict {
                "comes first"
            } else {
                "denies the same images and takes precedence"
            };
            self.warnings.push(format!("{} has no effect: {} {why}", rule.rule_ref, winner.rule_ref));
        }
    }
}

fn slice<T>(stated: &Option<Vec<T>>) -> &[T] {
    stated.as_deref().unwrap_or_default()
}

fn rules(stated: &PolicySettings) -> impl Iterator<Item = &Rule> {
    stated.allow.iter().chain(&stated.deny).flatten()
}

fn pattern_warning(rule: &Rule) -> Option<String> {
    let Rule { pattern, rule_ref: listed, verdict, .. } = rule;
    if let Some(why) = never_matches(pattern) {
        return Some(format!("{listed} never matches: {why}"));
    }
    let path = pattern.segments().iter().skip(1).filter_map(|segment| match segment {
        Segment::One(glob) => Some(glob),
        _ => None,
    });
    if path.chain(pattern.tag()).any(|glob| is_regex(glob.as_str())) {
        return Some(format!("{listed} {REGEX}"));
    }
    let [Segment::One(host), ..] = pattern.segments() else { return None };
    let bare = host.as_str().strip_suffix(":443")?;
    let without = pattern.text().replacen(host.as_str(), bare, 1);
    Some(match verdict {
        Verdict::Allow => {
            format!("{listed} allows nothing: images are evaluated without port 443, so use {without}")
        }
        // `deny` rules are also matched against names as written.
        Verdict::Deny => format!(
            "{listed} does not deny references without port 443: use {without}, which denies both forms"
        ),
    })
}

/// If earlier overrides match every namespace that this selector does, returns the index of the last of them.
fn shadowed_by(selector: &Selector, earlier: &[Override]) -> Option<usize> {
    let covers = |earlier: &Selector, name: &Glob| {
        earlier.names.iter().any(|glob| glob.covers(name)) && has_all(&selector.labels, &earlier.labels)
    };
    let by = |name: &Glob| earlier.iter().position(|over| covers(&over.selector, name));
    let all: Option<Vec<usize>> = selector.names.iter().map(by).collect();
    // A selector without names yields `None`.
    all?.into_iter().max()
}

/// Returns the reason that no image can match the pattern, or `None` if it may match.
fn never_matches(pattern: &ImagePattern) -> Option<String> {
    let literal = |glob: &Glob| (!glob.as_str().contains('*')).then(|| glob.as_str().to_owned());
    if let Some(tag) = pattern.tag().and_then(literal)
        && tag.parse::<Tag>().is_err()
    {
        return Some(format!("{tag} is not a valid tag"));
    }
    let [Segment::One(host), path @ ..] = pattern.segments() else { return None };
    if path.is_empty() {
        return Some(format!(
            "the repository is missing: for Docker Hub, use docker.io/library/{}",
            pattern.text()
        ));
    }
    for segment in path {
        let Segment::One(glob) = segment else { continue };
        let bad = glob.as_str().contains(':')
            || literal(glob).is_some_and(|text| text.parse::<RepoName>().is_err());
        if bad {
            return Some(format!("{} is not a valid repository name component", glob.as_str()));
        }
    }
    let host = literal(host)?;
    let Ok(known) = host.parse::<Host>() else { return Some(format!("{host} is not a registry host")) };
    if known.as_str() != host {
        return Some(format!("{host} is normalized to {known}: use {known}"));
    }
    if !is_registry_host(&host) {
        return Some(format!(
            "{host} is not a registry host: for Docker Hub, use docker.io/{}",
            pattern.text()
        ));
    }
    if let ([Segment::One(name)], true) = (path, known.is_docker()) {
        return Some(format!("official Docker Hub images are named docker.io/library/{}", name.as_str()));
    }
    if let ([Segment::One(owner)], true) = (path, NESTED_REGISTRIES.contains(&host.as_str())) {
        return Some(format!(
            "repositories on {host} have an owner and a name: use {host}/{}/**",
            owner.as_str()
        ));
    }
    None
}

#[cfg(test)]
mod tests;
