//! `GET gc`, `GET gc/files`, `POST gc/run` and `POST gc/delete-unknown`.

use std::time::Duration;

use http::Method;
use trow_api_admin::endpoints::storage::RunGc;
use trow_api_admin::text::human_duration;
use trow_api_admin::types::gc::{GcResult, GcStatus, MemberFiles, UntaggedUsage};
use trow_api_oci::registry::cached_count::CachedCount;
use trow_api_policy::retention::usage::{QuotaReport, Usage};
use trow_blobs::gc::steps::StepRunner;
use trow_blobs::gc::unused::{collect, free_unreferenced};
use trow_blobs::gc::{GcMetrics, Settings};
use trow_blobs::removal::peers::CollectReports;

use crate::error::AdminError;

/// The timeout for counting untagged manifests.
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn status(
    steps: &StepRunner,
    settings: Settings,
    untagged: &CachedCount<UntaggedUsage>,
    ask: &CollectReports,
) -> Result<GcStatus, AdminError> {
    let (report, began, time) = steps
        .read(move |view| {
            Ok((trow_blobs::gc::report::compute(view, settings)?, view.indexed_at()?, view.time()?))
        })
        .await?;
    let (untagged, nodes) = tokio::join!(untagged.get(&steps.metadata, COUNT_TIMEOUT), ask(Method::GET));
    Ok(GcStatus {
        grace_ms: settings.grace.as_millis() as u64,
        interval_ms: settings.interval.as_millis() as u64,
        begins_in_ms: began.map(|began| began.saturating_add(settings.grace_millis()).saturating_sub(time)),
        backups: steps.metadata.local().backups()?.len(),
        report,
        untagged,
        restoring: steps.metadata.local().is_restoring()?,
        nodes: nodes?,
    })
}

pub(crate) async fn files(steps: &StepRunner, ask: &CollectReports) -> Result<Vec<MemberFiles>, AdminError> {
    // Members report as of this node's applied index, which must include every acknowledged collection.
    steps.read(|_| Ok(())).await?;
    Ok(ask(Method::GET).await?)
}

pub(crate) async fn delete_unknown(
    steps: &StepRunner,
    ask: &CollectReports,
) -> Result<Vec<MemberFiles>, AdminError> {
    reject_while_held(steps).await?;
    Ok(ask(Method::POST).await?)
}

/// Rejects `--now` while a backup or a restore needs the blobs.
async fn reject_while_held(steps: &StepRunner) -> Result<(), AdminError> {
    let (holds, is_restoring) = steps.read(|view| Ok((view.backup_holds()?, view.is_restoring()?))).await?;
    if let Some(left) = holds.into_iter().map(|(_, left)| left).max() {
        return Err(AdminError::Conflict(format!(
            "a backup is running and holds all blobs, so nothing was deleted. Its hold expires in {} unless the backup renews \
             it. Wait for the backup to finish; if its process has died, run `trow gc release-hold`",
            human_duration(left.as_millis() as u64)
        )));
    }
    if is_restoring {
        let why = "a restore is running and may need any blob file, so nothing was deleted: finish the restore first";
        return Err(AdminError::Conflict(why.to_owned()));
    }
    Ok(())
}

pub(crate) async fn run(
    steps: &StepRunner,
    settings: Settings,
    meter: &GcMetrics,
    query: RunGc,
) -> Result<GcResult, AdminError> {
    if query.give_up.is_some() {
        reject_while_held(steps).await?;
        // Other unreferenced blobs are kept, because a push may be about to use them.
        let blocked =
            steps.read(QuotaReport::read).await?.quotas.into_iter().filter(Usage::is_blocked_by_unreferenced);
        for (repo, _) in blocked.flat_map(|usage| usage.unreferenced_in) {
            free_unreferenced(steps, meter, &repo).await?;
        }
    }
    let reclaimed = collect(steps, settings, meter, query.give_up).await?;
    let GcResult { blobs, bytes, .. } = reclaimed;
    tracing::info!(blobs, bytes, undo_given_up = query.give_up, "ran manual garbage collection");
    Ok(reclaimed)
}
