//! The status warnings for an image policy that is risky or cannot be enforced, because of other settings.

use std::sync::Arc;

use parking_lot::Mutex;
use trow_api_admin::types::finding::{Finding, POLICY_UNENFORCEABLE};
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_api_admission::Explainer;
use trow_api_policy::image_policy::Policy;
use trow_raft_state::{StateError, View};

/// Warns while the policy cannot be enforced in full, or `mutate.mirror` renames images that require a login.
pub struct PolicyWarnings {
    explainer: Explainer,
    /// The last revision that was parsed, and its policy if it is valid.
    parsed: Mutex<(u64, Option<Arc<Policy>>)>,
}

impl PolicyWarnings {
    /// Creates the source.
    pub fn new(explainer: Explainer) -> PolicyWarnings {
        PolicyWarnings { explainer, parsed: Mutex::default() }
    }

    fn policy(&self, view: &View) -> Result<Option<Arc<Policy>>, StateError> {
        let Some(row) = view.policy()? else { return Ok(None) };
        let mut parsed = self.parsed.lock();
        if parsed.0 != row.revision {
            *parsed =
                (row.revision, Policy::parse(&String::from_utf8_lossy(&row.document)).ok().map(Arc::new));
        }
        Ok(parsed.1.clone())
    }
}

impl WarningSource for PolicyWarnings {
    fn warnings(&self, view: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        let unenforceable = |why, action| {
            Finding::warning(
                POLICY_UNENFORCEABLE,
                format!("the image policy cannot be enforced, because {why}"),
                action,
            )
        };
        let Some(policy) = self.policy(view)? else {
            let action = "upgrade this node, or replace the policy with `trow policy set`";
            return Ok(Vec::from_iter(
                view.policy()?.map(|_| unenforceable("this version cannot parse it", action)),
            ));
        };
        let scans = (policy.needs_scans() && !self.explainer.has_scans()).then(|| {
            let action = "set scan.enabled, or remove `vulnerabilities` with `trow policy set`";
            unenforceable("it has `vulnerabilities` and scanning is disabled", action)
        });
        let mirror = self.explainer.mirror_login_warning(&policy);
        let mirror = mirror.map(|(text, remedy)| Finding::warning("mirror_needs_login", text, remedy));
        let rollout = self.explainer.rollout_warnings(&policy)?;
        let rollout = rollout.into_iter().map(|it| Finding::warning(it.kind, it.text, it.remedy));
        Ok(scans.into_iter().chain(mirror).chain(rollout).collect())
    }
}
