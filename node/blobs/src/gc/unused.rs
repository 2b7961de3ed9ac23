//! Collects data that has been unreferenced for `gc.grace`: first undo history, then links, then blobs.
//!
//! Each is indexed by age, so a run reads little more than it deletes.

use trow_api_admin::types::gc::{BlobTotals, GcResult};
use trow_api_policy::retention::usage::unreferenced_blobs;
use trow_raft_state::{Position, StateError, View};
use trow_raft_types::limits::STEP;
use trow_raft_types::{Command, Digest, Rejection, RepoName};

use super::steps::{GcError, StepRunner};
use super::{GcMetrics, Settings, migration};

/// Indexes the links and blobs that became unreferenced at a lower feature level, unless already done.
pub async fn index(steps: &StepRunner) -> Result<(), GcError> {
    if steps.metadata.local().indexed_at()?.is_some() {
        return Ok(());
    }
    let mut next = Some(Position::default());
    while let Some(from) = next {
        let page = steps.read(move |view| view.search_unused_links(&from)).await?;
        let links: Vec<_> = page.items.into_iter().map(|link| (link.repo, link.digest)).collect();
        if !links.is_empty() {
            steps.commit(Command::IndexUnused { links, blobs: Vec::new(), is_last: false }).await?;
        }
        next = page.next;
    }
    next = Some(Position::default());
    while let Some(from) = next {
        let page = steps.read(move |view| view.search_unlinked_blobs(&from)).await?;
        let (blobs, is_last): (Vec<_>, _) =
            (page.items.iter().map(|blob| blob.digest).collect(), page.next.is_none());
        if !blobs.is_empty() || is_last {
            steps.commit(Command::IndexUnused { links: Vec::new(), blobs, is_last }).await?;
        }
        next = page.next;
    }
    tracing::info!("garbage collection starts after one gc.grace period");
    Ok(())
}

/// Returns the cluster time before which unreferenced data is due for collection. Returns `None` during the
/// first grace period after the upgrade that added garbage collection, and until all foreign layers are
/// referenced.
pub(crate) fn due_before(view: &View, settings: Settings) -> Result<Option<u64>, StateError> {
    if !view.are_layers_migrated()? {
        return Ok(None);
    }
    let (before, began) = (view.time()?.checked_sub(settings.grace_millis()), view.indexed_at()?);
    Ok(before.filter(|before| began.is_some_and(|began| began < *before)))
}

/// Collects all data that is due. With `give_up`, also collects data deleted up to that log index, regardless
/// of its age.
pub async fn collect(
    steps: &StepRunner,
    settings: Settings,
    meter: &GcMetrics,
    give_up: Option<u64>,
) -> Result<GcResult, GcError> {
    let mut reclaimed = GcResult::default();
    if !migration::run(steps).await? {
        return Ok(reclaimed);
    }
    let before = steps.read(move |view| due_before(view, settings)).await?;
    if expire_undo(steps, before, give_up).await? && collect_links(steps, before.unwrap_or_default()).await? {
        // Clients cannot request an unlinked blob, so none can depend on it.
        reclaimed.done = match give_up.map(|_| u64::MAX).or(before) {
            Some(before) => collect_blobs(steps, before, meter, &mut reclaimed).await?,
            None => true,
        };
    }
    Ok(reclaimed)
}

/// Removes the blobs of unfinished pushes from `repo`, and returns their number and size. A blob that nothing else
/// needs is collected immediately, because it no longer counts towards any limit.
pub async fn free_unreferenced(
    steps: &StepRunner,
    meter: &GcMetrics,
    repo: &RepoName,
) -> Result<BlobTotals, GcError> {
    let (name, mut freed) = (repo.clone(), BlobTotals::default());
    // Until the migration is complete, layers with `urls` look unreferenced.
    if !migration::run(steps).await? {
        return Ok(freed);
    }
    let (found, is_restoring) =
        steps.read(move |view| Ok((unreferenced_blobs(view, &name)?, view.is_restoring()?))).await?;
    if is_restoring {
        return Err(Rejection::Restoring.into());
    }
    for some in found.chunks(STEP) {
        let blobs: Vec<Digest> = some.iter().map(|(digest, _)| *digest).collect();
        // Both commands skip blobs that are in use by now.
        steps
            .commit(Command::DeleteMany { repo: repo.clone(), manifests: Vec::new(), links: blobs.clone() })
            .await?;
        steps.commit(Command::Reclaim { links: Vec::new(), blobs, before: u64::MAX }).await?;
        let view = steps.metadata.local();
        for (digest, size) in some {
            if view.link(repo, digest)?.is_none() {
                (freed.blobs, freed.bytes) = (freed.blobs + 1, freed.bytes + size);
            }
            if view.blob(digest)?.is_none() {
                meter.record_collected(*size);
            }
        }
    }
    Ok(freed)
}

/// Discards expired undo history. Like the next two functions, returns false if the time limit expires.
async fn expire_undo(steps: &StepRunner, before: Option<u64>, give_up: Option<u64>) -> Result<bool, GcError> {
    loop {
        let oldest = steps.read(|view| view.undoable(&Position::default())).await?.items;
        let due =
            oldest.iter().rfind(|one| Some(one.since.time) < before || Some(one.since.index) <= give_up);
        let Some(last) = due else { return Ok(true) };
        steps.commit(Command::GiveUpUndo { through: last.since.index }).await?;
        if steps.is_time_up() {
            return Ok(false);
        }
    }
}

async fn collect_links(steps: &StepRunner, before: u64) -> Result<bool, GcError> {
    let mut next = Some(Position::default());
    while let Some(from) = next {
        let page = steps.read(move |view| view.unused_links(&from)).await?;
        let due = page.items.into_iter().filter(|link| link.since < before);
        let links: Vec<_> = due.map(|link| (link.repo, link.digest)).collect();
        if links.is_empty() {
            break;
        }
        steps.commit(Command::Reclaim { links, blobs: Vec::new(), before }).await?;
        if steps.is_time_up() {
            return Ok(false);
        }
        next = page.next;
    }
    Ok(true)
}

async fn collect_blobs(
    steps: &StepRunner,
    before: u64,
    meter: &GcMetrics,
    reclaimed: &mut GcResult,
) -> Result<bool, GcError> {
    let mut next = Some(Position::default());
    while let Some(from) = next {
        let due;
        (due, next) = steps.read(move |view| due_blobs(view, &from, before)).await?;
        if due.is_empty() {
            continue;
        }
        let blobs = due.iter().map(|(digest, _)| *digest).collect();
        steps.commit(Command::Reclaim { links: Vec::new(), blobs, before }).await?;
        let view = steps.metadata.local();
        for (digest, size) in due {
            if view.blob(&digest)?.is_none() {
                reclaimed.blobs += 1;
                reclaimed.bytes += size;
                meter.record_collected(size);
            }
        }
        if steps.is_time_up() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Blobs with their sizes, and the position of the next page.
type DueBlobs = (Vec<(Digest, u64)>, Option<Position>);

pub(crate) fn due_blobs(view: &View, from: &Position, before: u64) -> Result<DueBlobs, StateError> {
    if !view.backups()?.is_empty() {
        return Ok((Vec::new(), None));
    }
    let (page, mut due) = (view.unlinked_blobs(from)?, Vec::new());
    for blob in page.items {
        if blob.since > before {
            return Ok((due, None));
        }
        if view.deleted_with(&blob.digest)?.is_empty() {
            due.extend(view.blob(&blob.digest)?.map(|row| (blob.digest, row.size)));
        }
    }
    Ok((due, page.next))
}
