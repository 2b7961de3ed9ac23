//! The periodic jobs that only the leader runs.
//!
//! The controllers that follow Kubernetes objects start in `kubernetes`, and the placement controller is part of
//! `trow_raft_consensus`.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trow_api_admin::types::gc::GcResult;
use trow_blobs::gc::in_use::{self, ListWorkloads};
use trow_blobs::gc::steps::{GcError, StepRunner};
use trow_blobs::gc::{GcMetrics, IN_USE_INTERVAL, POLL_INTERVAL, Settings, migration, retention, unused};
use trow_raft_consensus::Metadata;
use trow_raft_types::command::RECLAIM_LEVEL;

/// A new leader's maximum delay before it runs a task. This gives nodes time to report the requests and pulls
/// that they served while there was no leader.
const INITIAL_DELAY: Duration = Duration::from_secs(60);

/// Runs the jobs whenever this node is the leader. Never returns.
pub(super) async fn run(
    metadata: Metadata,
    settings: Settings,
    meter: GcMetrics,
    workloads: Option<ListWorkloads>,
) {
    let (steps, meter, workloads) = (&StepRunner::for_system(&metadata), &meter, workloads.as_ref());
    tokio::join!(
        meter.count_unused(&metadata, settings),
        while_leading(&metadata, "index unused blobs", POLL_INTERVAL, || unused::index(steps)),
        while_leading(&metadata, "migrate foreign layers", POLL_INTERVAL, || migration::run_when_possible(
            steps
        )),
        while_leading(&metadata, "record images in use", IN_USE_INTERVAL, || in_use::update(
            steps, workloads
        )),
        while_leading(&metadata, "apply retention", settings.interval, || retention::run(
            steps, settings, workloads
        )),
        while_leading(&metadata, "reclaim", settings.interval, || async move {
            if !steps.metadata.local().are_layers_migrated()? {
                return Ok(());
            }
            let GcResult { blobs, bytes, .. } = unused::collect(steps, settings, meter, None).await?;
            if blobs > 0 {
                tracing::info!(blobs, bytes, "garbage collection deleted unreferenced blobs");
            }
            Ok(())
        }),
    );
}

async fn while_leading<T, F: Future<Output = Result<T, GcError>>>(
    metadata: &Metadata,
    task: &str,
    interval: Duration,
    work: impl Fn() -> F,
) {
    if interval.is_zero() {
        return;
    }
    let (mut since, mut pause) = (Instant::now(), interval.min(INITIAL_DELAY));
    loop {
        sleep(POLL_INTERVAL).await;
        let leadership = metadata.leadership();
        let leads = leadership.quorum && leadership.leader == Some(metadata.id());
        if !leads || metadata.check_level(RECLAIM_LEVEL).is_err() {
            (since, pause) = (Instant::now(), interval.min(INITIAL_DELAY));
        } else if since.elapsed() >= pause {
            let done = work().await.inspect_err(
                |cause| tracing::info!(task, %cause, "garbage collection step failed, will retry"),
            );
            (since, pause) =
                (Instant::now(), if done.is_ok() { interval } else { interval.min(INITIAL_DELAY) });
        }
    }
}
