//! Lists and compares the revisions of a policy.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use trow_api_admin::diff;
use trow_api_admin::text::human_bytes;
use trow_api_admin::types::policy::{PolicyHistory, PolicyResponse};

use super::file::PolicyFile;
use super::{PolicyCommands, print_warnings};
use crate::common::Common;
use crate::escape::escape;
use crate::failure::Failure;
use crate::output::{Output, note, print_json, print_line};
use crate::table::Table;

/// The arguments of `diff`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("what").required(true).multiple(true)))]
pub struct DiffArguments {
    /// Policy file to compare with the current revision, or - for standard input
    #[arg(group = "what")]
    file: Option<PathBuf>,
    /// Show the changes that this revision made
    #[arg(long, value_name = "N", group = "what", conflicts_with = "file")]
    revision: Option<u64>,
    /// Show the changes from this revision to FILE, to --revision, or to the current revision
    #[arg(long, value_name = "N", group = "what")]
    from: Option<u64>,
    /// Exit with 1 if there are differences
    #[arg(long)]
    exit_code: bool,
    #[command(flatten)]
    common: Common,
}

impl PolicyCommands {
    /// Returns a revision, or the current one.
    pub(super) fn fetch(&self, revision: Option<u64>, common: &Common) -> Result<PolicyResponse, Failure> {
        let found = common.call((self.kind.get)(revision))?;
        if revision.is_some() && found.revision != revision {
            return Err(Failure::Failed("the server does not keep earlier revisions: upgrade it".to_owned()));
        }
        Ok(found)
    }

    pub(crate) fn history(&self, common: &Common) -> Result<(), Failure> {
        let history = common.call((self.kind.history)())?;
        let format = |history: &PolicyHistory| {
            let mut table = Table::new(["REVISION", "SET AT", "SET BY", "SIZE"]).times(&["SET AT"]);
            for one in &history.revisions {
                let [at, by] =
                    [&one.at, &one.by].map(|text| escape(text.as_deref().unwrap_or("unknown")).into_owned());
                table.row([one.revision.to_string(), at, by, human_bytes(one.bytes)]);
            }
            if history.revisions.is_empty() { self.none.to_owned() } else { table.to_string() }
        };
        self.finish(common.print(&history, format), history.stale)
    }

    /// Prints a diff. `read` validates a file and returns it as it would be stored.
    pub(crate) fn diff(
        &self,
        DiffArguments { file, revision, from, exit_code, common }: DiffArguments,
        read: impl FnOnce(&Path, &Common) -> Result<PolicyFile, Failure>,
    ) -> Result<(), Failure> {
        let file = file.map(|path| read(&path, &common)).transpose()?;
        let new = match &file {
            Some(file) => PolicyResponse { document: Some(file.text.clone()), ..PolicyResponse::default() },
            None => self.fetch(revision, &common)?,
        };
        let old = match (from, revision) {
            (None, Some(revision)) => self.replaced_by(revision, &common)?,
            _ => self.fetch(from, &common)?,
        };
        let [before, after] = [&old, &new].map(|policy| policy.document.as_deref().unwrap_or_default());
        let (lines, stale) = (diff::lines(before, after), old.stale || new.stale);
        let warnings =
            file.as_ref().filter(|_| !stale).map(|file| self.warnings(file, &common)).unwrap_or_default();
        let printed = match common.output {
            Output::Json => print_json(&serde_json::json!({
                "revision": old.revision,
                "differs": !lines.is_empty(),
                "lines": lines,
                "warnings": warnings,
                "stale": stale,
            })),
            Output::Table if lines.is_empty() => Ok(()),
            Output::Table if file.is_some() => print_line(&lines.join("\n")),
            Output::Table => print_line(&diff::unified(before, after).join("\n")),
        };
        if common.output == Output::Table {
            print_warnings(&warnings);
        }
        if exit_code && !stale && !lines.is_empty() {
            return Err(Failure::Failed("the policies differ".to_owned()).after(printed));
        }
        self.finish(printed, stale)
    }

    /// Returns the revision before `revision`, or an empty policy if there is none.
    fn replaced_by(&self, revision: u64, common: &Common) -> Result<PolicyResponse, Failure> {
        let history = common.call((self.kind.history)())?;
        let Some(before) = history.before(revision) else {
            note(&format!("no revision before {revision} is kept, so all of its lines are shown as added"));
            return Ok(PolicyResponse { stale: history.stale, ..PolicyResponse::default() });
        };
        Ok(PolicyResponse { stale: history.stale, ..self.fetch(Some(before), common)? })
    }
}
