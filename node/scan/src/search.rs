//! Searches the results of all images. There is no index: a search reads each report, running images first.

mod filter;
mod scope;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio::time::Instant;
use trow_api_admin::endpoints::scan::SearchVulnerabilities;
use trow_api_admin::types::images::InUseTracking;
use trow_api_admin::types::scan::ScanSummary;
use trow_api_admin::types::scan::search::{Coverage, SearchLine};
use trow_api_policy::access::{ClusterPermission, Permissions};
use trow_api_policy::vulnerability::Counts;

use crate::records::Worker;
use crate::{ScanError, Scans};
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
        let filter = Arc::new(Filter::new(query.id.as_deref(), query.package.as_deref())?);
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
        let coverage = Coverage { id, package, is_limited, running, stale, ..coverage };

        let (this, (sender, receiver)) = (self.clone(), mpsc::channel(16));
        let limit = query.n.map_or(u64::MAX, |n| n as u64);
        tokio::spawn(async move { this.send_matches(candidates, filter, limit, coverage, sender).await });
        Ok(receiver)
    }

    async fn send_matches(
        &self,
        candidates: Vec<Candidate>,
        filter: Arc<Filter>,
        limit: u64,
        mut coverage: Coverage,
        lines: mpsc::Sender<SearchLine>,
    ) -> Option<()> {
        let database =
            Worker::read(&self.parts.metadata.local()).ok()?.and_then(|worker| worker.state.database);
        let examined = candidates.into_iter().map(|candidate| self.examine(candidate, filter.clone()));
        let (mut examined, mut reported) = (stream::iter(examined).buffered(CONCURRENCY), Instant::now());
        while let Some(candidate) = examined.next().await.filter(|_| !lines.is_closed()) {
            candidate.count(&mut coverage, database);
            let Candidate { image, is_aside, .. } = candidate;
            let is_match = if filter.is_empty() {
                !is_without_findings(&image.summary)
            } else {
                image.package_count > 0
            };
            coverage.idle_matches.extend((is_match && is_aside).then(|| image.name()));
            let is_match = is_match && !is_aside;
            coverage.matches += u64::from(is_match);
            if is_match && coverage.matches <= limit {
                lines.send(SearchLine { image: Some(image), coverage: None }).await.ok()?;
            } else if reported.elapsed() >= PROGRESS_INTERVAL {
                lines.send(SearchLine { image: None, coverage: Some(coverage.clone()) }).await.ok()?;
                reported = Instant::now();
            }
        }
        lines
            .send(SearchLine { image: None, coverage: Some(Coverage { is_complete: true, ..coverage }) })
            .await
            .ok()
    }

    /// Adds the matching packages to an image. If a report is unreadable, the image counts as not scanned.
    async fn examine(&self, mut candidate: Candidate, filter: Arc<Filter>) -> Candidate {
        let image = &mut candidate.image;
        if filter.is_empty() || filter.needs_finding() && image.summary.counts == Counts::default() {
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

/// An image with a gap is listed among the affected ones, because nothing is known about it.
fn is_without_findings(summary: &ScanSummary) -> bool {
    summary.counts == Counts::default() && summary.gaps.is_empty()
}
