//! Decides about each image of a review.
//!
//! An image is judged by what its name means, and a different spelling does not escape a rule that denies it. For one
//! of our images, everything is required that the rules for any of its names require. All facts are looked up at the
//! same time and until one deadline.

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use tokio::time::Instant;
use trow_api_policy::image_policy::{DecidedBy, Decision, Facts, InNamespace, Needs, Policy, Scope, Verdict};
use trow_api_spec::{ImageName, Repository};
use trow_raft_state::StateError;

use super::current_policy::PolicyInForce;
use super::facts::Sources;
use super::image_names::{ImageNames, ResolvedImage};
use super::images::PodImage;
use crate::signature::Purpose;

/// Images of a review whose facts are looked up at the same time.
pub(super) const IMAGES_AT_ONCE: usize = 8;

/// Decides about images.
pub(super) struct ImageJudge {
    pub(super) names: ImageNames,
    pub(super) sources: Sources,
}

/// What the images of a review have in common.
#[derive(Clone, Copy)]
pub(super) struct ReviewContext<'a> {
    pub(super) in_force: &'a PolicyInForce,
    /// What the policy says of the namespace.
    pub(super) scope: &'a Scope<'a>,
    /// Names of this registry that the settings do not have.
    pub(super) other_hosts: &'a [String],
    pub(super) purpose: Purpose,
    pub(super) deadline: Instant,
}

impl ImageJudge {
    /// Decides about every image, in the order given.
    pub(super) async fn decide(&self, context: ReviewContext<'_>, images: &[PodImage]) -> Vec<Decision> {
        // Each future is made when it is its turn. The index is needed because the compiler does not accept a closure
        // over the references here.
        let decisions = (0..images.len()).map(|at| self.decide_one(context, &images[at].image));
        stream::iter(decisions).buffered(IMAGES_AT_ONCE).collect().await
    }

    /// Decides about the image that `text` names.
    pub(super) async fn decide_one(&self, context: ReviewContext<'_>, text: &str) -> Decision {
        let mut decision = self.decide_by(context.scope.plain, context, text).await;
        for possible in &context.scope.others {
            let other = self.decide_by(*possible, context, text).await;
            decision = context.scope.stricter(decision, other);
        }
        decision
    }

    async fn decide_by(&self, policy: InNamespace<'_>, context: ReviewContext<'_>, text: &str) -> Decision {
        let ReviewContext { in_force, other_hosts, purpose, deadline, .. } = context;
        let (written, image) = match self.names.parse(text, other_hosts) {
            Ok(resolved) => resolved,
            Err(invalid) => return policy.decide_unreadable(&invalid),
        };
        let (decision, required) = decide_by_names(policy, &image);
        // Names with the same needs have the same facts, since they mean the same image.
        let mut found: Option<(&Needs, Facts)> = None;
        for (name, needs) in &required {
            let facts = match found.take().filter(|(of, _)| *of == needs) {
                Some((_, facts)) => facts,
                None => self.sources.find(purpose, &image, in_force, needs, deadline).await,
            };
            let decision = policy.decide(name, &facts);
            if decision.verdict == Verdict::Deny {
                return with_written_name(decision, &written);
            }
            found = Some((needs, facts));
        }
        with_written_name(decision, &written)
    }

    /// Whether the image can be allowed at all, as far as its name tells. Otherwise it need not be looked up.
    pub(super) fn may_run(&self, context: ReviewContext<'_>, image: &ResolvedImage) -> bool {
        context.scope.possible().any(|policy| {
            let (decision, _) = decide_by_names(policy, image);
            // A missing digest is no obstacle, since the mutation adds it.
            decision.verdict == Verdict::Allow || matches!(decision.rule, DecidedBy::RequireDigest(_))
        })
    }

    /// Names of this registry that the settings do not have: the addresses at which clients reach its members, and the
    /// mirror of the policy.
    pub(super) fn other_hosts(&self, policy: &Policy) -> Result<Vec<String>, StateError> {
        let mirror = policy.mutate().mirror.iter().map(ToString::to_string);
        let members = self.sources.metadata.local().members()?;
        let addresses = members.into_iter().map(|member| member.client).filter(|at| !at.is_empty());
        Ok(mirror.chain(addresses).collect())
    }
}

/// Decides as far as the names of an image allow. Also returns which facts must be looked up for which name.
///
/// - A rule that denies any of the names denies the image. A local name of an upstream's image, which the Pod
///   does not use, counts only if the rule names that upstream.
/// - One of our own images must meet the requirements for all its names. A name that no rule allows does not
///   deny the image.
pub(super) fn decide_by_names<'i>(
    policy: InNamespace<'_>,
    image: &'i ResolvedImage,
) -> (Decision, Vec<(&'i ImageName, Needs)>) {
    let mut required = Vec::new();
    let mut without_digest = None;
    for name in &image.spellings {
        let (decision, needs) = policy.decide_by_name(name);
        match decision.rule {
            DecidedBy::Deny(_) => return (decision, Vec::new()),
            _ if !matches!(image.repository, Some(Repository::Own(_))) => {}
            // The rule for the image's main name may exempt it from a general `requireDigest`. It cannot
            // exempt it from the requirements of another name's rule, which cannot be checked without a
            // digest.
            DecidedBy::RequireDigest(_) if policy.rule_requires(name) => {
                without_digest.get_or_insert(decision);
            }
            _ if !needs.is_empty() => required.push((name, needs)),
            _ => {}
        }
    }
    for local in &image.local_names {
        let denied = policy.denial_of_local_name(&local.name);
        let denied = denied.filter(|decision| {
            decision.rule.listed().is_some_and(|listed| local.is_meant_by(&listed.pattern))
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

/// What [`decide_by_names`] wants looked up, for people, each once.
pub(super) fn in_words(required: &[(&ImageName, Needs)]) -> Vec<String> {
    let mut words: Vec<String> = required.iter().flat_map(|(_, needs)| needs.words()).collect();
    let mut told = BTreeSet::new();
    words.retain(|word| told.insert(word.clone()));
    words
}

/// Adds to a denial how the image was written, if it was judged by another name.
pub(super) fn with_written_name(decision: Decision, written: &ImageName) -> Decision {
    let written = written.to_string();
    if decision.verdict == Verdict::Allow || decision.image == written {
        return decision;
    }
    Decision { why: format!("{} (written {written})", decision.why), ..decision }
}

#[cfg(test)]
mod tests;
