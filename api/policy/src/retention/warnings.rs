//! Warnings about a retention policy that protects less than it appears to.

use std::collections::BTreeSet;

use trow_raft_state::{StateError, View};

use super::RetentionPolicy;
use crate::access::Caller;
use crate::protection::ProtectionCheck;

impl RetentionPolicy {
    /// Returns warnings about `keep` rules and quotas that match nothing in `view`, and about `ignorePullsBy`.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn warnings(&self, view: &View) -> Result<Vec<String>, StateError> {
        let mut check = ProtectionCheck::new(view)?;
        for (at, rule) in self.keep.iter().enumerate() {
            let repos = rule.repos.to_strings();
            check.repos(&format!("keep[{at}].repos"), &repos);
            if let Some(tags) = &rule.tags {
                check.tags(&format!("keep[{at}].tags"), &tags.0, &repos)?;
            }
        }
        for (at, quota) in self.limits.iter().enumerate() {
            check.repos(&format!("limits[{at}].repos"), &quota.repos.to_strings());
        }
        let mut warnings = check.finish();
        if self.ignored_pullers.contains(Caller::Anonymous.name(), &BTreeSet::new()) {
            let why = "ignorePullsBy: no pull without credentials protects an image, including pulls by Kubernetes nodes";
            warnings.push(why.to_owned());
        }
        Ok(warnings)
    }
}
