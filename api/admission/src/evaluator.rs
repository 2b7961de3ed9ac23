//! Evaluates each image of a review against the image policy.
//!
//! An image is evaluated under its resolved name, and an alias cannot bypass a deny rule. An image pushed to
//! this registry must meet the requirements of the rules for all its names. Facts are looked up concurrently,
//! with a shared deadline.

use std::collections::BTreeSet;

use futures::{FutureExt as _, StreamExt, stream};
use parking_lot::Mutex;
use tokio::time::Instant;
use trow_api_oci::cooldown::{Consumer, Tenant, Use};
use trow_api_policy::image_policy::{
    DecidedBy, Decision, Denial, EffectivePolicy, Fact, Facts, Mode, Policy, RequiredFacts, Scope, Verdict,
};
use trow_api_spec::image::imported;
use trow_api_spec::{ImageName, Repository, UpstreamName};
use trow_raft_state::StateError;
use trow_raft_types::Digest;
use trow_raft_types::command::SAFE_DEFAULTS_LEVEL;

use crate::admitted::AdmittedImage;
use crate::current_policy::ActivePolicy;
use crate::facts::{FactSources, reference};
use crate::image_names::{ImageNameResolver, ResolvedImage};
use crate::images::{PodImage, ReviewedObject};
use crate::mutate::{has_minimum, mirror_pins};
use crate::pinning::{Pinning, mutates, pins};
use crate::signature::Purpose;

/// Maximum number of images per review whose facts are looked up concurrently.
pub(super) const IMAGE_CONCURRENCY: usize = 8;

/// Evaluates images against a policy.
pub(super) struct ImageEvaluator {
    pub(super) names: ImageNameResolver,
    pub(super) sources: FactSources,
    pub(super) pinning: Pinning,
}

/// The context shared by all images of a review.
#[derive(Clone, Copy)]
pub(super) struct ReviewContext<'a> {
    pub(super) active: &'a ActivePolicy,
    /// The parts of the policy that apply to the namespace.
    pub(super) scope: &'a Scope<'a>,
    /// Additional hostnames of this registry that are not in the configuration.
    pub(super) other_hosts: &'a [String],
    pub(super) namespace: &'a str,
    pub(super) object: &'a ReviewedObject,
    /// Collects the upstream images that the review allows.
    pub(super) admitted: &'a Mutex<Vec<AdmittedImage>>,
    pub(super) purpose: Purpose,
    /// The requester's name in Kubernetes. Empty outside a review.
    pub(super) user: &'a str,
    pub(super) deadline: Instant,
}

impl ImageEvaluator {
    /// Evaluates all images and returns the decisions in the same order.
    pub(super) async fn decide(&self, context: ReviewContext<'_>, images: &[PodImage]) -> Vec<Decision> {
        // The futures are created lazily. Iterate by index, because the compiler rejects a closure over the
        // references here.
        let decisions = (0..images.len()).map(|at| self.decide_one(context, &images[at].image));
        stream::iter(decisions).buffered(IMAGE_CONCURRENCY).collect().await
    }

    /// Evaluates the image reference `text`.
    pub(super) async fn decide_one(&self, context: ReviewContext<'_>, text: &str) -> Decision {
        let mut decision = self.decide_by(context.scope.primary, context, text).await;
        for possible in &context.scope.others {
            let other = self.decide_by(*possible, context, text).await;
            decision = context.scope.stricter(decision, other);
        }
        decision
    }

