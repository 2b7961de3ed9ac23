//! The leader's job that deletes results, requests and artifacts that are no longer needed.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use trow_api_oci::records::Record as _;
use trow_raft_consensus::{Job, Metadata, blocking};
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::command::{SCAN_LEVEL, SYSTEM};
use trow_raft_types::limits::{RECORD_CHANGES_MAX, STEP};
use trow_raft_types::{Command, Digest, RecordChange, clock};

use crate::ScanError;
use crate::artifact::{REPO, SHARED_CONFIG, accepted};
use crate::pulled::Pulled;
use crate::records::{DAY, MINUTE, ScanRequest, ScanResult};

/// The schedule. The job also runs while scanning is disabled, so that no result outlives its image.
pub const JOB: Job =
    Job { name: "delete unused scan results", interval: Duration::from_secs(600), level: SCAN_LEVEL };
/// How long an artifact may wait for the result that names it.
const ARTIFACT_GRACE: u64 = 60 * MINUTE;
/// The maximum number of blobs in one purge.
const PURGE_BATCH: usize = 5000;

/// Runs the job once.
///
/// # Errors
/// Fails if there is no quorum, or if a record has changed in the meantime.
pub async fn run(metadata: &Metadata) -> Result<(), ScanError> {
    run_at(metadata, clock::now()).await
}

pub(crate) async fn run_at(metadata: &Metadata, now: u64) -> Result<(), ScanError> {
    let view = metadata.local();
    let (records, artifacts) = blocking(move || unused(&view, now)).await?;
    for some in records.chunks(RECORD_CHANGES_MAX) {
        accepted(
            metadata.propose(SYSTEM, Command::ChangeRecords { changes: some.to_vec(), audit: None }).await?,
        )?;
    }
    // If a result has started to name one of these, its manifest is scanned again.
    for some in artifacts.chunks(STEP) {
        let delete = Command::DeleteMany { repo: REPO.clone(), manifests: some.to_vec(), links: Vec::new() };
        accepted(metadata.propose(SYSTEM, delete).await?)?;
    }
    // They are recreated by a new scan. Until they are gone, the cluster reports lost data and backups are incomplete.
    let view = metadata.local();
    for purge in blocking(move || lost(&view)).await? {
        accepted(metadata.propose(SYSTEM, purge).await?)?;
    }
    Ok(())
}

/// Returns the purges of the lost SBOMs and reports that no other repository has. They are batched, because each purge
/// restarts a running backup.
pub(crate) fn lost(view: &View) -> Result<Vec<Command>, StateError> {
    if view.lost_count()? == 0 {
        return Ok(Vec::new());
    }
    let mut blobs = BTreeSet::new();
    for (digest, _) in view.deleted_in(&REPO)? {
        blobs.extend(view.deleted(&REPO, &digest)?.into_iter().flat_map(|it| it.manifest.blobs));
    }
    for row in Page::all(|from| view.links_of(&REPO, from)) {
        blobs.insert(row?.0);
    }
    // Purging it would remove intact results.
    blobs.remove(&Digest::sha256(&SHARED_CONFIG));
    let mut lost = Vec::new();
    for blob in blobs {
        if view.blob(&blob)?.is_some_and(|row| row.lost)
            && view.repos_of(&blob)?.iter().all(|repo| *repo == *REPO)
        {
            let manifests = view.manifests_referencing(&blob)?;
            if manifests.iter().all(|(repo, _)| *repo == *REPO) {
                lost.push((blob, manifests));
            }
        }
    }
    let purge = |batch: &[(Digest, Vec<_>)]| Command::Purge {
        manifests: Vec::from_iter(BTreeSet::from_iter(
            batch.iter().flat_map(|(_, manifests)| manifests.clone()),
        )),
        blobs: batch.iter().map(|(blob, _)| *blob).collect(),
    };
    Ok(lost.chunks(PURGE_BATCH).map(purge).collect())
}

fn unused(view: &View, now: u64) -> Result<(Vec<RecordChange>, Vec<Digest>), StateError> {
    let (mut results, mut removals, mut named) = (Vec::new(), Pulled::unused(view)?, HashSet::new());
    ScanResult::scan(view, |key, stored| {
        let is_backing_off = stored.value.scan.is_none() && stored.value.is_backing_off(now);
        results.push((
            key.to_owned(),
            stored.revision,
            stored.value.scan.map(|scan| scan.artifact),
            is_backing_off,
        ));
    })?;
    for (key, revision, artifact, is_backing_off) in results {
        // An upstream platform that failed to download has no manifest here.
        if is_backing_off || key.parse().map_or(Ok(true), |digest| view.has_manifest(&digest))? {
            named.extend(artifact);
        } else {
            removals.push(ScanResult::KIND.change(&key, revision, None));
        }
    }
    ScanRequest::scan(view, |key, stored| {
        let is_expired = now.saturating_sub(stored.value.at) > DAY;
        removals.extend(is_expired.then(|| ScanRequest::KIND.change(key, stored.revision, None)));
    })?;
    let mut artifacts = Vec::new();
    for row in Page::all(|from| view.manifests_of(&REPO, from)) {
        let (digest, row) = row?;
        artifacts.extend(
            (!named.contains(&digest) && now.saturating_sub(row.pushed_at) > ARTIFACT_GRACE)
                .then_some(digest),
        );
    }
    Ok((removals, artifacts))
}
