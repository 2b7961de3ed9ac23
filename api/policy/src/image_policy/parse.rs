//! Parses the sections and fields of an image policy.
//!
//! Interactions between rules are checked in `lint`.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use trow_api_spec::Host;

use super::decision::{Mode, RuleRef, Verdict};
use super::namespace::PolicySettings;
use super::pattern::{Glob, ImagePattern, is_tag_byte};
use super::release_age;
use super::rules::{Requirements, Rule};
use super::selector::Selector;
use super::signers::{self, SignerRef};
use super::vulnerabilities::{self, Exception, Vulnerabilities};
use crate::signature::Signer;
use crate::yaml::reader::{FieldValue, Fields, Invalid, Reader};
use crate::yaml::{Node, Syntax};

/// The valid fields of each section. A test compares them with the published schema.
pub(super) const TOP: &[&str] = &[
    "version",
    "mode",
    "default",
    "forbidTags",
    "requireDigest",
    "minimumReleaseAge",
    "vulnerabilities",
    "vulnerabilityExceptions",
    "vulnerabilityControllers",
    "allow",
    "deny",
    "keys",
    "identities",
    "namespaces",
    "mutate",
];
pub(super) const OVERRIDE: &[&str] = &[
    "match",
    "mode",
    "default",
    "forbidTags",
    "requireDigest",
    "minimumReleaseAge",
    "vulnerabilities",
    "allow",
    "deny",
    "mutate",
];
pub(super) const ALLOW: &[&str] = &[
    "image",
    "requireDigest",
    "require",
    "signedBy",
    "attestations",
    "minimumReleaseAge",
    "vulnerabilities",
    "mutate",
];
pub(super) const DENY: &[&str] = &["image"];
pub(super) const MUTATE: &[&str] = &["tagToDigest", "mirror"];
pub(super) const REQUIRE: &[&str] = &["exists", "replicated", "resolves"];

/// The maximum number of overrides that select by label. All of them are evaluated while a namespace's labels
/// are unknown.
const LABELLED_MAX: usize = 100;

/// A policy as written, before overrides are merged with the top-level settings.
#[derive(Clone, Debug, Default)]
pub(super) struct Document {
    pub(super) top: PolicySettings,
    pub(super) overrides: Vec<Override>,
    pub(super) signers: Vec<(String, Signer)>,
    /// Whether the field `identities` is present, even if it is empty.
    pub(super) has_identities: bool,
    pub(super) mutate: Mutate,
    pub(super) exceptions: Vec<Exception>,
    /// Whether the field `vulnerabilityExceptions` is present, even if it is empty.
    pub(super) has_exceptions: bool,
    /// The user names in `vulnerabilityControllers`, if the field is present.
    pub(super) controllers: Option<Vec<String>>,
    /// The warnings about how values are written.
    pub(super) warnings: Vec<String>,
    pub(super) errors_if_new: Vec<Invalid>,
}

impl Document {
    /// Returns the top-level settings and those of each override.
    pub(super) fn sections(&self) -> impl Iterator<Item = &PolicySettings> {
        std::iter::once(&self.top).chain(self.overrides.iter().map(|over| &over.settings))
    }

    /// Returns the rules of all `allow` lists.
    pub(super) fn allow_rules(&self) -> impl Iterator<Item = &Rule> {
        self.sections().flat_map(|section| section.allow.iter().flatten())
    }

    /// Returns every value of `minimumReleaseAge`.
    pub(super) fn release_ages(&self) -> impl Iterator<Item = Duration> {
        let of_rules = self.allow_rules().filter_map(|rule| rule.requirements.release_age);
        self.sections().filter_map(|section| section.release_age).chain(of_rules)
    }

    /// Returns every value of `vulnerabilities`.
    pub(super) fn vulnerabilities(&self) -> impl Iterator<Item = &Vulnerabilities> {
        self.sections().flat_map(|section| {
            let of_rules = section.allow.iter().flatten().flat_map(|rule| &rule.requirements.vulnerabilities);
            section.vulnerabilities.iter().chain(of_rules)
        })
    }
}

