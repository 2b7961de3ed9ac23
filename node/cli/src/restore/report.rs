//! The output of `trow restore`.

use serde::Serialize;
use trow_api_admin::text::pluralize;
use trow_api_admin::types::backup::ConfigurationItem;
use trow_raft_types::{ClusterId, Digest};

use super::existing;
use crate::backup::summary;
use crate::backup_dir::{Backup, BackupDescription};

/// The result of a restore or a check.
#[derive(Serialize)]
pub(super) struct Report {
    pub(super) name: String,
    pub(super) backup: BackupDescription,
    /// The ID of the restored cluster. Null after a check.
    pub(super) cluster_id: Option<ClusterId>,
    /// The corrupt blobs that were skipped.
    pub(super) damaged: Vec<Digest>,
    /// The referenced blobs that the cluster had lost before the backup.
    pub(super) missing_blobs: Vec<Digest>,
    /// Whether no blob was skipped or missing. Null if an earlier run had finished the restore.
    pub(super) complete: Option<bool>,
    /// Whether an earlier run had finished the restore, so that this one changed nothing.
    pub(super) was_restored_before: bool,
    /// The cluster's own policies and accounts that the restore replaced with the backup's. An account that the backup lacks is removed.
    pub(super) replaced: Vec<ConfigurationItem>,
    /// The cluster's own policies and accounts that the restore kept.
    pub(super) kept: Vec<ConfigurationItem>,
    /// The newer backup whose revocations the restore applied.
    pub(super) revocations_from: Option<String>,
    /// The steps that remain for the operator.
    pub(super) pending: Vec<String>,
    /// True unless the metadata was read and has none.
    #[serde(skip)]
    pub(super) has_cached_images: bool,
}

impl Report {
    pub(super) fn new(Backup { name, description }: Backup) -> Report {
        let (damaged, missing_blobs, replaced, kept, pending) = Default::default();
        let (cluster_id, complete, was_restored_before) = (None, None, false);
        Report {
            name,
            backup: description,
            cluster_id,
            damaged,
            missing_blobs,
            complete,
            was_restored_before,
            replaced,
            kept,
            revocations_from: None,
            pending,
            has_cached_images: true,
        }
    }

    pub(super) fn text(&self) -> String {
        let mut parts = vec![self.outcome()];
        if !self.replaced.is_empty() {
            parts.push(format!(
                "The restore replaced or removed this cluster's own:{}",
                existing::list(&self.replaced)
            ));
        }
        if !self.kept.is_empty() {
            parts.push(format!("The restore kept this cluster's own:{}", existing::list(&self.kept)));
        }
        if self.kept.iter().any(|item| item.kind.ends_with("user")) {
            let users = "A kept user has only the personal access tokens from this cluster. A user whom the backup blocks is \
                         blocked again instead.";
            parts.push(users.to_owned());
        }
        if let Some(newest) = &self.revocations_from {
            parts.push(format!(
                "The restore applied the revocations in the newer backup {newest}. A robot account whose secret was \
                 rotated in between needs a new one: see `trow robot list`."
            ));
        }
        if !self.pending.is_empty() {
            let steps: String = self.pending.iter().map(|step| format!("\n  - {step}")).collect();
            parts.push(format!(
                "The restore took the registry back to {}. Next steps:{steps}",
                self.backup.began_at
            ));
        }
        parts.join("\n\n")
    }

    fn outcome(&self) -> String {
        let (name, contents) = (&self.name, summary(&self.backup));
        let lacking = [
            (self.damaged.len(), "corrupt blob"),
            (self.missing_blobs.len(), "lost blob"),
            (self.backup.incomplete_images.len(), "multi-platform image"),
        ];
        let lacking = lacking.into_iter().filter(|(count, _)| *count > 0);
        let lacking: Vec<String> = lacking.map(|(count, what)| pluralize(count as u64, what)).collect();
        match (self.cluster_id, lacking.join(" and ").as_str()) {
            _ if self.was_restored_before => format!(
                "This cluster was already restored from the backup {name}; nothing was changed. Use `trow import` \
                 to recover images that were deleted since."
            ),
            (None, "") => format!("The backup {name} is intact: {contents}."),
            (None, lacking) => {
                format!("The backup {name} is INCOMPLETE: it lacks {lacking}, and has {contents}.")
            }
            (Some(cluster), "") => {
                format!("The backup {name} is restored, as cluster {cluster}: {contents}.")
            }
            (Some(cluster), lacking) => {
                format!(
                    "The restore is INCOMPLETE: the backup {name} is restored without {lacking}, as cluster {cluster}."
                )
            }
        }
    }
}
