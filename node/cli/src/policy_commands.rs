//! The `get`, `set` and `diff` commands shared by the image, retention and access policies.

pub(crate) mod errors;
pub(crate) mod file;

use std::path::Path;

use trow_api_admin::client::Call;
use trow_api_admin::diff;
use trow_api_admin::endpoint::Json;
use trow_api_admin::types::policy::{PolicyResponse, SetPolicyResponse};

use super::client::{ClientError, block_on};
use super::common::Common;
use super::failure::Failure;
use super::output::{Output, note, print, print_json, print_line};
use file::{PolicyFile, REVISION};

/// The route and messages of one kind of policy.
pub(crate) struct PolicyKind {
    /// Returns the request that gets it.
    pub get: fn() -> Call<Json<PolicyResponse>>,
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

    pub(crate) fn get(&self, common: &Common) -> Result<(), Failure> {
        let current: PolicyResponse = common.call((self.get)())?;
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
        let set = block_on(async { Ok(client.call(request(file.text.clone())).await) })?;
        let mut set = set.map_err(|error| match error {
            ClientError::Invalid(problems) => {
                let problems: Vec<_> = problems.iter().map(|problem| file.locate(problem)).collect();
                errors::rejected(path, &problems, common.output)
            }
            other => errors::other(other, common.output),
        })?;
        set.warnings.iter_mut().for_each(|warning| *warning = file.renumber(warning));
        match common.output {
            Output::Json => print_json(&set),
            Output::Table => {
                set.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
                let converted = if set.converted {
                    ", converted from image_validation: `trow policy get` prints it"
                } else {
                    ""
                };
                print_line(&format!("{} is now at revision {}{converted}", self.name, set.revision))
            }
        }
    }

    /// Prints a diff between the current policy and `text`.
    pub(crate) fn diff(&self, text: &str, common: &Common) -> Result<(), Failure> {
        let current: PolicyResponse = common.call((self.get)())?;
        let lines = diff::lines(current.document.as_deref().unwrap_or_default(), text);
        let printed = match common.output {
            Output::Json => print_json(&serde_json::json!({
                "revision": current.revision,
                "differs": !lines.is_empty(),
                "lines": lines,
                "stale": current.stale,
            })),
            Output::Table if lines.is_empty() => Ok(()),
            Output::Table => print_line(&lines.join("\n")),
        };
        self.finish(printed, current.stale)
    }
}
