//! Reports how much garbage collection would free, and why other unreferenced blobs are kept.
//! All functions block.

use std::collections::HashSet;

use trow_api_admin::types::gc::{BlobTotals, GcReport};
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::{Digest, Reference};

use super::Settings;
use super::unused::due_before;

pub(super) fn add_blob(amount: &mut BlobTotals, view: &View, blob: &Digest) -> Result<(), StateError> {
    if let Some(row) = view.blob(blob)? {
        amount.blobs += 1;
        amount.bytes += row.size;
    }
    Ok(())
}

/// Builds the report from the indexes. After an upgrade, it scans all links and blobs until they exist.
pub fn compute(view: &View, settings: Settings) -> Result<GcReport, StateError> {
    let mut report = GcReport {
        log_id: view.applied()?,
        migration_pending: !view.are_layers_migrated()?,
        ..GcReport::default()
    };
    for one in Page::all(|from| view.undoable(from)) {
        let one = one?;
        let counts = report.undoable.entry(one.repo).or_default();
        match one.reference {
            Reference::Digest(_) => counts.manifests += 1,
            Reference::Tag(_) => counts.tags += 1,
        }
    }
    let (before, is_indexed) = (due_before(view, settings)?, view.indexed_at()?.is_some());
    let links =
        Page::all(|from| if is_indexed { view.unused_links(from) } else { view.search_unused_links(from) });
    let blobs =
        Page::all(
            |from| if is_indexed { view.unlinked_blobs(from) } else { view.search_unlinked_blobs(from) },
        );
    let mut counted = HashSet::new();
    for link in links {
        let link = link?;
        if counted.insert(link.digest) {
            add_blob(category(&mut report, view, &link.digest, link.since, before)?, view, &link.digest)?;
        }
    }
    for blob in blobs {
        let blob = blob?;
        add_blob(category(&mut report, view, &blob.digest, blob.since, before)?, view, &blob.digest)?;
    }
    Ok(report)
}

fn category<'r>(
    report: &'r mut GcReport,
    view: &View,
    blob: &Digest,
    mut since: u64,
    before: Option<u64>,
) -> Result<&'r mut BlobTotals, StateError> {
    let mut is_awaited = false;
    for repo in view.repos_of(blob)? {
        if view.in_use(&repo, blob)? {
            return Ok(&mut report.shared);
        }
        let Some(link) = view.link(&repo, blob)? else { continue };
        is_awaited |= Some(link.wanted_at) >= before && !view.is_released(&repo, blob, &link)?;
        since = since.max(link.wanted_at);
    }
    for (repo, manifest) in view.deleted_with(blob)?.iter().filter(|_| !is_awaited) {
        if view.deleted(repo, manifest)?.is_some_and(|deleted| Some(deleted.change.time) >= before) {
            return Ok(&mut report.undo);
        }
    }
    Ok(if Some(since) < before { &mut report.due } else { &mut report.waiting })
}
