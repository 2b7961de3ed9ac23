//! The scrub reads all data on this node, to detect corruption before a client encounters it.
//!
//! Each node runs its own *passes*: one every `scrub.interval`, and one on an administrator's request.
//! `progress` persists their progress, `state` checks the metadata, `blobs` checks the files, and `peers`
//! implements the requests between nodes. The store quarantines a corrupt blob and repair fetches it again. The
//! scrub itself deletes nothing.

mod blobs;
mod metrics;
pub mod pass;
pub mod peers;
mod progress;
pub mod state;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::time::Duration;

use prometheus_client::registry::Registry;
use tokio::time::{Instant, timeout};
use trow_api_admin::types::node::PeerScrub;
use trow_api_admin::types::scrub::{ScrubPass, ScrubPasses};
use trow_cluster::problems::Problems;
use trow_raft_types::clock;

use crate::ClusterState;
use crate::store::Store;
use blobs::BlobScrub;
use progress::Persisted;
use state::StateScrub;

/// The delay between startup and a node's first pass, which gives it time to catch up.
const FIRST_PASS_DELAY: Duration = Duration::from_secs(3600);
/// The minimum and maximum interval between checks for a due pass. The wall clock may change in between.
const CHECK_INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// The `scrub` section of the configuration.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ScrubSettings {
    /// The time between the starts of two passes. Zero means on demand only.
    pub interval: Duration,
    /// The maximum read rate in bytes per second. Zero means unlimited.
    pub rate: u64,
}

impl ScrubSettings {
    /// Returns the time needed to read `bytes` at the configured rate, if it exceeds the interval.
    fn overrun(self, bytes: u64) -> Option<Duration> {
        let takes = Duration::from_secs(bytes.checked_div(self.rate)?);
        (!self.interval.is_zero() && takes > self.interval).then_some(takes)
    }
}

/// The scrub of one node. Cheap to clone.
#[derive(Clone)]
pub struct Scrub {
    settings: ScrubSettings,
    record: Persisted<ScrubPasses>,
    blobs: BlobScrub,
    /// The metadata scrub.
    pub state: StateScrub,
}

impl Scrub {
    /// Opens the scrub, resuming from the progress saved in the data directory `dir`.
    pub fn open(
        dir: &Path,
        settings: ScrubSettings,
        store: Store,
        cluster_state: ClusterState,
        state: StateScrub,
    ) -> Scrub {
        let record = Persisted::open(dir);
        let limit = state.limit.clone();
        Scrub {
            settings,
            blobs: BlobScrub { store, state: cluster_state, limit, record: record.clone() },
            record,
            state,
        }
    }

    /// Runs passes until the node stops. Reports a problem while the last pass was aborted.
    pub async fn run(self, problems: Problems) {
        self.blobs.store.indexed().await;
        let interval = self.settings.interval;
        let first = Instant::now() + FIRST_PASS_DELAY.min(interval);
        loop {
            if let Some(pass) = self.record.get().running {
                self.complete(pass).await;
            }
            match self.record.read(|passes| passes.last.as_ref().is_some_and(|last| last.aborted)) {
                true => problems.set(
                    "scrub_aborted",
                    "aborted its last scrub after repeated read errors".to_owned(),
                    "check the disk, then run `trow scrub`".to_owned(),
                ),
                false => problems.clear("scrub_aborted"),
            }
            let due_in = || match self.record.get().last {
                _ if interval.is_zero() => Duration::MAX,
                Some(last) => pass::next_in(&last, interval, clock::now()),
                None => first.saturating_duration_since(Instant::now()),
            };
            let asked = self.record.wait_for(|passes| passes.running.is_some());
            if timeout(due_in().clamp(CHECK_INTERVAL.0, CHECK_INTERVAL.1), asked).await.is_err()
                && due_in().is_zero()
            {
                self.record.update(|passes| pass::begin(passes, false));
            }
        }
    }

    /// Completes a pass, unless another pass replaces it.
    async fn complete(&self, ScrubPass { number, asked, state, .. }: ScrubPass) {
        // Check the metadata first, because it determines where corrupt blobs are fetched from.
        if state.is_none() {
            let max_age =
                if asked { Duration::ZERO } else { state::VERIFIED_MAX_AGE.min(self.settings.interval / 2) };
            let report = self.state.check(max_age).await;
            let corrupt_log = self.state.check_log().await;
            let found = |pass: &mut ScrubPass| (pass.state, pass.corrupt_log) = (Some(report), corrupt_log);
            self.record.update(|passes| pass::update(passes, number, found));
        }
        tokio::select! {
            () = self.blobs.check_all(number) => {}
            () = self.record.wait_for(|passes| passes.number() != number) => return,
        }
        self.record.update(|passes| pass::end(passes, number));
        self.record.save().await;
    }

    /// Starts a pass, unless a requested one is already running. Returns the passes, including the running one.
    pub async fn begin(&self) -> ScrubPasses {
        let mut begun = ScrubPasses::default();
        self.record.update(|passes| {
            pass::begin(passes, true);
            begun = passes.clone();
        });
        self.record.save().await;
        begun
    }

    /// Returns the running and the last pass.
    pub fn passes(&self) -> ScrubPasses {
        self.record.get()
    }

    /// Returns this node's scrub status for the cluster status.
    pub fn status(&self) -> PeerScrub {
        let too_long = self.settings.overrun(self.blobs.store.disk().blobs);
        let (problem, remedy) = self.state.report().problem().unzip();
        PeerScrub {
            ended_at_ms: self.record.read(ScrubPasses::completed_at),
            too_slow_ms: too_long.map(|takes| takes.as_millis() as u64),
            problem,
            remedy: remedy.map(str::to_owned),
        }
    }

    /// Registers the metrics with `registry`, which must have no prefix.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "trow_scrub_bytes",
            "Bytes of blobs and metadata that the scrub read",
            self.blobs.limit.taken(),
        );
        registry.register_collector(Box::new(metrics::ScrubMetrics(self.clone())));
    }
}
