//! Lists the policies and accounts that a restore would replace.

use trow_api_admin::client::Call;
use trow_api_admin::endpoints::backup::GetExistingConfiguration;
use trow_api_admin::endpoints::policy::CheckImagePolicy;
use trow_api_admin::types::backup::ConfigurationItem;
use trow_raft_types::Digest;

use crate::backup_dir::{BackupDescription, Newest};
use crate::client::registry::with_retries;
use crate::client::{Client, ClientError};
use crate::escape::escape;
use crate::failure::Failure;
use crate::output::note;

/// The maximum number of items in a list. The JSON output has all.
const LISTED_MAX: usize = 30;

/// Returns the cluster's own objects, without the policies that equal the backup's.
pub(super) async fn find(
    client: &Client,
    backup: &BackupDescription,
) -> Result<Vec<ConfigurationItem>, Failure> {
    let mut items = with_retries(async || Ok(client.call(GetExistingConfiguration {}).await?)).await?.items;
    items.retain(|item| {
        item.digest.is_none()
            || item.digest != policy_text(backup, item).map(|text| Digest::sha256(text.as_bytes()))
    });
    Ok(items)
}

/// Returns the backup's text of the policy `item`.
fn policy_text<'b>(backup: &'b BackupDescription, item: &ConfigurationItem) -> Option<&'b String> {
    backup
        .documents
        .get(if item.name == "image" { "policy" } else { &item.name })
        .filter(|text| !text.is_empty())
}

/// Returns whether `item` is a policy that the backup lacks, which every restore keeps.
pub(super) fn is_only_policy(backup: &BackupDescription, item: &ConfigurationItem) -> bool {
    item.digest.is_some() && policy_text(backup, item).is_none()
}

/// Fails if there are any `items`, because the user has not said what to do with them.
pub(super) fn require_none(items: &[ConfigurationItem]) -> Result<(), Failure> {
    if items.is_empty() {
        return Ok(());
    }
    Err(Failure::Failed(format!(
        "this cluster has policies or accounts of its own:{}\nPass --keep-existing to keep them, or --yes to use only \
         the backup's. Either way, a policy that the backup lacks is kept.",
        list(items)
    )))
}

/// Fails if restoring `backup` may undo a revocation in a newer one, and gives all reasons.
///
/// A corrupt backup may have revoked an account. An older access policy or image policy may be more open, and the newer
/// one may be an intruder's. A policy of the cluster that is `kept` replaces both.
pub(super) fn require_known_revocations(
    backup: &BackupDescription,
    Newest { intact, corrupt }: &Newest,
    kept: &[ConfigurationItem],
) -> Result<(), Failure> {
    let mut reasons: String =
        corrupt.iter().map(|name| format!("\nThe newer backup {} is corrupt.", escape(name))).collect();
    if let Some(newest) = intact {
        for (name, key) in [("access", "access"), ("image", "policy")] {
            let [older, newer] =
                [backup, &newest.description].map(|it| it.documents.get(key).map_or("", String::as_str));
            if older != newer && !kept.iter().any(|item| item.digest.is_some() && item.name == name) {
                reasons += &format!("\nThe newer backup {} has another {name} policy:", escape(&newest.name));
                reasons.extend(newer.lines().map(|line| format!("\n  {}", escape(line))));
            }
        }
    }
    if reasons.is_empty() {
        return Ok(());
    }
    Err(Failure::Failed(format!(
        "restoring this backup may undo a revocation.{reasons}\nTo restore it anyway, pass --older-policies, and repeat \
         the revocations since. To replace one of its policies, set that in this cluster and pass --keep-existing. A \
         declared policy is kept either way."
    )))
}

/// Warns if this cluster cannot enforce the backup's image policy.
pub(super) async fn warn_if_unenforceable(client: &Client, backup: &BackupDescription) {
    let Some(policy) = backup.documents.get("policy") else { return };
    if let Err(ClientError::Rejected(why)) =
        client.call(Call::yaml(CheckImagePolicy::default(), policy.clone())).await
    {
        note(&format_args!(
            "warning: the backup's image policy is restored, although `trow policy set` would say: {why}"
        ));
    }
}

/// Formats items as indented lines.
pub(super) fn list(items: &[ConfigurationItem]) -> String {
    let lines = items.iter().take(LISTED_MAX).map(|item| escape(&item.to_string()).into_owned());
    let more = (items.len() > LISTED_MAX).then(|| format!("and {} more", items.len() - LISTED_MAX));
    lines.chain(more).map(|line| format!("\n  {line}")).collect()
}
