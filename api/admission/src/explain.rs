//! Explains what a policy would decide about images, for the administration API.
//!
//! The decisions are made like those of a dry run, facts included, by the policy that is given. They are not counted
//! and not logged.

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use tokio::time::Instant;
use trow_api_oci::Blobs;
use trow_api_oci::proxy::Upstreams;
use trow_api_policy::access::{Rights, Verb};
use trow_api_policy::image_policy::{DecidedBy, Decision, Fact, Labels, Policy, Scope, Verdict};
use trow_api_spec::{ImageName, Prefixes, Repository};
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::Digest;

use super::current_policy::PolicyInForce;
use super::facts::Sources;
use super::image_names::{ImageNames, ResolvedImage};
use super::judge_image::{
    IMAGES_AT_ONCE, ImageJudge, ReviewContext, decide_by_names, in_words, with_written_name,
};
use super::namespaces::Namespaces;
use super::policy_warnings;
use crate::signature::{Purpose, Verifier};

/// Images to decide about.
#[derive(Clone, Copy)]
pub struct Question<'a> {
    /// Where they would run.
    pub namespace: &'a str,
    /// The labels of the namespace. They are looked up if they are not given.
    pub labels: Option<&'a Labels>,
    /// As a Pod names them.
    pub images: &'a [String],
    /// Nothing is looked up about images that this caller may not pull. None if the caller may know of all.
    pub only_for: Option<&'a Rights>,
    /// Whether other registries are asked for the digest of an image that is denied for the lack of one.
    pub resolve: bool,
    /// What is not found out by then is unknown.
    pub deadline: Instant,
}

/// The decisions about images in a namespace.
#[derive(Clone, Debug)]
pub struct Explained {
    /// In the order of the question.
    pub images: Vec<ExplainedImage>,
    /// The labels of the namespace. None if the policy does not depend on them, or they are not known.
    pub labels: Option<Labels>,
    /// The place in the policy's `namespaces` that applies, if one does.
    pub entry: Fact<Option<usize>>,
}

/// The decision about one image.
#[derive(Clone, Debug)]
pub struct ExplainedImage {
    /// As a review would get it.
    pub decision: Decision,
    /// Facts that its rule requires and that were not looked up, in words. It is allowed if all of them are true.
    pub unchecked: Vec<String>,
    /// The digest that its tag stands for, if that was found out.
    pub resolved: Option<Digest>,
}

/// Decides about images outside of a review. Cheap to clone.
#[derive(Clone)]
pub struct Explainer(Arc<ImageJudge>);

impl Explainer {
    /// Uses the same sources as the webhooks, and the same names of this registry.
    pub fn new(
        metadata: Metadata,
        blobs: Arc<dyn Blobs>,
        upstreams: Arc<dyn Upstreams>,
        namespaces: Arc<dyn Namespaces>,
        hostnames: &[String],
        prefixes: &Prefixes,
    ) -> Explainer {
        let signatures = Verifier::new(metadata.clone(), blobs.clone(), upstreams.clone());
        let sources = Sources { metadata, blobs, upstreams, signatures, namespaces };
        Explainer(Arc::new(ImageJudge { names: ImageNames::new(hostnames, prefixes), sources }))
    }

    /// What is odd about `policy`, also with regard to the names of this registry.
    ///
    /// # Errors
    /// The metadata cannot be read.
    pub fn warnings(&self, policy: &Policy) -> Result<Vec<String>, StateError> {
        let about_names = policy_warnings::warnings(&self.0.names, policy, &self.0.other_hosts(policy)?);
        let unavailable = self.0.sources.namespaces.unavailable().filter(|_| policy.uses_labels());
        let about_labels = unavailable.map(|why| {
            format!(
                "namespace labels are unavailable, so images are denied wherever a label selector could deny them: {why}"
            )
        });
        Ok(policy.warnings().iter().cloned().chain(about_names).chain(about_labels).collect())
    }

    /// What `policy` decides about each image. A policy that is not set has no revision.
    ///
    /// # Errors
    /// The metadata cannot be read.
    pub async fn decide(
        &self,
        policy: &Arc<Policy>,
        revision: Option<u64>,
        question: Question<'_>,
    ) -> Result<Explained, StateError> {
        let Question { namespace, labels, images, deadline, .. } = question;
        let in_force = PolicyInForce { policy: policy.clone(), revision, stale: None };
        let other_hosts = self.0.other_hosts(policy)?;
        let labels = match labels.filter(|_| policy.needs_labels(namespace)) {
            Some(labels) => Fact::Known(labels.clone()),
            None => self.0.sources.labels(policy, namespace, deadline).await,
        };
        let (scope, purpose) = (&policy.scope(namespace, &labels), Purpose::DryRun);
        let context =
            ReviewContext { in_force: &in_force, scope, other_hosts: &other_hosts, purpose, deadline };
        // By index, since the compiler does not accept a closure over the references here.
        let each = (0..images.len()).map(|at| self.explain(context, question, &images[at]));
        let images = stream::iter(each).buffered(IMAGES_AT_ONCE).collect().await;
        let labels = if let Fact::Known(labels) = labels { Some(labels) } else { None };
        Ok(Explained { images, labels, entry: scope.entry() })
    }

    async fn explain(
        &self,
        context: ReviewContext<'_>,
        question: Question<'_>,
        text: &str,
    ) -> ExplainedImage {
        let parsed = self.0.names.parse(text, context.other_hosts).ok();
        if let (Some(rights), Some((written, image))) = (question.only_for, &parsed)
            && !may_pull(rights, image)
        {
            return by_name_alone(context.scope, written, image);
        }
        let decision = self.0.decide_one(context, text).await;
        let asks_others = question.resolve && matches!(decision.rule, DecidedBy::RequireDigest(_));
        let to_resolve = parsed.filter(|(_, image)| {
            image.name.digest.is_none()
                && (asks_others || matches!(image.repository, Some(Repository::Own(_))))
        });
        let resolved = match to_resolve {
            Some((_, image)) => self.0.sources.pulled(&image, context.deadline).await,
            None => Fact::NotAsked,
        };
        let resolved = if let Fact::Known(digest) = resolved { digest } else { None };
        ExplainedImage { decision, unchecked: Vec::new(), resolved }
    }
}

fn may_pull(rights: &Rights, image: &ResolvedImage) -> bool {
    match &image.repository {
        Some(Repository::Own(repo)) => rights.may(Verb::Pull, repo),
        Some(Repository::Upstream(name)) => rights.may(Verb::Pull, name.as_stored()),
        None => false,
    }
}

fn by_name_alone(scope: &Scope<'_>, written: &ImageName, image: &ResolvedImage) -> ExplainedImage {
    let (mut decision, mut required) = decide_by_names(scope.plain, image);
    for possible in &scope.others {
        let (other, more) = decide_by_names(*possible, image);
        decision = scope.stricter(decision, other);
        required.extend(more);
    }
    let unchecked = if decision.verdict == Verdict::Allow { in_words(&required) } else { Vec::new() };
    ExplainedImage { decision: with_written_name(decision, written), unchecked, resolved: None }
}
