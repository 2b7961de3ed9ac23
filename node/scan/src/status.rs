//! Reports the state of the worker and its queue.

use std::cmp::Reverse;
use std::collections::HashSet;

use trow_api_admin::text::human_duration;
use trow_api_admin::types::finding::Finding;
use trow_api_admin::types::scan::worker::SAMPLE_SCANNER;
use trow_api_admin::types::scan::{DATABASE_STALE, ScanFailure, ScanStatus};
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_api_oci::records::Record as _;
use trow_api_policy::access::Permissions;
use trow_raft_state::{StateError, View};
use trow_raft_types::clock;

use crate::inventory::Inventory;
use crate::names::may_read;
use crate::records::{MINUTE, ScanResult, Worker};
use crate::settings::Settings;
use crate::{ScanError, Scans, queue};

/// The time without contact after which the worker counts as down.
const WORKER_TIMEOUT: u64 = 45 * MINUTE;
/// The number of failures that the status lists.
const FAILURES_MAX: usize = 20;

impl Scans {
    /// Returns the status.
    ///
    /// # Errors
    /// Fails if scanning is disabled.
    pub async fn status(&self, permissions: Permissions) -> Result<ScanStatus, ScanError> {
        self.check_enabled()?;
        let (stale, inventory) = (self.is_stale().await, self.inventory().await?);
        let status =
            self.read(move |view, settings| status(view, settings, &inventory, &permissions)).await?;
        Ok(ScanStatus { stale, ..status })
    }
}

fn status(
    view: &View,
    settings: &Settings,
    inventory: &Inventory,
    permissions: &Permissions,
) -> Result<ScanStatus, StateError> {
    let (worker, mut failed, mut failures) = (Worker::read(view)?, 0, Vec::new());
    ScanResult::scan(view, |digest, stored| {
        failed += u64::from(stored.value.failure.is_some());
        let visible = stored.value.failure.filter(|failure| may_read(permissions, &failure.repo));
        failures.extend(visible.map(|it| ScanFailure {
            image: format!("{}@{digest}", it.repo),
            at: it.at,
            why: it.why,
        }));
    })?;
    failures.sort_by_key(|failure| Reverse(failure.at));
    failures.truncate(FAILURES_MAX);
    let watched = inventory.images.iter().filter(|image| image.is_watched).flat_map(|image| &image.parts);
    let state = worker.clone().unwrap_or_default().state;
    Ok(ScanStatus {
        watched: watched.map(|part| part.digest).collect::<HashSet<_>>().len() as u64,
        queue: queue::pending(view, settings, inventory, &state, usize::MAX)?.len() as u64,
        results: view.record_summary(ScanResult::KIND)?.count,
        warnings: warnings(view, settings, Some(inventory))?.iter().map(Finding::with_action).collect(),
        contact: worker.as_ref().map(|worker| worker.contact),
        worker: worker.map(|worker| worker.state),
        failed,
        failures,
        stale: false,
    })
}

/// Returns the reason why no new result can be expected, if there is one.
pub(crate) fn worker_problem(worker: Option<&Worker>) -> Option<String> {
    let Some(Worker { contact, state, .. }) = worker else {
        return Some("no scan worker has connected".to_owned());
    };
    match clock::now().saturating_sub(*contact) {
        _ if state.scanner == SAMPLE_SCANNER => {
            Some("this demo has no scanner: install Trivy, and run `trow scan worker`".to_owned())
        }
        silence if silence > WORKER_TIMEOUT => {
            Some(format!("the scan worker was last seen {} ago", human_duration(silence)))
        }
        _ => state
            .database
            .is_none()
            .then(|| "the scan worker has not loaded its two databases yet".to_owned()),
    }
}

fn warnings(
    view: &View,
    settings: &Settings,
    inventory: Option<&Inventory>,
) -> Result<Vec<Finding>, StateError> {
    let (worker, mut all) = (Worker::read(view)?, Vec::new());
    let Worker { state, .. } = worker.clone().unwrap_or_default();
    let age = state.database.map(|date| clock::now().saturating_sub(date));
    let see_status = "see `trow scan status` and the worker's log";
    // A demo is not expected to have a worker.
    if let Some(problem) = worker_problem(worker.as_ref()).filter(|_| state.scanner != SAMPLE_SCANNER) {
        let start = "run `trow scan worker` with an account that has `cluster: [scan]`";
        all.push(Finding::warning("scan_worker", problem, if worker.is_some() { see_status } else { start }));
    } else if let Some(age) = age.filter(|age| *age > DATABASE_STALE) {
        let text = format!("the vulnerability database is {} old", human_duration(age));
        all.push(Finding::warning("scan_database", text, format!("import a newer one, or {see_status}")));
    }
    if let Some(inventory) = inventory
        && !queue::has_space(view, settings, inventory)?
    {
        let text = format!("new images are not scanned, because there are {} results", settings.results_max);
        all.push(Finding::warning("scan_limit", text, "narrow scan.repos, or delete images"));
    }
    Ok(all)
}

impl WarningSource for Scans {
    fn warnings(&self, view: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        match self.is_enabled() {
            true => warnings(view, &self.parts.settings, self.inventory.last().as_deref()),
            false => Ok(Vec::new()),
        }
    }
}