    async fn decide_by(
        &self,
        policy: EffectivePolicy<'_>,
        context: ReviewContext<'_>,
        text: &str,
    ) -> Decision {
        let ReviewContext { active: in_force, other_hosts, object, deadline, namespace, .. } = context;
        let (written, image) = match self.names.parse(text, other_hosts) {
            Ok(resolved) => resolved,
            Err(invalid) => return policy.decide_invalid_reference(&invalid),
        };
        let (mut admitted, required) = decide_by_names(policy, &image);
        if admitted.verdict == Verdict::Allow
            && admitted.rule != DecidedBy::NotSet
            && self.is_denylisted(&image)
        {
            admitted = self.denylist_denial(admitted);
            if !admitted.is_admitted() {
                return with_written_name(admitted, &written);
            }
        }
        let tenant = Tenant {
            namespace,
            tag: image.name.tag.as_ref(),
            enforced: policy.enforced_release_age(&image.name),
        };
        let pinned = if required.is_empty() { None } else { self.as_pinned(context, &image).await };
        let (target, mut age) = (pinned.as_ref().unwrap_or(&image), None);
        let needs_scan = required.iter().any(|(_, needs)| needs.scan.is_some());
        let replacement =
            if needs_scan { self.is_replacement(context, target).boxed().await } else { Err(None) };
        // All names refer to the same image, so names with equal requirements can share their facts.
        let mut found: Option<(&RequiredFacts, Facts)> = None;
        for (name, needs) in &required {
            let mut facts = match found.take().filter(|(of, _)| *of == needs) {
                Some((_, facts)) => facts,
                None => self.sources.find(context, target, needs, tenant).await,
            };
            self.accept_pinned(context, &image, &mut facts).await;
            if let (Fact::Known(Some(found)), Some(minimum)) = (&facts.release_age, needs.release_age) {
                age = Some((found.digest, minimum));
            }
            facts.scan.is_from_controller = replacement.is_ok();
            facts.scan.operator_advice = replacement.clone().err().flatten();
            let decision = decide_with_facts(policy, &image, name, &mut facts);
            // A denial that only warns must not hide an enforced one for another name.
            match (decision.verdict, admitted.verdict) {
                _ if !decision.is_admitted() => return with_written_name(decision, &written),
                (Verdict::Deny, Verdict::Allow) => admitted = decision,
                _ => admitted.warnings.extend(decision.warnings),
            }
            found = Some((needs, facts));
        }
        if let Some((digest, minimum)) = age.filter(|_| admitted.verdict == Verdict::Allow) {
            admitted
                .warnings
                .extend(self.sources.lost_warning(target, digest, tenant, minimum, deadline).await);
        }
        admitted = self.check_pinning(policy, &image, object.kind, admitted);
        admitted.warnings.dedup();
        context.admitted.lock().extend(self.admission(
            &in_force.policy,
            &image,
            age.map(|(digest, _)| digest),
            tenant,
        ));
        with_written_name(admitted, &written)
    }

    /// Returns whether the cluster is past the upgrade to safe defaults, during which new denials only warn.
    pub(super) fn has_safe_defaults(&self) -> bool {
        self.sources.metadata.check_level(SAFE_DEFAULTS_LEVEL).is_ok()
    }

    /// Returns whether `upstream.deny` makes this registry refuse the image, so that a runtime would fetch it directly.
    pub(super) fn is_denylisted(&self, image: &ResolvedImage) -> bool {
        let Some(Repository::Upstream(pulled)) = &image.repository else { return false };
        // This name lacks an explicit port 443.
        let canonical = UpstreamName::new(image.name.host.clone(), &image.name.path);
        let is_imported = |reference| {
            imported::find(&self.sources.metadata.local(), pulled, &reference).is_ok_and(|it| it.is_some())
        };
        canonical.iter().chain([pulled]).any(|name| self.sources.upstreams.is_denylisted(name))
            && !reference(&image.name).is_some_and(is_imported)
    }

    fn denylist_denial(&self, allowed: Decision) -> Decision {
        let is_waived = allowed.mode == Mode::Enforce && !self.has_safe_defaults();
        Decision {
            verdict: Verdict::Deny,
            mode: if is_waived { Mode::Warn } else { allowed.mode },
            rule: DecidedBy::UpstreamDeny,
            denial: Some(Denial::UpstreamDenied),
            why: "the repository is on the registry's denylist: use another image, or ask an administrator"
                .to_owned(),
            ..allowed
        }
    }

