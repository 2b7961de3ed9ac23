//! How much reclaiming would free, and why the rest of what is unused stays. Everything here blocks.

use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::{Digest, Reference, RepoName};

use super::Settings;
use super::unused::due_before;

/// Some blobs, each counted once.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Amount {
    /// How many.
    pub blobs: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// The blobs that some repository has no use for, by what becomes of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// They go with the next run.
    pub due: Amount,
    /// Deleted manifests have them, which can still be put back.
    pub undo: Amount,
    /// Their grace is not over: a manifest may still come.
    pub waiting: Amount,
    /// Another repository uses them.
    pub shared: Amount,
    /// What can be put back, by repository.
    pub undoable: BTreeMap<RepoName, Undoable>,
    /// Garbage collection is paused until the metadata is migrated. Meanwhile foreign layers may be counted as unused.
    #[serde(default)]
    pub migration_pending: bool,
    /// The log index of this report.
    pub log_id: u64,
}

/// What can be put back in one repository.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Undoable {
    /// Deleted manifests.
    pub manifests: u64,
    /// Moves and deletions of tags.
    pub tags: u64,
}

impl Amount {
    pub(super) fn add(&mut self, view: &View, blob: &Digest) -> Result<(), StateError> {
        if let Some(row) = view.blob(blob)? {
            self.blobs += 1;
            self.bytes += row.size;
        }
        Ok(())
    }
}

impl Report {
    /// Reads the indexes. Until they are made after an upgrade, it reads all links and blobs.
    pub fn of(view: &View, settings: Settings) -> Result<Report, StateError> {
        let mut report = Report {
            log_id: view.applied()?,
            migration_pending: !view.are_layers_migrated()?,
            ..Report::default()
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
            Page::all(
                |from| if is_indexed { view.unused_links(from) } else { view.search_unused_links(from) },
            );
        let blobs =
            Page::all(
                |from| if is_indexed { view.unlinked_blobs(from) } else { view.search_unlinked_blobs(from) },
            );
        let mut counted = HashSet::new();
        for link in links {
            let link = link?;
            if counted.insert(link.digest) {
                report.fate(view, &link.digest, link.since, before)?.add(view, &link.digest)?;
            }
        }
        for blob in blobs {
            let blob = blob?;
            report.fate(view, &blob.digest, blob.since, before)?.add(view, &blob.digest)?;
        }
        Ok(report)
    }

    fn fate(
        &mut self,
        view: &View,
        blob: &Digest,
        mut since: u64,
        before: Option<u64>,
    ) -> Result<&mut Amount, StateError> {
        let mut is_awaited = false;
        for repo in view.repos_of(blob)? {
            if view.in_use(&repo, blob)? {
                return Ok(&mut self.shared);
            }
            let Some(link) = view.link(&repo, blob)? else { continue };
            is_awaited |= Some(link.wanted_at) >= before && !view.is_released(&repo, blob, &link)?;
            since = since.max(link.wanted_at);
        }
        for (repo, manifest) in view.deleted_with(blob)?.iter().filter(|_| !is_awaited) {
            if view.deleted(repo, manifest)?.is_some_and(|deleted| Some(deleted.change.time) >= before) {
                return Ok(&mut self.undo);
            }
        }
        Ok(if Some(since) < before { &mut self.due } else { &mut self.waiting })
    }
}
