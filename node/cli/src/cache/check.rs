//! `trow cache check`: would the workloads start during an outage of their upstream registries?

use trow_api_admin::endpoints::cache::CheckCache;
use trow_api_admin::types::cache_check::{CacheCheck, CacheProblem};

use crate::common::Common;
use crate::failure::Failure;
use crate::output::{Output, note, print_json, print_line};
use crate::table::Table;

/// The number of workloads that the table names for an image.
const WORKLOADS_SHOWN: usize = 3;

pub(super) fn run(common: &Common) -> Result<(), Failure> {
    let check = common.call(CheckCache {})?;
    let printed = match common.output {
        Output::Json => print_json(&check),
        Output::Table if check.complete => print_line(&check.summary()),
        Output::Table if check.images.is_empty() => Ok(()),
        Output::Table => print_line(&table(&check).to_string()),
    };
    match failure(&check, "run `trow warm --running` to fetch them") {
        Some(failure) => Err(failure.after(printed)),
        None => printed,
    }
}

/// Returns the error for a check that has not passed, and prints its caveats.
pub(crate) fn failure(check: &CacheCheck, remedy: &str) -> Option<Failure> {
    if check.images.is_empty() {
        return (!check.complete).then(|| Failure::Failed(check.summary()));
    }
    check.unknown.iter().for_each(|why| note(&format_args!("warning: {why}")));
    if check.has_unreachable_nodes {
        note(&"warning: some Trow nodes are unreachable, and may have the missing blobs");
    }
    let grant = check.images.iter().any(|image| image.problem == CacheProblem::Unauthorized);
    let grant = if grant { ", and grant the Kubernetes nodes the images that require a login" } else { "" };
    Some(Failure::Failed(format!("{}: {remedy}{grant}", check.summary())))
}

fn table(check: &CacheCheck) -> Table {
    let mut table =
        Table::new(["IMAGE", "PLATFORMS", "PROBLEM", "WORKLOADS"]).droppable(&["PLATFORMS", "WORKLOADS"]);
    for image in &check.images {
        let (shown, rest) = image.workloads.split_at(image.workloads.len().min(WORKLOADS_SHOWN));
        let workloads = shown.join(", ") + if rest.is_empty() { "" } else { " and others" };
        table.row([image.image.clone(), image.platforms.join(","), image.reason.clone(), workloads]);
    }
    table
}
