//! The status warning for an image policy that has become risky because of other settings.

use std::sync::Arc;

use parking_lot::Mutex;
use trow_api_admin::types::finding::Finding;
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_api_admission::Explainer;
use trow_api_policy::image_policy::Policy;
use trow_raft_state::{StateError, View};

/// Warns while `mutate.mirror` renames images that require a login.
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
        let warning = self.policy(view)?.and_then(|policy| self.explainer.mirror_login_warning(&policy));
        Ok(warning
            .map(|(text, remedy)| Finding::warning("mirror_needs_login", text, remedy))
            .into_iter()
            .collect())
    }
}
