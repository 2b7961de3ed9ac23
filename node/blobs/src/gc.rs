//! Garbage collection and retention. The leader deletes the images that the retention policy selects, and
//! collects unreferenced blobs.
//!
//! All changes go through the Raft log in small batches, and each item is checked again when it is applied, so
//! pushes and pulls can continue. This module deletes only metadata. Each node deletes its own files in
//! `blobs/removal.rs`.

pub mod in_use;
mod metrics;
mod migration;
pub mod report;
pub mod retention;
pub mod steps;
pub mod untagged;
pub mod unused;

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trow_raft_consensus::Metadata;
use trow_raft_types::command::RECLAIM_LEVEL;

pub use metrics::GcMetrics;
use trow_api_admin::types::gc::GcResult;

use in_use::ListWorkloads;
use steps::{GcError, StepRunner};

/// The interval at which a node checks whether it is the leader and a task is due.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A new leader's maximum delay before it runs a task. This gives nodes time to report the requests and pulls
/// that they served while there was no leader.
const INITIAL_DELAY: Duration = Duration::from_secs(60);
/// The interval at which the leader updates the list of images in use.
const IN_USE_INTERVAL: Duration = Duration::from_secs(5);

/// Garbage collection and retention settings.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// `gc.grace`.
    pub grace: Duration,
    /// `gc.interval`. Zero disables automatic runs.
    pub interval: Duration,
    /// The maximum lag of cluster time.
    pub tick: Duration,
    /// `retention.running`.
    pub tracks_running: bool,
    /// `registry.delete`.
    pub deletion_enabled: bool,
}

impl Settings {
    /// Returns the grace period in milliseconds of cluster time, extended so that it lasts a full `gc.grace`
    /// in real time.
    pub fn grace_millis(&self) -> u64 {
        u64::try_from(self.grace.saturating_add(self.tick).as_millis()).unwrap_or(u64::MAX)
    }
}

/// Runs the garbage collection and retention tasks whenever this node is the leader. Never returns.
pub async fn run(metadata: Metadata, settings: Settings, meter: GcMetrics, workloads: Option<ListWorkloads>) {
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
