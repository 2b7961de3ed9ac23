//! `trow gc`: inspects and runs garbage collection.

mod files;

use clap::Subcommand;
use indicatif::ProgressBar;
use serde::Serialize;
use trow_api_admin::endpoints::repository::ListQuotas;
use trow_api_admin::endpoints::storage::CountUntagged;
use trow_api_admin::endpoints::storage::GetGcStatus;
use trow_api_admin::endpoints::storage::RunGc;
use trow_api_admin::text::{human_bytes, human_duration, pluralize};
use trow_api_admin::types::gc::{DeletedFiles, GcReport, GcResult, GcStatus, MemberFiles, UntaggedUsage};
use trow_api_admin::types::status::ClusterStatus;

use super::client::Client;
use super::common::Common;
use super::failure::Failure;
use super::output::note;
use super::table::Table;

const RULE: &str = "  version: 1
  mode: delete
  delete:
    - { repos: [\"**\"], untagged: true, unless: { pushed: 7d, pulled: 30d } }";

/// `trow gc`.
#[derive(Debug, Subcommand)]
pub enum Gc {
    /// Show how much space can be freed, and why other unreferenced blobs are kept
    Status {
        #[command(flatten)]
        common: Common,
    },
    /// Run garbage collection now instead of waiting for gc.interval
    Run {
        /// Show how much would be deleted
        #[arg(long)]
        dry_run: bool,
        /// Skip the grace period: also permanently delete restorable images, unknown files and abandoned uploads
        #[arg(long)]
        now: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Release the hold of a backup that was killed, so that garbage collection resumes
    ReleaseHold(super::backup::hold::ReleaseHold),
}

impl Gc {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Gc::Status { common } => common.print(&common.call(GetGcStatus {})?, status),
            Gc::ReleaseHold(release) => release.run(),
            Gc::Run { dry_run, now, common } => run(&common, dry_run, now),
        }
    }
}

/// The result of `trow gc run`, or with `--dry-run` the expected one.
#[derive(Serialize)]
struct Run {
    #[serde(flatten)]
    collected: GcResult,
    /// The files that `--now` deleted on all nodes, other than those of collected blobs.
    deleted: DeletedFiles,
    /// The files remaining on each node.
    nodes: Vec<MemberFiles>,
}

fn run(common: &Common, dry_run: bool, now: bool) -> Result<(), Failure> {
    let gc: GcStatus = common.call(GetGcStatus {})?;
    let GcReport { due, undo, log_id, .. } = gc.report;
    let (mut expected, mut request) =
        (GcResult { blobs: due.blobs, bytes: due.bytes, done: false }, RunGc::default());
    if now && !(dry_run && gc.report.migration_pending) {
        (expected.blobs, expected.bytes) = (due.blobs + undo.blobs, due.bytes + undo.bytes);
        // Anything deleted after this listing remains restorable.
        request.give_up = Some(log_id);
        if !gc.report.undoable.is_empty() {
            note(&format_args!("--now permanently deletes the following:\n{}", undoable(&gc.report)));
        }
        // Earlier versions have no such endpoint, and do not free these blobs.
        let quotas = common.call(ListQuotas::default()).map(|list| list.quotas).unwrap_or_default();
        for quota in quotas.iter().filter(|quota| quota.unreferenced >= quota.size.max(1)) {
            let (size, repos) = (human_bytes(quota.unreferenced), quota.repos.join(", "));
            note(&format_args!(
                "--now also frees {size} of unfinished pushes that block the quota of {repos}"
            ));
        }
    }
    let amount = |of: &GcResult| format!("{} ({})", pluralize(of.blobs, "blob"), human_bytes(of.bytes));
    let unknown =
        files::total(
            &gc.nodes,
            |files| if files.keeps_collected { Default::default() } else { files.unknown },
        );
    if dry_run {
        let deleted =
            DeletedFiles { unknown: if now { unknown } else { Default::default() }, ..Default::default() };
        let also = if now {
            format!("; {} would be deleted", files::describe(unknown, "unknown"))
        } else {
            String::new()
        };
        let run = Run { collected: expected, deleted, nodes: gc.nodes.clone() };
        return common.print(&run, |run| {
            format!("{} would be collected{also}\n\n{}", amount(&run.collected), status(&gc))
        });
    }
    if now && unknown.files > 0 {
        note(&format_args!(
            "with --now, {} will be deleted permanently",
            files::describe(unknown, "unknown")
        ));
    }
    let (mut deleted, mut nodes) = (DeletedFiles::default(), gc.nodes);
    // A server of an earlier version reports no nodes, and does not have this route.
    let deletes_unknown = now && !nodes.is_empty();
    if deletes_unknown {
        nodes = files::delete_unknown(common, &mut deleted)?;
    }
    let files = |nodes: &[MemberFiles], deleted: DeletedFiles| {
        let deleted = if deletes_unknown { files::deleted(deleted) } else { Vec::new() };
        [deleted, files::remaining(nodes)].concat()
    };
    let all = collect(common, &request, expected.blobs).inspect_err(|_| {
        if deletes_unknown {
            note(&files(&nodes, deleted).join("\n"));
        }
    })?;
    if !nodes.is_empty() {
        nodes = files::wait_for_deletion(common, nodes, all.blobs > 0);
    }
    common.print(&Run { collected: all, deleted, nodes }, |run| {
        let mut lines = vec![match all.blobs {
            0 if run.deleted == DeletedFiles::default() => {
                "nothing to collect; see `trow gc status` for details".to_owned()
            }
            0 => "no blobs to collect".to_owned(),
            _ if files::are_deleted(&run.nodes) => {
                format!("collected {}; all nodes have deleted the files", amount(&all))
            }
            _ => {
                format!("collected {} in the metadata; not all nodes have freed the space yet", amount(&all))
            }
        }];
        lines.extend(files(&run.nodes, run.deleted));
        lines.join("\n")
    })
}

/// Repeats the request to `path` until nothing more is due.
fn collect(common: &Common, request: &RunGc, expected: u64) -> Result<GcResult, Failure> {
    let (bar, mut all) = (ProgressBar::new(expected), GcResult::default());
    while !all.done {
        bar.set_position(all.blobs);
        let more: GcResult = common.call(request.clone())?;
        all = GcResult { blobs: all.blobs + more.blobs, bytes: all.bytes + more.bytes, done: more.done };
    }
    Ok(all)
}

fn status(gc: &GcStatus) -> String {
    let (report, grace) = (&gc.report, human_duration(gc.grace_ms));
    let when = match (gc.begins_in_ms, gc.interval_ms) {
        _ if gc.restoring => {
            "a restore is running: garbage collection is paused until it finishes".to_owned()
        }
        _ if gc.backups > 0 => {
            "a backup is running: garbage collection is paused until it finishes".to_owned()
        }
        (None, _) => {
            format!(
                "garbage collection starts {grace} after the upgrade is finished, see `trow cluster upgrade`"
            )
        }
        _ if report.migration_pending => {
            "garbage collection is paused until the metadata is migrated, which happens \
             after the upgrade is finished: see `trow cluster upgrade`"
                .to_owned()
        }
        (_, 0) => "automatic garbage collection is disabled because gc.interval is 0".to_owned(),
        (Some(0), interval) => {
            format!(
                "garbage collection runs every {} and deletes blobs that have been unreferenced for {grace}",
                human_duration(interval)
            )
        }
        (Some(left), _) => {
            format!("garbage collection starts in {}, after the first gc.grace period", human_duration(left))
        }
    };
    let mut table = Table::new(["UNREFERENCED", "BLOBS", "SIZE", ""]);
    for (name, amount, why) in [
        ("due", report.due, "will be collected by the next run"),
        ("undo", report.undo, "kept for undelete; `trow gc run --now` collects them"),
        ("waiting", report.waiting, "in their grace period"),
        ("shared", report.shared, "still used by another repository"),
    ] {
        table.row([name.to_owned(), amount.blobs.to_string(), human_bytes(amount.bytes), why.to_owned()]);
    }
    let undoable =
        if report.undoable.is_empty() { String::new() } else { format!("\n\n{}", undoable(report)) };
    format!("{when}\n\n{table}{undoable}\n\n{}{}", files::status(&gc.nodes), untagged(gc.untagged))
}

fn undoable(report: &GcReport) -> Table {
    let mut table = Table::new(["KEPT FOR UNDO", "MANIFESTS", "TAG CHANGES"]);
    for (repo, kept) in &report.undoable {
        table.row([repo.to_string(), kept.manifests.to_string(), kept.tags.to_string()]);
    }
    table
}

fn untagged(untagged: Option<UntaggedUsage>) -> String {
    match untagged {
        None => "\n\nuntagged manifests are still being counted: try again later".to_owned(),
        Some(UntaggedUsage { held, .. }) if held.blobs == 0 => String::new(),
        Some(UntaggedUsage { manifests, held }) => {
            let (size, manifests) = (human_bytes(held.bytes), pluralize(manifests, "untagged manifest"));
            format!(
                "\n\n{size} are used by {manifests}. To delete old ones, pass this policy to `trow retention \
                 set`:\n{RULE}"
            )
        }
    }
}

/// Returns the advice that `trow cluster status` adds when a disk is at least 80% full.
pub(crate) async fn advice(client: &Client, status: &ClusterStatus) -> String {
    if !status.members.iter().filter_map(|member| member.disk).any(|disk| disk.free <= disk.total / 5) {
        return String::new();
    }
    // A node of an earlier version does not have this route.
    client.call(CountUntagged {}).await.map(untagged).unwrap_or_default()
}
