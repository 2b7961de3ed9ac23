//! The inputs of the `vulnerabilities` condition: scan results, and whether a review replaces a Pod.

use async_trait::async_trait;
use tokio::time::Instant;
use trow_api_oci::workloads::placement::Placement;
use trow_api_policy::image_policy::{Fact, Mode, ScanCheck, ScanFacts, ScanOutcome, ScanRequirement, Scope};
use trow_api_spec::Repository;
use trow_raft_types::{Digest, clock};

use crate::decisions::truncate_for_log;
use crate::evaluator::{ImageEvaluator, ReviewContext};
use crate::facts::look_up;
use crate::image_names::ResolvedImage;
use crate::signature::Purpose;

const ONLY_REPLACEMENTS: &str =
    "vulnerabilityControllers applies only to a digest that has recently run in the namespace";
/// Kubernetes' own controllers for the workload kinds that the webhook reviews.
const CONTROLLERS: [&str; 7] = [
    "cronjob-controller",
    "daemon-set-controller",
    "deployment-controller",
    "job-controller",
    "replicaset-controller",
    "replication-controller",
    "statefulset-controller",
];

/// Looks up the results of vulnerability scans.
#[async_trait]
pub trait ScanResults: Send + Sync + 'static {
    /// Returns whether scanning is enabled on this node.
    fn is_enabled(&self) -> bool;

    /// Returns whether the image runs in the namespace, or recently did.
    ///
    /// # Errors
    /// Returns a message for the user if that is unknown.
    async fn has_run(&self, namespace: &str, digest: Digest) -> Result<bool, String>;

    /// Returns the result for the image that a pull of `digest` would return on the platforms of `placement`. If it is
    /// not current and the image is about to run, requests a scan without waiting for it.
    ///
    /// # Errors
    /// Returns a message for the user if it is unknown whether there is a result.
    async fn look_up(
        &self,
        repository: &Repository,
        digest: Digest,
        needs: ScanRequirement,
        placement: &Placement,
        purpose: Purpose,
    ) -> Result<ScanOutcome, String>;
}

/// The results on a node where scanning is disabled.
pub struct NoScans;

#[async_trait]
impl ScanResults for NoScans {
    fn is_enabled(&self) -> bool {
        false
    }

    async fn has_run(&self, _: &str, _: Digest) -> Result<bool, String> {
        Ok(false)
    }

    async fn look_up(
        &self,
        _: &Repository,
        _: Digest,
        _: ScanRequirement,
        _: &Placement,
        _: Purpose,
    ) -> Result<ScanOutcome, String> {
        let why = "vulnerability scanning is disabled: set scan.enabled, or remove `vulnerabilities` from the policy";
        Ok(ScanOutcome::NotScanned(why.to_owned()))
    }
}

impl ImageEvaluator {
    /// Returns whether the review replaces a Pod, so that the `vulnerabilities` condition only warns. Otherwise returns
    /// the advice for a requester that may be an operator.
    pub(super) async fn is_replacement(
        &self,
        ReviewContext { user, namespace, active, object, deadline, .. }: ReviewContext<'_>,
        image: &ResolvedImage,
    ) -> Result<(), Option<String>> {
        if is_workload_controller(user) {
            return Ok(());
        }
        if !active.policy.vulnerability_controllers().iter().any(|name| name == user) {
            return Err((object.kind.is_pod() && user.starts_with("system:serviceaccount:")).then(|| {
                let user = truncate_for_log(user);
                format!("if {user} is an operator that replaces its Pods, add it to vulnerabilityControllers")
            }));
        }
        // Its custom resources are not reviewed, so they could name any image.
        let has_run = async {
            let digest = self.sources.digest(image).await?.ok_or("the image was not found")?;
            self.sources.scans.has_run(namespace, digest).await
        };
        let why = match look_up(true, deadline, has_run).await {
            Fact::Known(true) => return Ok(()),
            Fact::Unknown(why) => format!("that is unknown: {why}"),
            _ => "this one has not".to_owned(),
        };
        Err(Some(format!("{ONLY_REPLACEMENTS}, and {why}")))
    }

    /// Checks only the `vulnerabilities` conditions for all names of an image, and returns the strictest result.
    pub(super) async fn check_scan(
        &self,
        scope: &Scope<'_>,
        image: &ResolvedImage,
        deadline: Instant,
    ) -> Option<ScanCheck> {
        let is_pushed = matches!(image.repository, Some(Repository::Local(_)));
        let names: Vec<_> =
            [&image.name].into_iter().chain(image.aliases.iter().filter(|_| is_pushed)).cloned().collect();
        let mut checks = Vec::new();
        for section in scope.possible() {
            for (at, name) in names.iter().enumerate() {
                let section = if at == 0 { section } else { section.for_alias() };
                let Some(needs) = section.scan_requirement(name) else { continue };
                let anywhere = Placement::default();
                let outcome = self.sources.scan_outcome(Purpose::DryRun, image, Some(needs), &anywhere);
                let outcome = look_up(true, deadline, outcome).await;
                let facts = ScanFacts {
                    outcome,
                    now: clock::now_seconds(),
                    aliases: names.clone(),
                    ..ScanFacts::default()
                };
                checks.extend(section.check_scan(name, &facts));
            }
        }
        checks.into_iter().min_by_key(|it| (it.denial.is_none(), it.mode != Mode::Enforce))
    }
}

/// Returns whether a Kubernetes user creates objects only from templates that the webhook has reviewed.
fn is_workload_controller(user: &str) -> bool {
    user == "system:kube-controller-manager"
        || user
            .strip_prefix("system:serviceaccount:kube-system:")
            .is_some_and(|name| CONTROLLERS.contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_workload_controllers_of_kubernetes_count() {
        for (user, expected) in [
            ("system:kube-controller-manager", true),
            ("system:serviceaccount:kube-system:replicaset-controller", true),
            ("system:serviceaccount:shop:replicaset-controller", false),
            ("system:serviceaccount:kube-system:default", false),
            ("replicaset-controller", false),
        ] {
            assert_eq!(is_workload_controller(user), expected, "{user}");
        }
    }
}
