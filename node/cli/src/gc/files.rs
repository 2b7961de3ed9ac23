//! The part of `trow gc` about the files on each node: pending deletions, unknown files and the quarantine.

use std::time::{Duration, Instant};

use trow_api_admin::endpoints::storage::{DeleteUnknownFiles, ListGcFiles};
use trow_api_admin::text::{human_bytes, human_duration, pluralize};
use trow_api_admin::types::file_count::FileCount;
use trow_api_admin::types::gc::{DeletedFiles, FilesReport, MemberFiles};

use crate::common::Common;
use crate::failure::Failure;
use crate::table::Table;

/// How long `trow gc run` waits for the nodes to delete the files. A recently pushed blob needs two fences, 3 s apart.
const WAIT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(500);

const OLD_SERVER: &str = "the server runs an older version, which does not report the files on the nodes";

/// Deletes the unknown files on all nodes, and adds them to `deleted`. Returns the latest reports.
pub(super) fn delete_unknown(
    common: &Common,
    deleted: &mut DeletedFiles,
) -> Result<Vec<MemberFiles>, Failure> {
    loop {
        let nodes: Vec<MemberFiles> = common.call(DeleteUnknownFiles {})?;
        deleted.unknown += total(&nodes, |files| files.deleted.unknown);
        deleted.quarantined += total(&nodes, |files| files.deleted.quarantined);
        deleted.uploads += total(&nodes, |files| files.deleted.uploads);
        // A node works for a few seconds per request.
        let has_more = |files: &FilesReport| {
            files.deleted != DeletedFiles::default() && files.unknown.files + files.quarantined.files > 0
        };
        if !reports(&nodes).any(has_more) {
            return Ok(nodes);
        }
    }
}

/// Waits briefly for the reachable nodes to delete the files of collected blobs. Returns their latest reports.
/// `is_outdated` means that blobs were collected after the reports in `nodes`.
pub(super) fn wait_for_deletion(
    common: &Common,
    mut nodes: Vec<MemberFiles>,
    is_outdated: bool,
) -> Vec<MemberFiles> {
    let is_deleting = |files: &FilesReport| files.pending.files > 0 && files.error.is_none();
    let (until, mut is_outdated) = (Instant::now() + WAIT, is_outdated);
    while std::mem::take(&mut is_outdated) || (reports(&nodes).any(is_deleting) && Instant::now() < until) {
        std::thread::sleep(POLL);
        match common.call(ListGcFiles {}) {
            Ok(latest) => nodes = latest,
            // The collection is committed, so the command has not failed. Only the state of the files is unknown.
            Err(_) => nodes.iter_mut().for_each(|node| node.files = None),
        }
    }
    nodes
}

/// Returns whether every node has confirmed that it has no file of a collected blob.
pub(super) fn are_deleted(nodes: &[MemberFiles]) -> bool {
    let is_done = |files: &FilesReport| files.complete && files.pending.files == 0 && !files.keeps_collected;
    !nodes.is_empty() && nodes.iter().all(|node| node.files.as_ref().is_some_and(is_done))
}

/// Sums a count over the nodes that reported.
pub(super) fn total(nodes: &[MemberFiles], count: impl Fn(&FilesReport) -> FileCount) -> FileCount {
    let mut total = FileCount::default();
    reports(nodes).for_each(|files| total += count(files));
    total
}

/// Formats a count, such as `3 unknown files (1.2 MiB)`.
pub(super) fn describe(count: FileCount, kind: &str) -> String {
    format!("{} ({})", pluralize(count.files, &format!("{kind} file")), human_bytes(count.bytes))
}

/// Formats the files that `--now` deleted.
pub(super) fn deleted(DeletedFiles { unknown, quarantined, uploads }: DeletedFiles) -> Vec<String> {
    let mut lines = vec![format!("deleted {}", describe(unknown, "unknown"))];
    lines
        .extend((quarantined.files > 0).then(|| format!("deleted {}", describe(quarantined, "quarantined"))));
    lines.extend((uploads.files > 0).then(|| format!("deleted {}", describe(uploads, "abandoned upload"))));
    lines
}

/// Formats the files section of `trow gc status`.
pub(super) fn status(nodes: &[MemberFiles]) -> String {
    if nodes.is_empty() {
        return OLD_SERVER.to_owned();
    }
    let mut table = Table::new(["NODE", "PENDING DELETION", "UNKNOWN", "QUARANTINED"]);
    for MemberFiles { name, files, .. } in nodes {
        let cell = |count: fn(&FilesReport) -> FileCount| {
            files.as_ref().map_or("?".to_owned(), |it| count(it).to_string())
        };
        table.row([name.clone(), cell(|it| it.pending), cell(|it| it.unknown), cell(|it| it.quarantined)]);
    }
    let mut lines = vec![table.to_string()];
    lines.extend(remaining(nodes));
    if total(nodes, |files| files.unknown).files > 0 {
        lines.push(
            "The metadata does not list unknown files. After a recovery or a restore they may be the last copies of images.\n\
             They are deleted after gc.grace, or immediately by `trow gc run --now`."
                .to_owned(),
        );
    }
    lines.join("\n")
}

/// Returns one line for each unfinished or unknown item.
pub(super) fn remaining(nodes: &[MemberFiles]) -> Vec<String> {
    let mut lines = Vec::from_iter(nodes.is_empty().then(|| OLD_SERVER.to_owned()));
    for MemberFiles { name, files, too_old, .. } in nodes {
        let Some(files) = files else {
            lines.push(match too_old {
                true => format!("{name} runs an older version: its files were not checked, and it does not keep unknown files"),
                false => format!("{name} is unreachable: its files were not checked, and may still take up space"),
            });
            continue;
        };
        if let Some(error) = &files.error {
            lines.push(format!("{name} cannot delete files: {error}"));
        }
        if files.pending.files > 0 {
            lines.push(format!("{name} has not yet deleted {} of collected blobs", files.pending));
        }
        if let Some(left) = files.unknown_expires_in_ms {
            let (unknown, left) = (describe(files.unknown, "unknown"), human_duration(left));
            lines.push(format!("{name} keeps {unknown}; the grace period of the oldest ends in {left}"));
        }
        if files.keeps_collected {
            lines.push(format!("{name} has unrecovered changes in raft.before, so it keeps collected and unknown files for gc.grace, \
                 even with --now; run `trow salvage` and `trow discard` there"));
        }
        if !files.complete {
            lines.push(format!("{name} is still catching up or scanning its disk, and may have more files"));
        }
    }
    lines
}

fn reports(nodes: &[MemberFiles]) -> impl Iterator<Item = &FilesReport> {
    nodes.iter().filter_map(|node| node.files.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_counts_as_freed_only_if_every_node_says_so() {
        let node = |files, too_old| MemberFiles { id: String::new(), name: "n2".to_owned(), files, too_old };
        let done = FilesReport { complete: true, ..FilesReport::default() };
        let pending = FilesReport { pending: FileCount { files: 2, bytes: 10 }, ..done.clone() };
        assert!(are_deleted(&[node(Some(done.clone()), false)]) && !are_deleted(&[]));
        for (other, text) in [
            (node(None, false), "n2 is unreachable"),
            (node(None, true), "n2 runs an older version"),
            (node(Some(pending), false), "n2 has not yet deleted 2 files"),
            (node(Some(FilesReport::default()), false), "n2 is still catching up"),
        ] {
            let nodes = [node(Some(done.clone()), false), other];
            assert!(!are_deleted(&nodes), "{text}");
            assert!(remaining(&nodes).concat().starts_with(text), "{text}");
        }
    }
}
