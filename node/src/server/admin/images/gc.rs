//! `GET gc` and `POST gc/run`.

use std::time::Duration;

use serde::Deserialize;
use trow_api::retention::recount::Recount;

use crate::reclaim::report::Report;
use crate::reclaim::steps::Steps;
use crate::reclaim::untagged::Untagged;
use crate::reclaim::unused::{Reclaimed, reclaim};
use crate::reclaim::{Meter, Settings};
use crate::server::admin::document::images::GcDocument;
use crate::server::admin::error::AdminError;

/// How long the count of untagged manifests is waited for.
const COUNT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RunQuery {
    /// What was deleted up to this log index is given up, whatever its age.
    give_up: Option<u64>,
}

pub(super) async fn status(
    steps: &Steps,
    settings: Settings,
    untagged: &Recount<Untagged>,
) -> Result<GcDocument, AdminError> {
    let (report, began, time) =
        steps.read(move |view| Ok((Report::of(view, settings)?, view.indexed_at()?, view.time()?))).await?;
    Ok(GcDocument {
        grace_ms: settings.grace.as_millis() as u64,
        interval_ms: settings.interval.as_millis() as u64,
        begins_in_ms: began.map(|began| began.saturating_add(settings.kept_for()).saturating_sub(time)),
        backups: steps.metadata.local().backups()?.len(),
        report,
        untagged: untagged.get(&steps.metadata, COUNT).await,
    })
}

pub(super) async fn run(
    steps: &Steps,
    settings: Settings,
    meter: &Meter,
    query: RunQuery,
) -> Result<Reclaimed, AdminError> {
    if query.give_up.is_some() && steps.read(|view| Ok(!view.backups()?.is_empty())).await? {
        let why = "a backup is running, and no blob goes before it has ended: wait for it or stop it; nothing was given up";
        return Err(AdminError::Conflict(why.to_owned()));
    }
    let reclaimed = reclaim(steps, settings, meter, query.give_up).await?;
    let Reclaimed { blobs, bytes, .. } = reclaimed;
    tracing::info!(blobs, bytes, undo_given_up = query.give_up, "reclaimed for the administrator");
    Ok(reclaimed)
}
