//! Shows the policies and accounts that a restore would replace, and asks before it does.

use std::io::{IsTerminal as _, Write as _};

use trow_api_admin::client::Call;
use trow_api_admin::endpoints::backup::GetExistingConfiguration;
use trow_api_admin::endpoints::policy::CheckImagePolicy;
use trow_api_admin::types::backup::ConfigurationItem;
use trow_raft_types::Digest;

use crate::backup_dir::BackupDescription;
use crate::client::registry::with_retries;
use crate::client::{Client, ClientError};
use crate::escape::escape;
use crate::failure::Failure;
use crate::output::note;
use crate::transfer::run_blocking;

/// The maximum number of items in a list. The JSON output has all.
const LISTED_MAX: usize = 30;

/// Returns the cluster's own objects, without the policies that equal the backup's. The inner error is the response
/// of a server that cannot list them.
pub(super) async fn find(
    client: &Client,
    backup: &BackupDescription,
) -> Result<Result<Vec<ConfigurationItem>, String>, Failure> {
    let request = async || match client.call(GetExistingConfiguration {}).await {
        Err(ClientError::Rejected(why)) => Ok(Err(why)),
        response => Ok(Ok(response?.items)),
    };
    let differs = |item: &ConfigurationItem| {
        let text = backup.documents.get(if item.name == "image" { "policy" } else { &item.name });
        item.digest.is_none() || item.digest != text.map(|text| Digest::sha256(text.as_bytes()))
    };
    Ok(with_retries(request).await?.map(|items| items.into_iter().filter(differs).collect()))
}

/// Warns about what the restore would replace. On a terminal, it then asks, unless that `is_confirmed`.
pub(super) async fn confirm(
    client: &Client,
    backup: &BackupDescription,
    is_confirmed: bool,
) -> Result<(), Failure> {
    match find(client, backup).await? {
        Ok(items) if items.is_empty() => return Ok(()),
        Ok(items) => {
            note(&format_args!(
                "warning: the restore replaces these with the backup's, or removes them if it has none. To keep them, \
                 use --keep-existing.{}",
                list(&items)
            ));
            if items.iter().any(|item| item.digest.is_some() && item.name == "image") {
                warn_if_unenforceable(client, backup).await;
            }
        }
        Err(why) => note(&format_args!(
            "warning: the restore replaces any policies and accounts of this cluster, which failed to list them: {why}"
        )),
    }
    let can_ask = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    if is_confirmed || !can_ask || run_blocking(ask).await {
        return Ok(());
    }
    Err(Failure::Failed("the restore was not confirmed".to_owned()))
}

async fn warn_if_unenforceable(client: &Client, backup: &BackupDescription) {
    let Some(policy) = backup.documents.get("policy") else { return };
    if let Err(ClientError::Rejected(why)) =
        client.call(Call::yaml(CheckImagePolicy::default(), policy.clone())).await
    {
        note(&format_args!(
            "warning: the backup's image policy is restored, although `trow policy set` would say: {why}"
        ));
    }
}

fn ask() -> bool {
    let (mut answer, _) = (String::new(), write!(std::io::stderr(), "Replace them? [y/N] "));
    std::io::stdin().read_line(&mut answer).is_ok() && ["y", "yes"].contains(&&*answer.trim().to_lowercase())
}

/// Formats items as indented lines.
pub(super) fn list(items: &[ConfigurationItem]) -> String {
    let lines = items.iter().take(LISTED_MAX).map(|item| escape(&item.to_string()).into_owned());
    let more = (items.len() > LISTED_MAX).then(|| format!("and {} more", items.len() - LISTED_MAX));
    lines.chain(more).map(|line| format!("\n  {line}")).collect()
}
