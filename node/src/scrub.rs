//! The scrub: reads everything that this node keeps, so that damage is found before a client meets it.
//!
//! Each node makes its own *passes*: one in every `scrub.interval`, and one when an administrator asks. `record` has
//! where they stand, `state` reads the metadata, `blobs` the files, and `peers` is what nodes ask each other. A damaged
//! blob is put aside by the store and fetched again by repair; nothing is deleted here.

mod blobs;
mod meter;
pub mod pass;
pub mod peers;
mod record;
pub mod state;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::time::Duration;

use prometheus_client::registry::Registry;
use tokio::time::{Instant, timeout};
use trow_api_admin::types::node::PeerScrub;
use trow_api_admin::types::scrub::{Pass, Passes};

use crate::blobs::AgreedState;
use crate::blobs::store::Store;
use crate::problems::Problems;
use blobs::BlobScrub;
use pass::now_ms;
use record::Record;
use state::StateScrub;

/// A node that never made a pass begins one so long after its start, when it has had time to catch up.
const FIRST: Duration = Duration::from_secs(3600);
/// The least and the most time between two looks at whether a pass is due. The clock may be moved meanwhile.
const LOOK: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// The section `scrub` of the configuration.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ScrubSettings {
    /// From the beginning of one pass to that of the next; zero for passes on demand only.
    pub interval: Duration,
    /// The most bytes that are read in a second; 0 for no limit.
    pub rate: u64,
}

impl ScrubSettings {
    /// How long reading `bytes` takes at the rate, if that is longer than the interval.
    fn too_long_for(self, bytes: u64) -> Option<Duration> {
        let takes = Duration::from_secs(bytes.checked_div(self.rate)?);
        (!self.interval.is_zero() && takes > self.interval).then_some(takes)
    }
}

/// The scrub of one node. Cheap to clone.
#[derive(Clone)]
pub struct Scrub {
    settings: ScrubSettings,
    record: Record<Passes>,
    blobs: BlobScrub,
    /// The part that looks after the metadata.
    pub state: StateScrub,
}

impl Scrub {
    /// Goes on from what is noted in the data directory `dir`.
    pub fn open(
        dir: &Path,
        settings: ScrubSettings,
        store: Store,
        agreed: AgreedState,
        state: StateScrub,
    ) -> Scrub {
        let record = Record::open(dir);
        let limit = state.limit.clone();
        Scrub { settings, blobs: BlobScrub { store, agreed, limit, record: record.clone() }, record, state }
    }

    /// Makes passes for as long as the node runs. Reports to `problems` while the last one was aborted.
    pub async fn run(self, problems: Problems) {
        self.blobs.store.indexed().await;
        let interval = self.settings.interval;
        let first = Instant::now() + FIRST.min(interval);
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
                Some(last) => pass::next_in(&last, interval, now_ms()),
                None => first.saturating_duration_since(Instant::now()),
            };
            let asked = self.record.until(|passes| passes.running.is_some());
            if timeout(due_in().clamp(LOOK.0, LOOK.1), asked).await.is_err() && due_in().is_zero() {
                self.record.change(|passes| pass::begin(passes, false));
            }
        }
    }

    /// Does the rest of a pass, unless another one takes its place.
    async fn complete(&self, Pass { number, asked, state, .. }: Pass) {
        // First, because the state says where damaged blobs are fetched from.
        if state.is_none() {
            let max_age = if asked { Duration::ZERO } else { state::LATELY.min(self.settings.interval / 2) };
            let report = self.state.check(max_age).await;
            let corrupt_log = self.state.check_log().await;
            let found = |pass: &mut Pass| (pass.state, pass.corrupt_log) = (Some(report), corrupt_log);
            self.record.change(|passes| pass::note(passes, number, found));
        }
        tokio::select! {
            () = self.blobs.check_all(number) => {}
            () = self.record.until(|passes| passes.number() != number) => return,
        }
        self.record.change(|passes| pass::end(passes, number));
        self.record.save().await;
    }

    /// Begins a pass now, unless one is under way that somebody asked for. It is the running one of those returned.
    pub async fn begin(&self) -> Passes {
        let mut begun = Passes::default();
        self.record.change(|passes| {
            pass::begin(passes, true);
            begun = passes.clone();
        });
        self.record.save().await;
        begun
    }

    /// Where the passes stand.
    pub fn passes(&self) -> Passes {
        self.record.get()
    }

    /// What the status of the cluster says about this node's scrub.
    pub fn status(&self) -> PeerScrub {
        let too_long = self.settings.too_long_for(self.blobs.store.disk().blobs);
        let (problem, remedy) = self.state.report().problem().unzip();
        PeerScrub {
            ended_at_ms: self.record.read(Passes::completed_at),
            too_slow_ms: too_long.map(|takes| takes.as_millis() as u64),
            problem,
            remedy: remedy.map(str::to_owned),
        }
    }

    /// Adds the metrics to `registry`, which has no prefix of its own.
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "trow_scrub_bytes",
            "Bytes of blobs and metadata that the scrub read",
            self.blobs.limit.taken(),
        );
        registry.register_collector(Box::new(meter::Meter(self.clone())));
    }
}