/// Settings that apply to selected namespaces.
#[derive(Clone, Debug, Default)]
pub(super) struct Override {
    pub(super) selector: Selector,
    pub(super) settings: PolicySettings,
}

/// The settings for rewriting image references on admission.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mutate {
    /// Whether to resolve a tag and add its digest to the reference.
    pub tag_to_digest: bool,
    /// The host through which upstream images are pulled.
    pub mirror: Option<Host>,
}

/// Parses a policy.
///
/// # Errors
/// Returns all validation errors.
pub(super) fn document(root: &Node, syntax: Syntax) -> Result<Document, Vec<Invalid>> {
    let mut reader = Reader::new(syntax);
    let document = sections(&mut reader, root).unwrap_or_default();
    reader.finish(document)
}

fn sections(reader: &mut Reader, root: &Node) -> Option<Document> {
    let fields = reader.fields(&FieldValue::new("", root), TOP)?;
    reader.version(&fields);
    let defined = signers::signers(reader, &fields);
    let mut signers = Vec::new();
    let top = settings(reader, &fields, &mut signers);
    let overrides =
        reader.items(fields.get("namespaces"), |reader, place| namespaces(reader, &place, &mut signers));
    if let Some(place) = fields.get("namespaces")
        && overrides.iter().filter(|over| !over.selector.labels.is_empty()).count() > LABELLED_MAX
    {
        let why = format!("at most {LABELLED_MAX} entries may select by label");
        reader.error(&place.field, place.node.at, why);
    }
    let mutate = mutate(reader, &fields);
    let known: HashSet<&str> = defined.iter().map(|(name, _)| name.as_str()).collect();
    for (field, at, name) in signers {
        if !known.contains(name.as_str()) {
            reader.error(&field, at, format!("{name:?} is not defined in `keys` or `identities`"));
        }
    }
    let exceptions = vulnerabilities::exceptions(reader, &fields);
    let controllers =
        fields.has("vulnerabilityControllers").then(|| vulnerabilities::controllers(reader, &fields));
    Some(Document {
        controllers,
        warnings: std::mem::take(&mut reader.warnings),
        errors_if_new: std::mem::take(&mut reader.errors_if_new),
        top,
        overrides,
        signers: defined.into_iter().filter_map(|(name, signer)| Some((name, signer?))).collect(),
        has_identities: fields.has("identities"),
        mutate,
        exceptions,
        has_exceptions: fields.has("vulnerabilityExceptions"),
    })
}

fn settings(reader: &mut Reader, fields: &Fields<'_>, signers: &mut Vec<SignerRef>) -> PolicySettings {
    let modes = [Mode::Enforce, Mode::Warn, Mode::Audit].map(|mode| (mode.as_str(), mode));
    let verdicts = [Verdict::Allow, Verdict::Deny].map(|verdict| (verdict.as_str(), verdict));
    PolicySettings {
        mode: reader.one_of(fields.get("mode"), &modes),
        default: reader.one_of(fields.get("default"), &verdicts),
        forbid_tags: fields.get("forbidTags").map(|tags| reader.items(Some(tags), tag)),
        require_digest: reader.flag(fields.get("requireDigest")),
        release_age: release_age::parse(reader, fields),
        vulnerabilities: vulnerabilities::condition(reader, fields),
        allow: rules(reader, fields, "allow", Verdict::Allow, signers),
        deny: rules(reader, fields, "deny", Verdict::Deny, signers),
        mutate: None,
    }
}

fn tag(reader: &mut Reader, place: FieldValue<'_>) -> Option<Glob> {
    let text = reader.text(&place)?;
    let glob = Glob::new(text, is_tag_byte);
    if glob.is_none() {
        reader.error(&place.field, place.node.at, "must be a tag pattern, with * as the wildcard");
    }
    glob
}

