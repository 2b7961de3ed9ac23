//! Explains what a policy would decide about images, for the administration API.
//!
//! The decisions are made like those of a dry run, facts included, by the policy that is given. They are not counted
//! and not logged.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use trow_raft::{Metadata, StateError};

use super::current_policy::PolicyInForce;
use super::facts::Sources;
use super::image_names::ImageNames;
use super::images::{PodImage, PodPart};
use super::judge_image::{ImageJudge, ReviewContext};
use super::namespaces::Namespaces;
use super::policy_warnings;
use crate::policy::{Decision, Fact, Labels, Policy};
use crate::proxy::{Prefixes, Upstreams};
use crate::registry::storage::Blobs;
use crate::signature::{Purpose, Verifier};

/// The decisions about images in a namespace.
#[derive(Clone, Debug)]
pub struct Explained {
    /// In the order of the images.
    pub decisions: Vec<Decision>,
    /// The labels of the namespace. None if the policy does not depend on them, or they are not known.
    pub labels: Option<Labels>,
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
                "no labels of namespaces are known, so that images are denied wherever labels might deny them: {why}"
            )
        });
        Ok(policy.warnings().iter().cloned().chain(about_names).chain(about_labels).collect())
    }

    /// What `policy`, of this revision, decides about each image in a namespace. What cannot be found out within
    /// `limit` is unknown. The labels of the namespace are looked up, if they are not given.
    ///
    /// # Errors
    /// The metadata cannot be read.
    pub async fn decide(
        &self,
        policy: Policy,
        revision: Option<u64>,
        namespace: &str,
        labels: Option<Labels>,
        images: &[String],
        limit: Duration,
    ) -> Result<Explained, StateError> {
        let in_force = PolicyInForce { policy: Arc::new(policy), revision, stale: None };
        let pod_image = |image: &String| PodImage {
            part: PodPart::Container,
            name: String::new(),
            image: image.clone(),
            pointer: String::new(),
        };
        let images: Vec<PodImage> = images.iter().map(pod_image).collect();
        let policy = &in_force.policy;
        let other_hosts = self.0.other_hosts(policy)?;
        let deadline = Instant::now() + limit;
        let labels = match labels.filter(|_| policy.needs_labels(namespace)) {
            Some(labels) => Fact::Known(labels),
            None => self.0.sources.labels(policy, namespace, deadline).await,
        };
        let (scope, purpose) = (&policy.scope(namespace, &labels), Purpose::DryRun);
        let context =
            ReviewContext { in_force: &in_force, scope, other_hosts: &other_hosts, purpose, deadline };
        let decisions = self.0.decide(context, &images).await;
        let labels = if let Fact::Known(labels) = labels { Some(labels) } else { None };
        Ok(Explained { decisions, labels })
    }
}
