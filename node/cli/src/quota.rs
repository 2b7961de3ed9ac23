//! `trow quota`: shows quota usage, and frees the blobs of unfinished pushes.

use clap::Subcommand;
use trow_api_admin::endpoints::repository::{FreeUnreferenced, ListQuotas};
use trow_api_admin::text::{human_bytes, pluralize};
use trow_api_admin::types::images::{QuotaList, QuotaUsage};

use super::common::Common;
use super::failure::Failure;
use super::image_name::ImageName;
use super::table::Table;

/// `trow quota`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Quotas are set under `limits` in the retention policy: edit the output of `trow retention get`, and apply it with \
`trow retention set FILE`. For example:

  version: 1
  limits:
    - { repos: [team-a/**], size: 50GiB }")]
pub enum Quota {
    /// Show the quotas of the repositories that you can push to
    List {
        /// Show only the quotas of this repository
        repo: Option<ImageName>,
        #[command(flatten)]
        common: Common,
    },
    /// Remove the blobs of unfinished pushes from a repository; pushes in progress may fail
    Free {
        /// Repository name
        repo: ImageName,
        #[command(flatten)]
        common: Common,
    },
}

impl Quota {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Quota::List { repo, common } => {
                let repo = repo.map(|repo| repo.resolve_repository(&common)).transpose()?;
                let list = common.call(ListQuotas { repo })?;
                let printed = common.print(&list, format_list);
                common.note_if_anonymous("only the quotas of anonymous clients are listed")?;
                let stale = || Failure::Unavailable("no quorum: this is the last known usage".to_owned());
                if list.stale { Err(stale().after(printed)) } else { printed }
            }
            Quota::Free { repo, common } => {
                let freed = common.call(FreeUnreferenced { repo: repo.resolve_repository(&common)? })?;
                common.print(&freed, |freed| {
                    format!("freed {} with {}", pluralize(freed.blobs, "blob"), human_bytes(freed.bytes))
                })
            }
        }
    }
}

pub(crate) fn table(quotas: &[QuotaUsage]) -> Table {
    let mut table = Table::new(["QUOTA", "USED", "LIMIT", "UNFINISHED PUSHES"]);
    for one in quotas {
        let [used, size, unreferenced] = [one.used, one.size, one.unreferenced].map(human_bytes);
        table.row([one.repos.join(", "), used, size, unreferenced]);
    }
    table
}

fn format_list(QuotaList { quotas, .. }: &QuotaList) -> String {
    let unreferenced: std::collections::BTreeMap<_, _> =
        quotas.iter().flat_map(|quota| &quota.unreferenced_in).collect();
    let mut repos = Table::new(["REPOSITORY", "UNFINISHED PUSHES"]);
    for (repo, bytes) in &unreferenced {
        repos.row([repo.to_string(), human_bytes(**bytes)]);
    }
    let advice = quotas
        .iter()
        .filter_map(|quota| Some(format!("{}: {}", quota.repos.join(", "), quota.unused.advice()?)));
    let parts = [table(quotas).to_string(), repos.unless_empty()].into_iter().chain(advice);
    let parts: Vec<String> = parts.filter(|part| !part.is_empty()).collect();
    if quotas.is_empty() { "no quota applies".to_owned() } else { parts.join("\n\n") }
}
