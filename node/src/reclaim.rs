//! Gives space back: the leader deletes what the rules of retention name, and reclaims what nothing refers to.
//!
//! All of it goes through the log in small steps, and apply checks each item again, so pushes and pulls go on. Only rows go
//! here; each node removes its own files, see `blobs/removal.rs`.

mod meter;
mod migration;
pub mod report;
pub mod retention;
pub mod running;
pub mod steps;
pub mod untagged;
pub mod unused;

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trow_raft_consensus::Metadata;
use trow_raft_types::command::RECLAIM_LEVEL;

pub use meter::Meter;
use trow_api_admin::types::gc::Reclaimed;

use running::ListWorkloads;
use steps::{ReclaimError, Steps};

/// How often a node looks whether it is its turn.
const LOOK: Duration = Duration::from_millis(500);
/// How long a new leader waits at most. Meanwhile nodes tell what was asked for and pulled while there was none.
const FIRST: Duration = Duration::from_secs(60);
/// How often the leader brings the list of what runs up to date.
const RUNNING: Duration = Duration::from_secs(5);

/// The settings for deleting and reclaiming.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// `gc.grace`.
    pub grace: Duration,
    /// `gc.interval`; zero if nothing goes by itself.
    pub interval: Duration,
    /// By how much state time may lag.
    pub tick: Duration,
    /// `retention.running`.
    pub knows_running: bool,
    /// `registry.delete`.
    pub may_delete: bool,
}

impl Settings {
    /// How long something is kept in state time, in milliseconds, so that it is a whole grace by the clock.
    pub fn kept_for(&self) -> u64 {
        u64::try_from(self.grace.saturating_add(self.tick).as_millis()).unwrap_or(u64::MAX)
    }
}

/// Does the leader's part while this node leads. Never returns.
pub async fn run(metadata: Metadata, settings: Settings, meter: Meter, workloads: Option<ListWorkloads>) {
    let (steps, meter, workloads) = (&Steps::by_system(&metadata), &meter, workloads.as_ref());
    tokio::join!(
        meter.count_unused(&metadata, settings),
        while_leading(&metadata, "index unused blobs", LOOK, || unused::index(steps)),
        while_leading(&metadata, "migrate foreign layers", LOOK, || migration::run_when_possible(steps)),
        while_leading(&metadata, "record images in use", RUNNING, || running::update(steps, workloads)),
        while_leading(&metadata, "apply retention", settings.interval, || retention::run(
            steps, settings, workloads
        )),
        while_leading(&metadata, "reclaim", settings.interval, || async move {
            if !steps.metadata.local().are_layers_migrated()? {
                return Ok(());
            }
            let Reclaimed { blobs, bytes, .. } = unused::reclaim(steps, settings, meter, None).await?;
            if blobs > 0 {
                tracing::info!(blobs, bytes, "garbage collection deleted unreferenced blobs");
            }
            Ok(())
        }),
    );
}

async fn while_leading<T, F: Future<Output = Result<T, ReclaimError>>>(
    metadata: &Metadata,
    task: &str,
    interval: Duration,
    work: impl Fn() -> F,
) {
    if interval.is_zero() {
        return;
    }
    let (mut since, mut pause) = (Instant::now(), interval.min(FIRST));
    loop {
        sleep(LOOK).await;
        let leadership = metadata.leadership();
        let leads = leadership.quorum && leadership.leader == Some(metadata.id());
        if !leads || metadata.check_level(RECLAIM_LEVEL).is_err() {
            (since, pause) = (Instant::now(), interval.min(FIRST));
        } else if since.elapsed() >= pause {
            let done = work().await.inspect_err(
                |cause| tracing::info!(task, %cause, "garbage collection step failed, will retry"),
            );
            (since, pause) = (Instant::now(), if done.is_ok() { interval } else { interval.min(FIRST) });
        }
    }
}
