//! `GET gc`, `GET gc/files`, `POST gc/run` and `POST gc/delete-unknown`.

use std::time::Duration;

use trow_api_admin::endpoints::storage::{
    CountUntagged, DeleteUnknownFiles, GetGcStatus, ListGcFiles, RunGc,
};
use trow_api_admin::text::human_duration;
use trow_api_admin::types::gc::{GcResult, GcStatus, MemberFiles, UntaggedUsage};
use trow_api_policy::retention::usage::{QuotaReport, Usage};
use trow_blobs::gc::steps::StepRunner;
use trow_blobs::gc::unused::{collect, free_unreferenced};
use trow_blobs::removal::peers::ClusterFiles;

use super::Images;
use crate::error::AdminError;
use crate::request::Request;
use crate::router::Scope;

/// The timeout for counting untagged manifests.
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of the garbage collection routes.
pub struct Gc {
    /// The settings and metrics.
    pub images: Images,
    /// Reports on the members' files.
    pub files: ClusterFiles,
}

pub(crate) fn routes(routes: &mut Scope<'_, Gc>) {
    routes.add(status);
    routes.add(count_untagged);
    routes.add(run);
    routes.add(files);
    routes.add(delete_unknown);
}

async fn status(r: Request<GetGcStatus, Gc>) -> Result<GcStatus, AdminError> {
    let steps = r.steps();
    let Images { settings, ref untagged, .. } = r.state.images;
    let (report, began, time) = steps
        .read(move |view| {
            Ok((trow_blobs::gc::report::compute(view, settings)?, view.indexed_at()?, view.time()?))
        })
        .await?;
    let (untagged, nodes) =
        tokio::join!(untagged.get(&steps.metadata, COUNT_TIMEOUT), r.state.files.reports());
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

async fn count_untagged(r: Request<CountUntagged, Gc>) -> Result<Option<UntaggedUsage>, AdminError> {
    Ok(r.state.images.untagged().await)
}

async fn files(r: Request<ListGcFiles, Gc>) -> Result<Vec<MemberFiles>, AdminError> {
    // Members report as of this node's applied index, which must include every acknowledged collection.
    r.steps().read(|_| Ok(())).await?;
    Ok(r.state.files.reports().await?)
}

async fn delete_unknown(r: Request<DeleteUnknownFiles, Gc>) -> Result<Vec<MemberFiles>, AdminError> {
    let delete = async {
        reject_while_held(&r.steps()).await?;
        Ok(r.state.files.delete_unknown().await?)
    };
    r.audited(("gc", "unknown-files-deleted"), r.state.images.change(delete)).await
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

async fn run(r: Request<RunGc, Gc>) -> Result<GcResult, AdminError> {
    let query = r.parameters()?;
    let images = &r.state.images;
    let action = if query.give_up.is_some() { "run-now" } else { "run" };
    r.audited(("gc", action), images.change(collect_now(&r.steps(), images, query))).await
}

async fn collect_now(steps: &StepRunner, images: &Images, query: RunGc) -> Result<GcResult, AdminError> {
    if query.give_up.is_some() {
        reject_while_held(steps).await?;
        // Other unreferenced blobs are kept, because a push may be about to use them.
        let blocked =
            steps.read(QuotaReport::read).await?.quotas.into_iter().filter(Usage::is_blocked_by_unreferenced);
        for (repo, _) in blocked.flat_map(|usage| usage.unreferenced_in) {
            free_unreferenced(steps, &images.metrics, &repo).await?;
        }
    }
    let reclaimed = collect(steps, images.settings, &images.metrics, query.give_up).await?;
    let GcResult { blobs, bytes, .. } = reclaimed;
    tracing::info!(blobs, bytes, undo_given_up = query.give_up, "ran manual garbage collection");
    Ok(reclaimed)
}
