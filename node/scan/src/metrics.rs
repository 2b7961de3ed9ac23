//! The metrics of scanning. No label names an image or a vulnerability.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::time::{Instant, sleep};
use trow_api_admin::types::scan::ScanSummary;
use trow_api_policy::vulnerability::Severity;
use trow_raft_state::{StateError, View};

use crate::image::{self, summarize};
use crate::inventory::Inventory;
use crate::records::Worker;
use crate::settings::Settings;
use crate::{Scans, queue};

/// How often the gauges are updated, unless that would take more than a twentieth of the time.
const INTERVAL: Duration = Duration::from_secs(10);
const STATES: [&str; 6] = ["not_scanned", "critical", "high", "incomplete", "lower", "clean"];

type Label = [(&'static str, &'static str); 1];

/// The submissions that this node has handled.
#[derive(Clone, Default)]
pub(crate) struct ResultCounts(Family<Label, Counter>);

impl ResultCounts {
    pub(crate) fn count(&self, result: &'static str) {
        self.0.get_or_create(&[("result", result)]).inc();
    }
}

#[derive(Clone, Default)]
struct Gauges {
    queue: Gauge,
    worker: Gauge,
    database: Gauge,
    running: Family<Label, Gauge>,
    idle: Family<Label, Gauge>,
}

impl Scans {
    /// Registers the metrics if scanning is enabled, and returns the task that updates them.
    pub fn register(&self, registry: &mut Registry) -> impl Future<Output = ()> + use<> {
        let (this, gauges) = (self.clone(), Gauges::default());
        if self.is_enabled() {
            for result in ["scanned", "failed", "rejected"] {
                drop(self.metrics.0.get_or_create(&[("result", result)]));
            }
            let Gauges { queue, worker, database, running, idle } = gauges.clone();
            registry.register(
                "trow_scan_results",
                "Scan results that this node received",
                self.metrics.0.clone(),
            );
            registry.register("trow_scan_queue", "Manifests that wait for a scan or a rescan", queue);
            let help = "Unix time of the scan worker's last contact; 0 if none has connected";
            registry.register("trow_scan_worker_timestamp_seconds", help, worker);
            let help = "Unix time when the worker's vulnerability database was built; 0 if it has none";
            registry.register("trow_scan_database_timestamp_seconds", help, database);
            registry.register("trow_scan_running_images", "Running images by their worst finding", running);
            let help = "Images that only rollback targets and finished workloads use, by their worst finding";
            registry.register("trow_scan_idle_images", help, idle);
        }
        async move {
            while this.is_enabled() {
                let began = Instant::now();
                if let Ok(inventory) = this.inventory().await {
                    let gauges = gauges.clone();
                    // An unreadable metadata store terminates the process elsewhere.
                    let _ = this.read(move |view, settings| gauges.update(view, settings, &inventory)).await;
                }
                sleep(INTERVAL.max(began.elapsed() * 20)).await;
            }
        }
    }
}

impl Gauges {
    fn update(&self, view: &View, settings: &Settings, inventory: &Inventory) -> Result<(), StateError> {
        let Worker { contact, state, .. } = Worker::read(view)?.unwrap_or_default();
        self.worker.set((contact / 1000) as i64);
        self.database.set((state.database.unwrap_or_default() / 1000) as i64);
        self.queue.set(queue::pending(view, settings, inventory, &state, usize::MAX)?.len() as i64);
        let missing = inventory.missing.values().map(|it| (!it.users.running.is_empty(), "not_scanned"));
        let mut states = Vec::from_iter(missing);
        for image in inventory.images.iter().filter(|image| !image.users.is_empty()) {
            states.push((image.is_running(), state_of(&summarize(&image::results(view, &image.parts)?))));
        }
        for (is_running, gauges) in [(true, &self.running), (false, &self.idle)] {
            for state in STATES {
                let count = states.iter().filter(|it| **it == (is_running, state)).count();
                gauges.get_or_create(&[("state", state)]).set(count as i64);
            }
        }
        Ok(())
    }
}

fn state_of(summary: &ScanSummary) -> &'static str {
    match summary.counts {
        _ if !summary.is_scanned => "not_scanned",
        counts if counts.reaches(Severity::Critical) => "critical",
        counts if counts.reaches(Severity::High) => "high",
        _ if !summary.caveats().is_empty() => "incomplete",
        _ if !summary.is_clean() => "lower",
        _ => "clean",
    }
}
