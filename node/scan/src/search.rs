//! Searches the results of all images. There is no index: a search reads each report, running images first.

mod by_id;
mod filter;
pub(crate) mod scope;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio::time::Instant;
use trow_api_admin::endpoints::scan::SearchVulnerabilities;
use trow_api_admin::types::images::InUseTracking;
use trow_api_admin::types::scan::search::{Coverage, SearchLine};
use trow_api_policy::access::{ClusterPermission, Permissions};
use trow_api_policy::vulnerability::Counts;
use trow_raft_consensus::blocking;

use crate::records::Worker;
use crate::{ScanError, Scans};
use by_id::Tally;
use filter::Filter;
use scope::{Candidate, candidates};

/// The number of packages that are named for each image.
const PACKAGES_MAX: usize = 20;
/// The number of reports that one search reads at a time.
const CONCURRENCY: usize = 2;
/// How often a search without matches reports its progress, so that the client does not time out.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

impl Scans {
    /// Starts a search, which ends early if the receiver is dropped.
    ///
    /// # Errors
    /// Fails if the query is invalid, or asks for running images that the caller may not see or that are not tracked.
    pub async fn search(
        &self,
        permissions: Permissions,
        query: SearchVulnerabilities,
        tracking: InUseTracking,
    ) -> Result<mpsc::Receiver<SearchLine>, ScanError> {
        self.check_enabled()?;
        let filter = Filter::new(query.id.as_deref(), query.package.as_deref())?;
        let filter = Arc::new(Filter { needs_fix: query.fixable, ..filter });
        if query.by_id && !filter.is_empty() {
            return Err(ScanError::Invalid(
                "a list by ID cannot be combined with an ID or a package".to_owned(),
            ));
        }
        let running = permissions.decide_cluster(ClusterPermission::View).map(|_| tracking);
        let who = permissions.caller().name();
        match running {
            _ if !permissions.is_authenticated() => {
                return Err(ScanError::Denied("searching for vulnerabilities requires a login".to_owned()));
            }
            None if query.running => {
                return Err(ScanError::Denied(format!(
                    "{who} may not see running images: this requires `cluster: [view]`"
                )));
            }
            Some(InUseTracking::Off) if query.running => {
                let why =
                    "running images are not tracked: set retention.running = true on nodes in Kubernetes";
                return Err(ScanError::Conflict(why.to_owned()));
            }
            _ => {}
        }
        let is_limited = permissions.decide_cluster(ClusterPermission::Scan).is_none();
        let (stale, inventory) = (self.is_stale().await, self.current_inventory().await?);
        let (candidates, coverage) =
            self.read(move |view, _| candidates(view, &inventory, &permissions, query.running)).await?;
        let (id, package) = (filter.id.clone(), filter.package.clone());
        let coverage =
            Coverage { id, package, only_fixable: query.fixable, is_limited, running, stale, ..coverage };

        let (this, (sender, receiver)) = (self.clone(), mpsc::channel(16));
        let (limit, tally) = (query.n.unwrap_or(usize::MAX), query.by_id.then(Tally::default));
        tokio::spawn(
            async move { this.send_matches(candidates, filter, (limit, tally), coverage, sender).await },
        );
        Ok(receiver)
    }

    /// Sends up to `limit` matching images, or with a `tally` their vulnerabilities.
    async fn send_matches(
        &self,
        candidates: Vec<Candidate>,
        filter: Arc<Filter>,
        (limit, mut tally): (usize, Option<Tally>),
        mut coverage: Coverage,
        lines: mpsc::Sender<SearchLine>,
    ) -> Option<()> {
        let database =
            Worker::read(&self.parts.metadata.local()).ok()?.and_then(|worker| worker.state.database);
        let by_id = tally.is_some();
        let examined = candidates.into_iter().map(|candidate| self.examine(candidate, filter.clone(), by_id));
        let (mut examined, mut reported) = (stream::iter(examined).buffered(CONCURRENCY), Instant::now());
        while let Some(candidate) = examined.next().await.filter(|_| !lines.is_closed()) {
            candidate.count(&mut coverage, database);
            let Candidate { image, is_aside, findings, .. } = candidate;
            let is_match = filter.matches(&image);
            coverage.idle_matches.extend((is_match && is_aside).then(|| image.name()));
            let is_match = is_match && !is_aside;
            coverage.matches += u64::from(is_match);
            match &mut tally {
                Some(tally) if is_match => tally.add(&image, findings, &filter),
                None if is_match && filter.is_empty() => {
                    coverage.totals += filter.counts(&image.summary);
                    coverage.fixable += image.summary.fixable;
                }
                _ => {}
            }
            if is_match && !by_id && coverage.matches <= limit as u64 {
                lines.send(SearchLine { image: Some(image), ..SearchLine::default() }).await.ok()?;
            } else if reported.elapsed() >= PROGRESS_INTERVAL {
                lines
                    .send(SearchLine { coverage: Some(coverage.clone()), ..SearchLine::default() })
                    .await
                    .ok()?;
                reported = Instant::now();
            }
        }
        if let Some(tally) = tally {
            let knows_workloads = coverage.running.is_some_and(|it| it != InUseTracking::Off);
            let all = blocking(move || tally.finish(knows_workloads)).await;
            coverage.totals = all.iter().map(|it| it.severity).collect();
            coverage.fixable = all.iter().filter(|it| it.fixable_images > 0).map(|it| it.severity).collect();
            for one in all.into_iter().take(limit) {
                lines.send(SearchLine { vulnerability: Some(one), ..SearchLine::default() }).await.ok()?;
            }
        }
        let coverage = Some(Coverage { is_complete: true, ..coverage });
        lines.send(SearchLine { coverage, ..SearchLine::default() }).await.ok()
    }

    /// Adds the matching packages to an image, or if `by_id` is set its findings. If a report is unreadable, the image
    /// counts as not scanned.
    async fn examine(&self, mut candidate: Candidate, filter: Arc<Filter>, by_id: bool) -> Candidate {
        let image = &mut candidate.image;
        if (by_id || filter.needs_finding()) && filter.counts(&image.summary) == Counts::default() {
            return candidate;
        }
        if filter.is_empty() {
            for report in candidate.reports.iter().filter(|_| by_id) {
                match self.report(report).await {
                    Ok(report) => candidate.findings.extend(report.findings),
                    Err(_) => image.summary.is_scanned = false,
                }
            }
            return candidate;
        }
        let mut packages = BTreeSet::new();
        for report in &candidate.reports {
            let filter = filter.clone();
            match self.read_report(report, &self.readers, move |json| filter.apply(json)).await {
                Ok(found) => packages.extend(found),
                Err(_) => image.summary.is_scanned = false,
            }
        }
        let mut packages = Vec::from_iter(packages);
        packages.sort_by_key(|it| Reverse(it.severity));
        image.package_count = packages.len() as u64;
        image.packages = packages.into_iter().take(PACKAGES_MAX).collect();
        candidate
    }
}
