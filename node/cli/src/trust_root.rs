//! `trow trust-root`: manages the trust roots for keyless signatures.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::trust_root::{
    DeleteTrustRoot, GetTrustRoot, ImportTrustRoot, ListTrustRoots, RefreshTrustRoots,
};
use trow_api_admin::types::cooldown::period;
use trow_api_admin::types::trust_root::{RefreshedRoot, TrustRootChange, TrustRootDocument, TrustRootList};
use trow_api_policy::signature::sigstore::ROOT_MAX;

use super::common::Common;
use super::failure::Failure;
use super::output::{note, print};
use super::policy_commands::file;
use super::table::Table;

/// `trow trust-root`.
#[derive(Debug, Subcommand)]
pub enum TrustRoot {
    /// List the trust roots and their ages
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Write a root's trusted_root.json, for example to carry it into an air gap
    Export {
        /// Name of the root, such as sigstore
        name: String,
        /// File to write, or - for standard output
        file: PathBuf,
        #[command(flatten)]
        common: Common,
    },
    /// Store a trusted_root.json, or one on each line; under the name of a built-in root, it replaces that root and stops its refreshes
    Import {
        /// Name that an identity's trustRoot refers to
        name: String,
        /// File to read, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        common: Common,
    },
    /// Delete a stored root; a built-in root with the same name applies again
    Delete {
        /// Name of the root
        name: String,
        #[command(flatten)]
        common: Common,
    },
    /// Update the built-in roots from their TUF repositories now
    Refresh {
        #[command(flatten)]
        common: Common,
    },
}

impl TrustRoot {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            TrustRoot::List { common } => {
                let list = common.call(ListTrustRoots {})?;
                if list.stale {
                    note(&"the list may be outdated, because no quorum confirmed it");
                }
                common.print(&list, format_list)
            }
            TrustRoot::Export { name, file, common } => {
                export(&common.call(GetTrustRoot { name })?.document, &file)
            }
            TrustRoot::Import { name, file: path, common } => {
                let document = file::read(&path)?;
                if document.len() > ROOT_MAX {
                    return Err(Failure::Usage(format!(
                        "{}: a trust root must not exceed {ROOT_MAX} bytes",
                        file::name(&path)
                    )));
                }
                let call = Call::json(ImportTrustRoot { name }, &TrustRootDocument { document });
                report(&common.call(call)?, "imported", &common)
            }
            TrustRoot::Delete { name, common } => {
                report(&common.call(DeleteTrustRoot { name })?, "deleted", &common)
            }
            TrustRoot::Refresh { common } => refresh(&common),
        }
    }
}

fn export(document: &str, file: &Path) -> Result<(), Failure> {
    match file.to_str() {
        Some("-") => print(document.as_bytes()),
        _ => std::fs::write(file, document)
            .map_err(|why| Failure::Failed(format!("failed to write {}: {why}", file.display()))),
    }
}

fn report(done: &TrustRootChange, verb: &str, common: &Common) -> Result<(), Failure> {
    done.warnings.iter().for_each(|warning| note(warning));
    common.print(done, |done| format!("trust root {} {verb}", done.name))
}

fn refresh(common: &Common) -> Result<(), Failure> {
    let done = common.call(RefreshTrustRoots {})?;
    let line = |RefreshedRoot { name, has_changed, error }: &RefreshedRoot| match error {
        Some(why) => format!("{name}: failed: {why}"),
        None => format!("{name}: {}", if *has_changed { "updated" } else { "up to date" }),
    };
    common.print(&done, |done| match done.roots.is_empty() {
        true => "nothing to refresh: imports have replaced the built-in roots".to_owned(),
        false => done.roots.iter().map(line).collect::<Vec<_>>().join("\n"),
    })?;
    match done.roots.iter().any(|root| root.error.is_some()) {
        true => Err(Failure::Failed(
            "a trust root was not refreshed, and its previous version stays in effect".to_owned(),
        )),
        false => Ok(()),
    }
}

fn format_list(list: &TrustRootList) -> String {
    let mut table = Table::new(["NAME", "SOURCE", "AGE", "USED", "DIGEST"]).droppable(&["DIGEST"]);
    for root in &list.roots {
        let used = if root.is_used { "yes" } else { "no" }.to_owned();
        table.row([
            root.name.clone(),
            root.source.clone(),
            period(Some(root.age_ms)),
            used,
            format!("{:.19}", root.digest.to_string()),
        ]);
    }
    table.to_string()
}
