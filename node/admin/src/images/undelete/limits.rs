//! The limits on a restore by a caller who is not an administrator.

use std::collections::BTreeSet;
use std::sync::Arc;

use trow_api_admin::endpoints::repository::may_restore;
use trow_api_admin::types::target::Target;
use trow_api_policy::access::Permissions;
use trow_api_policy::retention::Quota;
use trow_api_policy::retention::usage::{self, QuotaReport};
use trow_raft_state::{StateError, View};
use trow_raft_types::RepoName;

use super::Restoration;
use crate::error::AdminError;

/// What a caller may restore.
pub(crate) enum Limits {
    /// An administrator has no limits.
    None,
    /// Quotas count. Otherwise, a team could delete its images, push others and then restore the first ones.
    Team(Permissions, Arc<QuotaReport>),
}

impl Limits {
    /// Leaves attachments deleted in the repositories that the caller may not change, and checks the quotas.
    pub(in crate::images) fn apply(
        &self,
        view: &View,
        image: &Target,
        mut all: Restoration,
    ) -> Result<Result<Restoration, AdminError>, StateError> {
        let Limits::Team(caller, report) = self else { return Ok(Ok(all)) };
        all.elsewhere.retain(|(repo, _)| may_restore(caller, repo));
        for usage in &report.quotas {
            let added = added_bytes(view, &image.repo, &all, &usage.quota)?;
            if added > 0 && usage.used.saturating_add(added) > usage.quota.size {
                return Ok(Err(AdminError::Conflict(format!(
                    "restoring {image} would exceed a quota: delete other images first, or ask an administrator to \
                     restore it"
                ))));
            }
        }
        Ok(Ok(all))
    }
}

/// Returns the bytes that restoring `all` in `repo` would add to `quota`.
fn added_bytes(view: &View, repo: &RepoName, all: &Restoration, quota: &Quota) -> Result<u64, StateError> {
    let parts = std::iter::once((repo, all)).chain(all.elsewhere.iter().map(|(repo, some)| (repo, some)));
    let (mut seen, mut bytes) = (BTreeSet::new(), 0_u64);
    for (repo, some) in parts.filter(|(repo, _)| quota.repos.matches(repo)) {
        for digest in &some.manifests {
            let Some(deleted) = view.deleted(repo, digest)? else { continue };
            for blob in deleted.manifest.referenced_blobs() {
                if seen.insert(*blob) && !usage::is_counted(view, quota, repo, blob)? {
                    bytes = bytes.saturating_add(view.blob(blob)?.map_or(0, |row| row.size));
                }
            }
        }
    }
    Ok(bytes)
}