    /// Returns an upstream image with the digest that mutation will add, which a pull of its tag may not get.
    pub(super) async fn as_pinned(
        &self,
        context: ReviewContext<'_>,
        image: &ResolvedImage,
    ) -> Option<ResolvedImage> {
        if context.object.kind.is_pod() || image.name.digest.is_some() {
            return None;
        }
        let name = ImageName {
            digest: Some(self.digest_after_mutation(context, image).await?),
            ..image.name.clone()
        };
        Some(ResolvedImage { name, ..image.clone() })
    }

    /// Returns the digest that mutation adds to an upstream image's tag, if it adds one.
    async fn digest_after_mutation(
        &self,
        context: ReviewContext<'_>,
        image: &ResolvedImage,
    ) -> Option<Digest> {
        let policy = &context.active.policy;
        let applies = matches!(image.repository, Some(Repository::Upstream(_)))
            && context.scope.possible().any(|section| mutates(section, image))
            && (policy.mutate().tag_to_digest
                || context.scope.possible().any(|section| pins(section, image))
                || has_minimum(context, image) && mirror_pins(self, context, image).await);
        if !applies || Instant::now() >= context.deadline {
            return None;
        }
        Some(self.sources.pin(image, context).boxed().await?.digest)
    }

    /// Lets `resolves` accept the digest that mutation adds in this namespace, even if pulls of the tag get another.
    async fn accept_pinned(&self, context: ReviewContext<'_>, image: &ResolvedImage, facts: &mut Facts) {
        if let (Fact::Known(Some(pulled)), Some(written)) = (&facts.digest, image.name.digest)
            && *pulled != written
        {
            let by_tag =
                ResolvedImage { name: ImageName { digest: None, ..image.name.clone() }, ..image.clone() };
            if self.digest_after_mutation(context, &by_tag).await == Some(written) {
                facts.digest = Fact::Known(Some(written));
            }
        }
    }

    /// Describes the admission of an upstream image. `checked` is the digest whose age was checked.
    fn admission(
        &self,
        policy: &Policy,
        image: &ResolvedImage,
        checked: Option<Digest>,
        tenant: Tenant<'_>,
    ) -> Option<AdmittedImage> {
        let (Some(Repository::Upstream(name)), tag) = (&image.repository, image.name.tag.clone()) else {
            return None;
        };
        let (digest, has_minimum) =
            (checked.or(image.name.digest), !policy.release_age_anywhere(&image.name).is_zero());
        if tenant.enforced.is_zero() {
            return Some(AdmittedImage {
                name: name.clone(),
                tag,
                digest,
                how: Use::Unenforced,
                has_minimum,
            });
        }
        let digest = digest?;
        // One view must show both, or an approval that was just revoked would leave the digest allowed.
        let how = self.sources.releases(name, |it| {
            let age = it.age(digest, Consumer::Namespace(tenant))?;
            let after_revocation = it.inherited(digest)?.revoked_at;
            Ok(age.satisfies(tenant.enforced).then_some(Use::Enforced { after_revocation }))
        });
        Some(AdmittedImage { name: name.clone(), tag, digest: Some(digest), how: how.ok()??, has_minimum })
    }

    /// Returns whether the image could be allowed, based on its names alone. If not, no lookup is needed.
    pub(super) fn may_run(&self, context: ReviewContext<'_>, image: &ResolvedImage) -> bool {
        context.scope.possible().any(|policy| {
            let (decision, _) = decide_by_names(policy, image);
            // A missing digest does not count as a denial, because the mutation adds it.
            decision.verdict == Verdict::Allow || matches!(decision.rule, DecidedBy::RequireDigest(_))
        })
    }

    /// Returns this registry's hostnames that are not in the configuration: the members' client addresses and the
    /// policy's mirror.
    pub(super) fn other_hosts(&self, policy: &Policy) -> Result<Vec<String>, StateError> {
        let mirror = policy.mutate().mirror.iter().map(ToString::to_string);
        let members = self.sources.metadata.local().members()?;
        let addresses = members.into_iter().map(|member| member.client).filter(|at| !at.is_empty());
        Ok(mirror.chain(addresses).collect())
    }
}

