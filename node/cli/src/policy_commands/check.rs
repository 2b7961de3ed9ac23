//! Previews a policy file on the server, for `set --dry-run` and `diff`.

use std::path::Path;

use serde_json::json;
use trow_api_admin::client::Call;
use trow_api_admin::diff;
use trow_api_admin::endpoint::Json;
use trow_api_admin::types::policy::PolicyCheck;

use super::file::PolicyFile;
use super::{PolicyCommands, print_warnings, rejection};
use crate::client::block_on;
use crate::common::Common;
use crate::failure::Failure;
use crate::output::{Output, note, print_json, print_line};

impl PolicyCommands {
    /// Prints the diff and the warnings of `set`, and fails if `set` would. `base` is the value of `--revision`.
    pub(crate) fn dry_run(
        &self,
        path: &Path,
        (base, is_override): (Option<u64>, bool),
        check: impl FnOnce(String) -> Call<Json<PolicyCheck>>,
        common: &Common,
    ) -> Result<(), Failure> {
        let (file, client) = (PolicyFile::read(path)?, common.server.client()?);
        let checked = block_on(async { Ok(client.call(check(file.text.clone())).await) })?;
        let checked = checked.map_err(|error| rejection(path, &file, error, common.output))?;
        let current = self.fetch(None, common)?;
        let revision = current.revision.unwrap_or(0);
        let mut warnings: Vec<String> =
            checked.warnings.iter().map(|warning| file.renumber(warning)).collect();
        warnings.extend(file.revision.filter(|saved| *saved != revision).map(|saved| {
            format!("the file is based on revision {saved}, but would replace revision {revision}, so it may revert other changes")
        }));
        let (before, after) = (current.document.unwrap_or_default(), checked.converted.unwrap_or(file.text));
        let lines = diff::lines(&before, &after);
        let printed = match common.output {
            Output::Json => print_json(&json!({
                "dry_run": true,
                "revision": current.revision,
                "differs": !lines.is_empty(),
                "lines": lines,
                "warnings": warnings,
                "stale": current.stale,
            })),
            Output::Table => {
                let printed = print_line(&if lines.is_empty() {
                    "no changes".to_owned()
                } else {
                    diff::unified(&before, &after).join("\n")
                });
                print_warnings(&warnings);
                note(&format_args!("dry run: {} was not changed", self.name));
                printed
            }
        };
        match base.filter(|base| *base != revision) {
            Some(base) => {
                Err(Failure::Failed(format!("{} is at revision {revision}, not {base}", self.name))
                    .after(printed))
            }
            None if current.locked && !is_override => {
                Err(Failure::Failed(self.locked_message()).after(printed))
            }
            None => self.finish(printed, current.stale),
        }
    }

    /// Returns the warnings that `set` would print. A rejection is one of them, because a diff is still useful.
    pub(super) fn warnings(&self, file: &PolicyFile, common: &Common) -> Vec<String> {
        let warnings = common.call((self.check)(file.text.clone())).map_or_else(
            |why| vec![format!("the server's check of the file failed: {why}")],
            |checked| checked.warnings,
        );
        warnings.iter().map(|warning| file.renumber(warning)).collect()
    }
}
