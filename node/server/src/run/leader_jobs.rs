//! The periodic jobs that only the leader runs.
//!
//! The controllers that follow Kubernetes objects start in `kubernetes`, the rechecks of single sign-on users in
//! `oidc`, and the placement controller is part of `trow_raft_consensus`.

use std::sync::Arc;

use trow_api_admin::types::gc::GcResult;
use trow_api_oci::records::UpdateError;
use trow_api_oci::workloads;
use trow_blobs::gc::in_use::{self, ListWorkloads};
use trow_blobs::gc::steps::{GcError, StepRunner};
use trow_blobs::gc::{GcMetrics, IN_USE_INTERVAL, POLL_INTERVAL, Settings, migration, retention, unused};
use trow_cache::expiry;
use trow_kubernetes::WorkloadWatch;
use trow_raft_consensus::{Job, Metadata, blocking};
use trow_raft_types::command::RECLAIM_LEVEL;
use trow_scan::{Scans, cleanup};

/// Runs the jobs whenever this node is the leader. Never returns.
pub(super) async fn run(
    metadata: Metadata,
    settings: Settings,
    meter: GcMetrics,
    watch: Option<Arc<WorkloadWatch>>,
    scans: Scans,
) {
    let workloads = watch.clone().map(|watch| Arc::new(move || watch.list()) as ListWorkloads);
    let steps = &StepRunner::for_system(&metadata);
    let workloads = workloads.as_ref();
    let gc = |name, interval| Job { name, interval, level: RECLAIM_LEVEL };
    tokio::join!(
        meter.count_unused(&metadata, settings),
        metadata.every(gc("index unused blobs", POLL_INTERVAL), || unused::index(steps)),
        metadata.every(gc("migrate foreign layers", POLL_INTERVAL), || migration::run_when_possible(steps)),
        metadata.every(gc("record images in use", IN_USE_INTERVAL), || in_use::update(steps, workloads)),
        metadata
            .every(gc("apply retention", settings.interval), || retention::run(steps, settings, workloads)),
        metadata.every(gc("collect garbage", settings.interval), || collect_garbage(steps, settings, &meter)),
        metadata.every(expiry::JOB, || expiry::run(&metadata)),
        metadata.every(cleanup::JOB, || cleanup::run(&metadata)),
        metadata.every(workloads::JOB, || record_workloads(&metadata, watch.clone())),
        scans.record_cached_images(),
    );
}

async fn record_workloads(metadata: &Metadata, watch: Option<Arc<WorkloadWatch>>) -> Result<(), UpdateError> {
    match blocking(move || watch.map(|watch| watch.listing())).await {
        Some(None) => workloads::interrupt(metadata).await,
        listing => workloads::update(metadata, listing.flatten()).await,
    }
}

async fn collect_garbage(steps: &StepRunner, settings: Settings, meter: &GcMetrics) -> Result<(), GcError> {
    if !steps.metadata.local().are_layers_migrated()? {
        return Ok(());
    }
    let GcResult { blobs, bytes, .. } = unused::collect(steps, settings, meter, None).await?;
    if blobs > 0 {
        tracing::info!(blobs, bytes, "garbage collection deleted unreferenced blobs");
    }
    Ok(())
}
