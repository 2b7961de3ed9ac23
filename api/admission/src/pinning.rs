//! Ties a check of an image's content to the image that runs.
//!
//! A tag can move between the review and any later pull. Mutation therefore adds the digest to a new Pod, and validation
//! checks that digest. This module decides which images are pinned, and what happens to a Pod that was not.

use trow_api_oci::current_rules::CurrentRules;
use trow_api_oci::mutating_webhook;
use trow_api_policy::image_policy::{Decision, Denial, EffectivePolicy, Mode, Verdict};
use trow_api_spec::Repository;

use crate::evaluator::{ImageEvaluator, decide_by_names};
use crate::image_names::ResolvedImage;
use crate::images::ObjectKind;

const MAY_MOVE: &str = "a node may pull another image under this tag than the one that was checked";
const SWITCHED_OFF: &str = "`mutate: false` prevents pinning";

/// What decides about a Pod that was not pinned.
#[derive(Clone)]
pub struct Pinning {
    /// The access rules, which make tags immutable.
    pub rules: CurrentRules,
    /// Who registers the mutating webhook.
    pub registration: Registration,
}

/// Who registers the mutating webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Registration {
    /// Nobody, because this node serves no webhook.
    NoWebhook,
    /// The leader, which records when it has.
    Managed,
    /// The operator, who may not have done so.
    Manual,
    /// The operator, who has set `webhook.mutation_registered`.
    Confirmed,
}

/// The strictest check of a tag that can move.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MovableTag {
    /// The image must be signed, so the Pod needs a digest.
    Signed,
    /// Another check of its content applies.
    Checked,
}

/// Returns whether the image may be pinned or rewritten. A rule for any name of a pushed image can switch that off.
pub(crate) fn mutates(policy: EffectivePolicy<'_>, image: &ResolvedImage) -> bool {
    let is_pushed = matches!(image.repository, Some(Repository::Local(_)));
    policy.mutates(&image.name) && (!is_pushed || image.aliases.iter().all(|alias| policy.mutates(alias)))
}

/// Returns whether a check of the image's content pins it, whatever the `mutate` section says.
pub(crate) fn pins(policy: EffectivePolicy<'_>, image: &ResolvedImage) -> bool {
    policy.is_enforced()
        && mutates(policy, image)
        && decide_by_names(policy, image).1.iter().any(|(_, needs)| needs.depends_on_content())
}

impl ImageEvaluator {
    /// Returns whether Kubernetes is known to call the mutating webhook.
    pub(crate) fn is_mutation_registered(&self) -> bool {
        match self.pinning.registration {
            Registration::Confirmed => true,
            Registration::Managed => {
                mutating_webhook::is_registered(&self.sources.metadata.local()).unwrap_or(true)
            }
            Registration::NoWebhook | Registration::Manual => false,
        }
    }

    /// Returns the check of the image's content, if its reference has neither a digest nor an immutable tag.
    pub(crate) fn movable_tag(
        &self,
        policy: EffectivePolicy<'_>,
        image: &ResolvedImage,
    ) -> Option<MovableTag> {
        let tag = image.name.tag.as_ref().filter(|_| image.name.digest.is_none())?;
        let (_, required) = decide_by_names(policy, image);
        let check = match required.iter().any(|(_, needs)| needs.needs_signature()) {
            true => MovableTag::Signed,
            false => {
                required.iter().any(|(_, needs)| needs.depends_on_content()).then_some(MovableTag::Checked)?
            }
        };
        // A runtime may pull an upstream image directly, so only a pushed image's tag can be immutable.
        let Some(Repository::Local(repo)) = &image.repository else { return Some(check) };
        let is_immutable =
            self.pinning.rules.get().is_ok_and(|rules| rules.immutable_tags(repo).contains(tag));
        (!is_immutable).then_some(check)
    }

    /// Adds a warning or a denial to the decision that admits an image, if another image could run in its place.
    pub(crate) fn check_pinning(
        &self,
        policy: EffectivePolicy<'_>,
        image: &ResolvedImage,
        kind: ObjectKind,
        mut admitted: Decision,
    ) -> Decision {
        let Some(check) = self.movable_tag(policy, image) else { return admitted };
        let is_switched_off = !mutates(policy, image);
        // A template's Pods are pinned later, and so are all Pods once the policy is enforced.
        let is_pinned_later = !is_switched_off && (!kind.is_pod() || !policy.is_enforced());
        if is_pinned_later || kind == ObjectKind::MirrorPod {
            return admitted;
        }
        let is_registered = self.is_mutation_registered();
        let cause = match (is_switched_off, is_registered) {
            (true, _) => SWITCHED_OFF,
            (false, true) => {
                "the mutating webhook did not pin it: retry, or check the events of Trow's StatefulSet"
            }
            (false, false) => "no mutating webhook is known to be registered",
        };
        if check == MovableTag::Checked {
            admitted.warnings.push(format!("{MAY_MOVE}, because the Pod has no digest and {cause}"));
            return admitted;
        }
        let why = format!("a Pod that must be signed needs a digest or an immutable tag, and {cause}");
        // Pods that ran before the upgrade keep starting until the operator has had time to see the warnings.
        let is_enforced = policy.is_enforced() && is_registered && self.has_safe_defaults();
        if kind == ObjectKind::Template || !is_enforced && admitted.verdict == Verdict::Deny {
            admitted.warnings.push(why);
            return admitted;
        }
        let mode = match admitted.mode {
            _ if is_enforced => Mode::Enforce,
            Mode::Audit => Mode::Audit,
            Mode::Enforce | Mode::Warn => Mode::Warn,
        };
        Decision { verdict: Verdict::Deny, denial: Some(Denial::DigestRequired), mode, why, ..admitted }
    }
}