/// Evaluates an image based on its names alone. Also returns the facts to look up for each name.
///
/// - A rule that denies any of the names denies the image. A local name of an upstream image, which the Pod
///   does not use, counts only if the rule names that upstream.
/// - An image pushed to this registry must meet the requirements for all its names. An alias that no rule
///   allows does not cause a denial.
pub(super) fn decide_by_names<'i>(
    policy: EffectivePolicy<'_>,
    image: &'i ResolvedImage,
) -> (Decision, Vec<(&'i ImageName, RequiredFacts)>) {
    let policy = for_image(policy, image);
    let mut required = Vec::new();
    let mut without_digest = None;
    for name in &image.aliases {
        let (decision, needs) = policy.for_alias().decide_by_name(name);
        match decision.rule {
            DecidedBy::Deny(_) => return (decision, Vec::new()),
            _ if !matches!(image.repository, Some(Repository::Local(_))) => {}
            // The rule for the canonical name may exempt the image from a general `requireDigest`. It cannot exempt the
            // image from the requirements of an alias's rule, and checking those needs a digest.
            DecidedBy::RequireDigest(_) if policy.rule_has_requirements(name) => {
                without_digest.get_or_insert(decision);
            }
            _ if !needs.is_empty() => required.push((name, needs)),
            _ => {}
        }
    }
    for local in &image.local_names {
        let denied = policy.denial_of_local_name(&local.name);
        let denied = denied.filter(|decision| {
            decision.rule.rule_ref().is_some_and(|listed| local.is_targeted_by(&listed.pattern))
        });
        if let Some(decision) = denied {
            return (decision, Vec::new());
        }
    }
    let (decision, needs) = policy.decide_by_name(&image.name);
    match (decision.verdict, without_digest) {
        (Verdict::Deny, _) => return (decision, Vec::new()),
        (Verdict::Allow, Some(without_digest)) => return (without_digest, Vec::new()),
        (Verdict::Allow, None) => {}
    }
    if !needs.is_empty() {
        required.insert(0, (&image.name, needs));
    }
    (decision, required)
}

/// Evaluates `name`, which is one of the names that [`decide_by_names`] returned for `image`.
pub(super) fn decide_with_facts(
    policy: EffectivePolicy<'_>,
    image: &ResolvedImage,
    name: &ImageName,
    facts: &mut Facts,
) -> Decision {
    if facts.scan.outcome != Fact::NotChecked && matches!(image.repository, Some(Repository::Local(_))) {
        facts.scan.aliases = image.aliases.iter().chain([&image.name]).cloned().collect();
    }
    let policy = if std::ptr::eq(name, &image.name) { policy } else { policy.for_alias() };
    for_image(policy, image).decide(name, facts)
}

fn for_image<'p>(policy: EffectivePolicy<'p>, image: &ResolvedImage) -> EffectivePolicy<'p> {
    if matches!(image.repository, Some(Repository::Local(_))) { policy.for_pushed() } else { policy }
}

/// Describes the facts that [`decide_by_names`] requires in human-readable form, without duplicates.
pub(super) fn describe_requirements(required: &[(&ImageName, RequiredFacts)]) -> Vec<String> {
    let mut words: Vec<String> = required.iter().flat_map(|(_, needs)| needs.descriptions()).collect();
    let mut told = BTreeSet::new();
    words.retain(|word| told.insert(word.clone()));
    words
}

/// Appends the name as written to a denial, if the image was evaluated under a different name.
pub(super) fn with_written_name(decision: Decision, written: &ImageName) -> Decision {
    let written = written.to_string();
    if decision.verdict == Verdict::Allow || decision.image == written {
        return decision;
    }
    Decision { why: format!("{} (written {written})", decision.why), ..decision }
}

#[cfg(test)]
mod tests;
