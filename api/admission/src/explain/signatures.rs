//! Looks up only the signatures and attestations that a policy requires of an image.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use trow_api_policy::image_policy::{EffectivePolicy, Mode, Policy};

use super::Explainer;
use crate::current_policy::ActivePolicy;
use crate::evaluator::decide_by_names;
use crate::replication::state_failure;
use crate::signature::Purpose;

/// The time limit for looking up the labels of a namespace.
const TIMEOUT: Duration = Duration::from_secs(1);

impl Explainer {
    /// Reads the signatures and attestations of `image` that `namespaces` enforce, or that any namespace requires.
    /// Whether the image has them does not matter.
    ///
    /// # Errors
    /// Returns why an admission review could not determine that.
    pub async fn read_signatures(
        &self,
        (policy, revision): (&Arc<Policy>, u64),
        image: &str,
        namespaces: Option<&BTreeSet<String>>,
    ) -> Result<(), String> {
        if policy.signers().next().is_none() {
            return Ok(());
        }
        let (sources, active) = (
            &self.evaluator.sources,
            ActivePolicy { policy: policy.clone(), revision: Some(revision), stale: None },
        );
        let other_hosts = self.evaluator.other_hosts(policy).map_err(state_failure)?;
        let Ok((_, image)) = self.evaluator.names.parse(image, &other_hosts) else { return Ok(()) };
        let mut sections: Vec<EffectivePolicy<'_>> =
            policy.sections().filter(|_| namespaces.is_none()).collect();
        for namespace in namespaces.into_iter().flatten() {
            let scope =
                policy.scope(namespace, &sources.labels(policy, namespace, Instant::now() + TIMEOUT).await);
            sections.extend([scope.primary].into_iter().chain(scope.others));
        }
        let mut required = Vec::new();
        for (decision, facts) in sections.into_iter().map(|section| decide_by_names(section, &image)) {
            for (_, needs) in
                facts.into_iter().filter(|_| namespaces.is_none() || decision.mode == Mode::Enforce)
            {
                let attestations = needs.attestations.into_iter().map(|it| (it.signed_by, Some(it.kind)));
                for one in attestations.chain([(needs.signed_by, None)]) {
                    if !one.0.is_empty() && !required.contains(&one) {
                        required.push(one);
                    }
                }
            }
        }
        for (signers, attestation) in required {
            sources.signed_by(Purpose::DryRun, &image, &active, &signers, attestation.as_ref()).await?;
        }
        Ok(())
    }
}