fn rules(
    reader: &mut Reader,
    fields: &Fields<'_>,
    list: &str,
    verdict: Verdict,
    signers: &mut Vec<SignerRef>,
) -> Option<Vec<Rule>> {
    let place = fields.get(list)?;
    let name: Arc<str> = place.field.as_str().into();
    let mut rules = reader.items(Some(place), |reader, place| Some(rule(reader, &place, verdict, signers)));
    // An invalid rule keeps its position, so that later rules have the right index.
    for (index, rule) in rules.iter_mut().enumerate() {
        if let Some(rule) = rule {
            rule.rule_ref.list = name.clone();
            rule.rule_ref.index = index;
        }
    }
    Some(rules.into_iter().flatten().collect())
}

fn rule(
    reader: &mut Reader,
    place: &FieldValue<'_>,
    verdict: Verdict,
    signers: &mut Vec<SignerRef>,
) -> Option<Rule> {
    let known = if verdict == Verdict::Allow { ALLOW } else { DENY };
    let fields = reader.fields(place, known)?;
    let required = Requirements {
        digest: reader.flag(fields.get("requireDigest")),
        release_age: release_age::parse(reader, &fields),
        vulnerabilities: vulnerabilities::condition(reader, &fields),
        signed_by: signers::signed_by(reader, &fields, signers),
        attestations: signers::attestations(reader, &fields, signers),
        mutate: reader.flag(fields.get("mutate")),
        ..required(reader, &fields)
    };
    let Some(image) = fields.get("image") else {
        reader.error(&fields.path_of("image"), place.node.at, "is missing: specify an image pattern");
        return None;
    };
    let pattern: ImagePattern = match reader.text(&image)?.parse() {
        Ok(pattern) => pattern,
        Err(why) => {
            reader.error(&image.field, image.node.at, why);
            return None;
        }
    };
    let listed = RuleRef { list: "".into(), index: 0, pattern: pattern.text().clone() };
    Some(Rule { pattern, verdict, rule_ref: listed, requirements: required })
}

fn required(reader: &mut Reader, fields: &Fields<'_>) -> Requirements {
    let words: Vec<(&str, usize)> = REQUIRE.iter().copied().zip(0..).collect();
    let why = format!("is empty: list any of {}, or omit the field", REQUIRE.join(", "));
    let require = reader.not_empty(fields, "require", &why);
    let words = reader.items(require, |reader, place| reader.one_of(Some(place), &words));
    let [exists, replicated, resolves] = [0, 1, 2].map(|word| words.contains(&word));
    Requirements { exists, replicated, resolves, ..Requirements::default() }
}

fn namespaces(reader: &mut Reader, place: &FieldValue<'_>, signers: &mut Vec<SignerRef>) -> Option<Override> {
    let fields = reader.fields(place, OVERRIDE)?;
    let settings = settings(reader, &fields, signers);
    let settings = PolicySettings { mutate: reader.flag(fields.get("mutate")), ..settings };
    let Some(place) = fields.get("match") else {
        let why = "is missing: list namespaces, such as [dev-*]";
        reader.error(&fields.path_of("match"), place.node.at, why);
        return None;
    };
    Some(Override { selector: Selector::parse(reader, place), settings })
}

fn mutate(reader: &mut Reader, top: &Fields<'_>) -> Mutate {
    let fields = top.get("mutate").and_then(|place| reader.fields(&place, MUTATE));
    let Some(fields) = fields else { return Mutate::default() };
    let tag_to_digest = reader.flag(fields.get("tagToDigest")).unwrap_or(false);
    let mirror = fields.get("mirror").and_then(|place| {
        let text = reader.text(&place).filter(|text| !text.is_empty())?;
        text.parse().map_err(|why| reader.error(&place.field, place.node.at, why)).ok()
    });
    Mutate { tag_to_digest, mirror }
}
