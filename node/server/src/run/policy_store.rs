//! Lets the `ImagePolicy` controller store a policy in the same way as the admin API.

use async_trait::async_trait;
use trow_admin::error::AdminError;
use trow_admin::policy::{check_level, commit_policy};
use trow_api_admission::Explainer;
use trow_api_policy::image_policy::Policy;
use trow_cache::cooldown::ReleaseJobs;
use trow_kubernetes::{CommitError, PolicyStore};
use trow_raft_consensus::Metadata;

pub(super) struct ClusterPolicyStore {
    pub(super) metadata: Metadata,
    pub(super) explainer: Explainer,
    pub(super) releases: ReleaseJobs,
}

#[async_trait]
impl PolicyStore for ClusterPolicyStore {
    async fn commit(
        &self,
        actor: &str,
        base: Option<u64>,
        text: String,
        policy: &Policy,
    ) -> Result<(u64, Vec<String>), CommitError> {
        check_level(&self.metadata, &text, policy)
            .map_err(|error| CommitError::Rejected(error.to_string()))?;
        match commit_policy(
            &self.metadata,
            (&self.explainer, Some(&self.releases)),
            actor,
            base,
            text,
            policy,
        )
        .await
        {
            Ok((applied, warnings)) => Ok((applied.index, warnings)),
            Err(error @ (AdminError::Unavailable(_) | AdminError::State(_) | AdminError::Conflict(_))) => {
                Err(CommitError::Transient(error.to_string()))
            }
            Err(error) => Err(CommitError::Rejected(error.to_string())),
        }
    }

    fn warnings(&self, policy: &Policy) -> Result<Vec<String>, String> {
        self.explainer.warnings(policy).map_err(|error| error.to_string())
    }
}
