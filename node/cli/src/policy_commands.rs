//! The `get`, `set`, `history` and `diff` commands shared by the image, retention, replication and access policies.

mod check;
pub(crate) mod errors;
pub(crate) mod file;
mod revisions;

use std::path::Path;

use trow_api_admin::client::Call;
use trow_api_admin::endpoint::Json;
use trow_api_admin::types::policy::{PolicyCheck, PolicyHistory, PolicyResponse, SetPolicyResponse};

use super::client::{ClientError, block_on};
use super::common::Common;
use super::failure::Failure;
use super::output::{Output, note, print, print_json, print_line};
use file::{PolicyFile, REVISION};
pub use revisions::DiffArguments;

/// The route and messages of one kind of policy.
pub(crate) struct PolicyKind {
    /// Returns the request that gets a revision, or the current one.
    pub get: fn(Option<u64>) -> Call<Json<PolicyResponse>>,
    /// Returns the request that lists the revisions.
    pub history: fn() -> Call<Json<PolicyHistory>>,
    /// Returns the request that checks the text of a policy.
    pub check: fn(String) -> Call<Json<PolicyCheck>>,
    /// The command that manages it, such as `access`.
    pub command: &'static str,
    /// The name used in messages.
    pub name: &'static str,
    /// The message if no policy is set.
    pub none: &'static str,
    /// The message for a response that no quorum confirmed.
    pub stale: &'static str,
}

impl PolicyKind {
    /// Returns the result of a command that has printed its output: a failure if that was stale.
    pub(crate) fn finish(&self, printed: Result<(), Failure>, stale: bool) -> Result<(), Failure> {
        if stale { Err(Failure::Unavailable(self.stale.to_owned()).after(printed)) } else { printed }
    }

    pub(crate) fn get(&self, revision: Option<u64>, common: &Common) -> Result<(), Failure> {
        let current = self.fetch(revision, common)?;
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
        self.finish(printed, current.stale)
    }

    /// Sets the policy in the file at `path`, with the request that `request` builds from its text.
    pub(crate) fn set(
        &self,
        path: &Path,
        request: impl FnOnce(String) -> Call<Json<SetPolicyResponse>>,
        common: &Common,
    ) -> Result<(), Failure> {
        let file = PolicyFile::read(path)?;
        let client = common.server.client()?;
        let (before, set) = block_on(async {
            let before = client.call((self.get)(None)).await.ok();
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
            let command = self.command;
            set.warnings.push(format!(
                "the file is based on revision {saved}, but replaced revision {replaced}, so it may have reverted other \
                 changes: see `trow {command} diff --revision {}`, and use `set --revision` to prevent this",
                set.revision
            ));
        }
        match common.output {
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
        }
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
