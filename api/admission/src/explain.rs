//! Explains a policy's decisions about images, for the admin API.
//!
//! Images are evaluated against the given policy as in a dry run, including fact lookups. The decisions are
//! neither counted in metrics nor logged.

mod signatures;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::Instant;
use trow_api_oci::Blobs;
use trow_api_oci::cooldown::Tenant;
use trow_api_oci::migration::Migrations;
use trow_api_oci::trust_roots::{self, missing_root};
use trow_api_oci::upstreams::Upstreams;
use trow_api_policy::access::{Permissions, Verb};
use trow_api_policy::image_policy::{
    DecidedBy, Decision, Denial, Fact, Labels, Policy, ScanCheck, Scope, Verdict,
};
use trow_api_spec::{ImageName, Prefixes, Repository};
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::{Digest, clock};

use crate::current_policy::ActivePolicy;
use crate::evaluator::{
    IMAGE_CONCURRENCY, ImageEvaluator, ReviewContext, decide_by_names, describe_requirements,
    with_written_name,
};
use crate::facts::{FactSources, ImageFacts};
use crate::image_names::{ImageNameResolver, ResolvedImage};
use crate::images::ReviewedObject;
use crate::kept_images;
use crate::namespaces::Namespaces;
use crate::pinning::{Pinning, mutates, pins};
use crate::policy_warnings::{self, PrivateUpstreams};
use crate::scans::ScanResults;
use crate::signature::{Purpose, Verifier};
pub use workloads::WorkloadWarning;

/// The timeout for the lookups of [`Explainer::check_scan`].
const SCAN_CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// A request to explain the decisions for a list of images.
#[derive(Clone, Copy)]
pub struct ExplainQuery<'a> {
    /// The namespace in which the images would run.
    pub namespace: &'a str,
    /// The namespace's labels. If `None`, they are looked up.
    pub labels: Option<&'a Labels>,
    /// The image references, as written in a Pod spec.
    pub images: &'a [String],
    /// The caller's permissions. No lookups are made for images that the caller may not pull. `None` means that the
    /// caller is unrestricted.
    pub permissions: Option<&'a Permissions>,
    /// The caller's permissions, even if it is unrestricted. Findings are named only for images that it may pull.
    pub reader: &'a Permissions,
    /// Whether to query upstream registries for the digest of an image that is denied because it has no digest.
    pub resolve: bool,
    /// Whether to look up the age and the signers of the images that the caller may pull.
    pub details: bool,
    /// The deadline for lookups. Facts that are not determined by then are unknown.
    pub deadline: Instant,
}

/// The decisions about images in a namespace.
#[derive(Clone, Debug)]
pub struct PolicyExplanation {
    /// The decisions, in request order.
    pub images: Vec<ExplainedImage>,
    /// The namespace's labels, or `None` if they are unknown or the policy does not depend on them.
    pub labels: Option<Labels>,
    /// The index of the matching entry in the policy's `namespaces`, if any.
    pub entry: Fact<Option<usize>>,
}

/// The decision about one image.
#[derive(Clone, Debug)]
pub struct ExplainedImage {
    /// The decision that an admission review would receive.
    pub decision: Decision,
    /// Descriptions of the required facts that were not looked up. The image is allowed if all of them are true.
    pub unchecked: Vec<String>,
    /// The digest that the image's tag resolves to, if it was determined.
    pub resolved: Option<Digest>,
    /// Whether the webhook would add the digest before it evaluates the image. False if the caller may not pull it.
    pub adds_digest: bool,
    /// Its age and signers, if they were requested.
    pub details: ImageFacts,
}

/// Evaluates images outside of an admission review. Cheap to clone.
#[derive(Clone)]
pub struct Explainer {
    evaluator: Arc<ImageEvaluator>,
    private_upstreams: Option<Arc<dyn PrivateUpstreams>>,
}

impl Explainer {
    /// Creates an explainer that uses the same fact sources and registry names as the webhooks.
    pub fn new(
        metadata: Metadata,
        blobs: Arc<dyn Blobs>,
        upstreams: Arc<dyn Upstreams>,
        migrations: Migrations,
        (namespaces, scans, pinning): (Arc<dyn Namespaces>, Arc<dyn ScanResults>, Pinning),
        hostnames: &[String],
        prefixes: &Prefixes,
    ) -> Explainer {
        let signatures =
            Verifier::new(metadata.clone(), blobs.clone(), upstreams.clone(), migrations.clone());
        let sources = FactSources { metadata, blobs, upstreams, migrations, signatures, namespaces, scans };
        let evaluator =
            Arc::new(ImageEvaluator { names: ImageNameResolver::new(hostnames, prefixes), sources, pinning });
        Explainer { evaluator, private_upstreams: None }
    }

