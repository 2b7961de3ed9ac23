//! `trow apply`: makes the cluster match a declaration.

mod files;

use std::path::PathBuf;

use clap::Args;
use serde_json::json;
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::apply::ApplyDeclaration;
use trow_api_admin::text::pluralize;
use trow_api_admin::types::apply::{ApplyRequest, ApplyResponse, ChangeAction};
use trow_api_policy::declaration::Declaration;

use super::client::block_on;
use super::common::Common;
use super::failure::Failure;
use super::output::{Output, note};
use super::policy_commands::print_warnings;
use files::Files;

/// `trow apply`.
#[derive(Debug, Args)]
#[command(after_help = "\
In a directory, access.yaml, image.yaml, retention.yaml and replication.yaml each contain that policy, and every other \
YAML file is a declaration. Everything is validated before anything changes, and repeating the command is safe. See \
docs/reference/declarations.md.

Exit codes: 1 the cluster rejected the declaration, or --exit-code found changes; 2 the declaration is invalid; 5 a \
member has not confirmed a change of the access policy or of a robot account.")]
pub struct Apply {
    /// File or directory, or - for standard input
    path: PathBuf,
    /// Name that the objects record as their source [default: `source` in the declaration]
    #[arg(long, value_name = "NAME")]
    source: Option<String>,
    /// Delete the robot accounts, trust roots and pins that this source no longer declares; without it, they are an error
    #[arg(long)]
    prune: bool,
    /// Print the changes with their diffs and warnings, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Like --dry-run, but exit with 1 if there are changes
    #[arg(long)]
    exit_code: bool,
    /// Only validate the files, without a server and without reading any secrets
    #[arg(long, conflicts_with_all = ["dry_run", "exit_code"])]
    check: bool,
    #[command(flatten)]
    common: Common,
}

impl Apply {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (files, common) = (Files::read(&self.path)?, &self.common);
        let declaration = Declaration::parse(&files.texts, self.source.as_deref());
        let declaration = declaration.map_err(|errors| Failure::Usage(errors.to_string()))?;
        files.check_unread(&declaration)?;
        let trust_roots = files.trust_roots(&declaration)?;
        if self.check {
            return common.print(&json!({ "valid": true, "source": declaration.source }), |_| {
                "the declaration is valid".to_owned()
            });
        }
        let secrets = files.secrets(&declaration)?;
        let (source, prune, dry_run) = (self.source, self.prune, self.dry_run || self.exit_code);
        let request = ApplyRequest { files: files.texts, source, secrets, trust_roots, prune, dry_run };
        let client = common.server.client()?;
        let response = block_on(async {
            Ok(client.call_and_wait(Call::json(ApplyDeclaration {}, &request), None).await?)
        })?;
        let printed = common.print(&response, format);
        if common.output == Output::Table {
            print_warnings(&response.warnings);
            if dry_run {
                note(&"dry run: nothing was changed");
            }
        }
        if self.exit_code && !response.changes.is_empty() {
            let count = pluralize(response.changes.len() as u64, "change");
            return Err(Failure::Failed(format!("the cluster differs from the declaration by {count}"))
                .after(printed));
        }
        Failure::if_unconfirmed(&response.unconfirmed, printed)
    }
}

fn format(response: &ApplyResponse) -> String {
    let mut lines = Vec::new();
    for change in &response.changes {
        lines.push(change.to_string());
        // The diff of a rotation says how long the previous secret remains valid.
        let has_diff = response.dry_run || change.action == ChangeAction::Rotated;
        lines.extend(change.diff.iter().filter(|_| has_diff).map(|line| format!("  {line}")));
    }
    if lines.is_empty() { "no changes".to_owned() } else { lines.join("\n") }
}
