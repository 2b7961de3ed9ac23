//! The `get`, `set`, `history` and `diff` commands shared by the image, retention, replication and access policies.

mod check;
pub(crate) mod errors;
pub(crate) mod file;
mod revisions;

use std::path::{Path, PathBuf};

use clap::Args;
use trow_api_admin::client::Call;
use trow_api_admin::endpoint::Json;
use trow_api_admin::policy_kind::PolicyKind;
use trow_api_admin::types::policy::{PolicyCheck, SetPolicyResponse};

use super::client::{ClientError, block_on};
use super::common::Common;
use super::failure::Failure;
use super::output::{Output, note, print, print_json, print_line};
use file::{PolicyFile, REVISION};
pub use revisions::DiffArguments;

/// The arguments of `get`.
#[derive(Debug, Args)]
pub struct GetArguments {
    /// Print this revision instead of the current one
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
    #[command(flatten)]
    common: Common,
}

/// The arguments of `set`.
#[derive(Debug, Args)]
pub struct SetArguments {
    /// Policy file in YAML or JSON, or - for standard input
    file: PathBuf,
    /// Fail unless this is the current revision; 0 means that no policy is set
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
    /// Print the diff and the warnings, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Replace a policy that the chart declares, until its declaration changes (requires the admin token)
    #[arg(long = "override")]
    is_override: bool,
    #[command(flatten)]
    common: Common,
}

/// The commands for one kind of policy, with their messages.
pub(crate) struct PolicyCommands {
    pub kind: &'static PolicyKind,
    /// Returns the request that checks the text of a policy.
    pub check: fn(String) -> Call<Json<PolicyCheck>>,
    /// The name used in messages.
    pub name: &'static str,
    /// The message if no policy is set.
    pub none: &'static str,
    /// The message for a response that no quorum confirmed.
    pub stale: &'static str,
}

impl PolicyCommands {
    /// Returns the result of a command that has printed its output: a failure if that was stale.
    pub(crate) fn finish(&self, printed: Result<(), Failure>, stale: bool) -> Result<(), Failure> {
        if stale { Err(Failure::Unavailable(self.stale.to_owned()).after(printed)) } else { printed }
    }

    pub(crate) fn get(&self, GetArguments { revision, common }: GetArguments) -> Result<(), Failure> {
        let current = self.fetch(revision, &common)?;
        let stale = if current.stale { ", stale: not confirmed by a quorum" } else { "" };
        let printed = match (common.output, &current.document) {
            (Output::Json, _) => print_json(&current),
            (Output::Table, Some(document)) => {
                let revision = current.revision.unwrap_or_default();
                let end = if document.ends_with('\n') { "" } else { "\n" };
                let none =
                    if current.revision.is_none() { format!(", {}", self.none) } else { String::new() };
                print(format!("{REVISION}{revision}{none}{stale}\n{document}{end}").as_bytes())
            }
            (Output::Table, None) => print_line(&format!("# {}{stale}", self.none)),
        };
        if current.locked && common.output == Output::Table {
            note(&self.locked_message());
        }
        self.finish(printed, current.stale)
    }

    fn locked_message(&self) -> String {
        format!("{} is declared by the chart: change `policies.{}` in its values", self.name, self.kind.name)
    }

    /// Runs `set`. `request` builds its request from the expected revision, `--override` and the text, and `check`
    /// the request for a dry run.
    pub(crate) fn set(
        &self,
        SetArguments { file, revision, dry_run, is_override, common }: SetArguments,
        check: impl FnOnce(String) -> Call<Json<PolicyCheck>>,
        request: impl FnOnce(Option<u64>, bool, String) -> Call<Json<SetPolicyResponse>>,
    ) -> Result<(), Failure> {
        match dry_run {
            true => self.dry_run(&file, (revision, is_override), check, &common),
            false => self.replace(&file, |text| request(revision, is_override, text), &common),
        }
    }

    fn replace(
        &self,
        path: &Path,
        request: impl FnOnce(String) -> Call<Json<SetPolicyResponse>>,
        common: &Common,
    ) -> Result<(), Failure> {
        let file = PolicyFile::read(path)?;
        let client = common.server.client()?;
        let (before, set) = block_on(async {
            let before = client.call((self.kind.get)(None)).await.ok();
            Ok((
                before.map(|before| before.revision.unwrap_or(0)),
                client.call(request(file.text.clone())).await,
            ))
        })?;
        let mut set = set.map_err(|error| rejection(path, &file, error, common.output))?;
        set.warnings.iter_mut().for_each(|warning| *warning = file.renumber(warning));
        if let Some((saved, replaced)) = file.revision.zip(before)
            && saved != replaced
            && replaced != set.revision
        {
            let command = self.kind.command;
            set.warnings.push(format!(
                "the file is based on revision {saved}, but replaced revision {replaced}, so it may have reverted other \
                 changes: see `trow {command} diff --revision {}`, and use `set --revision` to prevent this",
                set.revision
            ));
        }
        let printed = match common.output {
            Output::Json => print_json(&set),
            Output::Table => {
                print_warnings(&set.warnings);
                if before == Some(0) {
                    note(&"revisions are positions in the cluster's log, so they increase in uneven steps");
                }
                let converted = if set.converted {
                    ", converted from image_validation: `trow policy get` prints it"
                } else {
                    ""
                };
                print_line(&format!("{} is now at revision {}{converted}", self.name, set.revision))
            }
        };
        Failure::if_unconfirmed(&set.unconfirmed, printed)
    }
}

/// Reports why the server did not accept `file`.
fn rejection(path: &Path, file: &PolicyFile, error: ClientError, output: Output) -> Failure {
    match error {
        ClientError::Invalid(problems) => {
            let problems: Vec<_> = problems.iter().map(|problem| file.locate(problem)).collect();
            errors::rejected(path, &problems, output)
        }
        other => errors::other(other, output),
    }
}

pub(crate) fn print_warnings(warnings: &[String]) {
    warnings.iter().for_each(|warning| note(&format_args!("warning: {warning}")));
}