    /// Enables [`Explainer::mirror_login_warning`].
    #[must_use]
    pub fn with_private_upstreams(self, private: Arc<dyn PrivateUpstreams>) -> Explainer {
        Explainer { private_upstreams: Some(private), ..self }
    }

    /// Returns a warning and its remedy if `policy` renames images so that they require a login to this registry.
    pub fn mirror_login_warning(&self, policy: &Policy) -> Option<(String, &'static str)> {
        policy_warnings::mirror_login(policy, self.private_upstreams.as_deref()?)
    }

    /// Returns whether vulnerability scanning is enabled on this node.
    pub fn has_scans(&self) -> bool {
        self.evaluator.sources.scans.is_enabled()
    }

    /// Returns the warnings for `policy`, including warnings that depend on this registry's names.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn warnings(&self, policy: &Policy) -> Result<Vec<String>, StateError> {
        let (names, hosts) = (&self.evaluator.names, self.evaluator.other_hosts(policy)?);
        let mut about_names = policy_warnings::warnings(names, policy, &hosts);
        about_names.extend(policy_warnings::unmatched(
            names,
            policy,
            &hosts,
            &self.evaluator.sources.metadata.local(),
        )?);
        about_names.extend(kept_images::warnings(policy, &self.evaluator.sources.metadata.local())?);
        about_names
            .extend(self.mirror_login_warning(policy).map(|(text, remedy)| format!("{text}: {remedy}")));
        about_names.extend(self.workload_warnings(policy)?);
        for (name, identity) in policy.identities() {
            let root = &identity.trust_root;
            if trust_roots::find(&self.evaluator.sources.metadata.local(), root)?.is_none() {
                about_names
                    .push(format!("identities.{name} matches no signature, because {}", missing_root(root)));
            }
        }
        let unavailable =
            self.evaluator.sources.namespaces.unavailable_reason().filter(|_| policy.uses_labels());
        let about_labels = unavailable.map(|why| {
            format!(
                "namespace labels are unavailable, so images are denied wherever a label selector could deny them: {why}"
            )
        });
        let untracked = !policy.vulnerability_controllers().is_empty()
            && !trow_api_oci::workloads::are_recorded(&self.evaluator.sources.metadata.local())?;
        about_names.extend(untracked.then(|| {
            "vulnerabilityControllers has no effect until running images are tracked: set retention.running = true".to_owned()
        }));
        let expired = policy.check_exceptions(clock::now_seconds()).unwrap_or_default();
        Ok(policy.warnings().iter().cloned().chain(expired).chain(about_names).chain(about_labels).collect())
    }

    /// Evaluates each image against `policy`. `revision` is `None` for a policy that has not been set.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub async fn decide(
        &self,
        policy: &Arc<Policy>,
        revision: Option<u64>,
        question: ExplainQuery<'_>,
    ) -> Result<PolicyExplanation, StateError> {
        let ExplainQuery { namespace, labels, images, deadline, .. } = question;
        let in_force = ActivePolicy { policy: policy.clone(), revision, stale: None };
        let other_hosts = self.evaluator.other_hosts(policy)?;
        let labels = match labels.filter(|_| policy.needs_labels(namespace)) {
            Some(labels) => Fact::Known(labels.clone()),
            None => self.evaluator.sources.labels(policy, namespace, deadline).await,
        };
        let (scope, purpose) = (&policy.scope(namespace, &labels), Purpose::DryRun);
        let context = ReviewContext {
            active: &in_force,
            scope,
            other_hosts: &other_hosts,
            namespace,
            object: &ReviewedObject::default(),
            admitted: &Mutex::default(),
            purpose,
            user: "",
            deadline,
        };
        // Iterate by index, because the compiler rejects a closure over the references here.
        let each = (0..images.len()).map(|at| self.explain(context, question, &images[at]));
        let images = stream::iter(each).buffered(IMAGE_CONCURRENCY).collect().await;
        let labels = if let Fact::Known(labels) = labels { Some(labels) } else { None };
        Ok(PolicyExplanation { images, labels, entry: scope.entry() })
    }

    /// Checks only the `vulnerabilities` condition of an image, if it has one. `own_host` counts as a name of this
    /// registry.
    ///
    /// # Errors
    /// Returns a message if the reference cannot be resolved.
    pub async fn check_scan(
        &self,
        policy: &Policy,
        namespace: &str,
        image: &str,
        own_host: Option<String>,
    ) -> Result<Option<ScanCheck>, String> {
        let deadline = Instant::now() + SCAN_CHECK_TIMEOUT;
        let mut hosts = self.evaluator.other_hosts(policy).map_err(|error| error.to_string())?;
        hosts.extend(own_host);
        let (_, image) = self.evaluator.names.parse(image, &hosts).map_err(|error| error.to_string())?;
        let scope =
            policy.scope(namespace, &self.evaluator.sources.labels(policy, namespace, deadline).await);
        let mut check = self.evaluator.check_scan(&scope, &image, deadline).await;
        if let (Some(check), Fact::Unknown(why)) = (&mut check, scope.entry()) {
            check.warnings.push(format!("the strictest condition was applied, because {why}"));
        }
        Ok(check)
    }

    async fn explain(
        &self,
        context: ReviewContext<'_>,
        question: ExplainQuery<'_>,
        text: &str,
    ) -> ExplainedImage {
        let parsed = self.evaluator.names.parse(text, context.other_hosts).ok();
        if let (Some(permissions), Some((written, image))) = (question.permissions, &parsed)
            && !may_pull(permissions, image)
        {
            return explain_by_name(context.scope, written, image);
        }
        let mut decision = self.evaluator.decide_one(context, text).await;
        let reader = question.reader;
        if !parsed.as_ref().is_some_and(|(_, image)| reader.is_authenticated() && may_pull(reader, image)) {
            decision.warnings.clear();
            if decision.denial == Some(Denial::Vulnerable) {
                decision.why =
                    format!("{}: the details require pull permission", Denial::Vulnerable.summary());
            }
        }
        let mut details = ImageFacts::default();
        if let Some((_, image)) =
            parsed.as_ref().filter(|(_, image)| question.details && may_pull(reader, image))
        {
            let (_, required) = decide_by_names(context.scope.primary, image);
            let needs: Vec<_> = required.iter().map(|(_, needs)| needs).collect();
            let pinned = if needs.is_empty() { None } else { self.evaluator.as_pinned(context, image).await };
            let tenant = Tenant {
                tag: image.name.tag.as_ref(),
                namespace: context.namespace,
                enforced: context.scope.enforced_release_age(&image.name),
            };
            details = self
                .evaluator
                .sources
                .details(
                    pinned.as_ref().unwrap_or(image),
                    &context.active.policy,
                    &needs,
                    tenant,
                    context.deadline,
                )
                .boxed()
                .await;
        }
        let tag_to_digest = context.active.policy.mutate().tag_to_digest;
        let adds_digest = parsed.as_ref().is_some_and(|(_, image)| {
            context.scope.possible().any(|it| pins(it, image) || tag_to_digest && mutates(it, image))
        });
        let asks_others = question.resolve && matches!(decision.rule, DecidedBy::RequireDigest(_));
        let to_resolve = parsed.filter(|(_, image)| {
            image.name.digest.is_none()
                && (asks_others || matches!(image.repository, Some(Repository::Local(_))))
        });
        let resolved = match to_resolve {
            Some((_, image)) => self.evaluator.sources.pull_digest(&image, context.deadline).await,
            None => Fact::NotChecked,
        };
        let resolved = if let Fact::Known(digest) = resolved { digest } else { None };
        ExplainedImage { decision, unchecked: Vec::new(), resolved, adds_digest, details }
    }
}

fn may_pull(permissions: &Permissions, image: &ResolvedImage) -> bool {
    match &image.repository {
        Some(Repository::Local(repo)) => permissions.may(Verb::Pull, repo),
        Some(Repository::Upstream(name)) => permissions.may_inspect(name.as_stored()),
        None => false,
    }
}

fn explain_by_name(scope: &Scope<'_>, written: &ImageName, image: &ResolvedImage) -> ExplainedImage {
    let (mut decision, mut required) = decide_by_names(scope.primary, image);
    for possible in &scope.others {
        let (other, more) = decide_by_names(*possible, image);
        decision = scope.stricter(decision, other);
        required.extend(more);
    }
    let unchecked =
        if decision.verdict == Verdict::Allow { describe_requirements(&required) } else { Vec::new() };
    ExplainedImage {
        decision: with_written_name(decision, written),
        unchecked,
        resolved: None,
        adds_digest: false,
        details: ImageFacts::default(),
    }
}
