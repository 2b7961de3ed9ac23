//! Searches the results of all images. There is no index: a search reads each report, running images first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use memchr::memmem;
use tokio::sync::mpsc;
use tokio::time::Instant;
use trow_api_admin::endpoints::browse::sees_untagged;
use trow_api_admin::endpoints::scan::SearchVulnerabilities;
use trow_api_admin::types::images::InUseTracking;
use trow_api_admin::types::scan::ScanSummary;
use trow_api_admin::types::scan::search::{AffectedImage, AffectedPackage, Coverage, SearchLine};
use trow_api_policy::access::{ClusterPermission, Permissions};
use trow_api_policy::vulnerability::{Counts, Finding, ID_MAX, Package, Report};
use trow_raft_state::{StateError, View};
use trow_raft_types::Digest;

use crate::image::{self, summarize};
use crate::inventory::Inventory;
use crate::names::{may_read, pull_name};
use crate::records::Worker;
use crate::{ScanError, Scans};

/// The number of workloads, of packages and of unscanned images that are named.
const WORKLOADS_MAX: usize = 10;
const PACKAGES_MAX: usize = 20;
const UNSCANNED_MAX: usize = 10;
/// The number of reports that one search reads at a time.
const CONCURRENCY: usize = 2;
/// How often a search without matches reports its progress, so that the client does not time out.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The conditions of a search, in lower case.
struct Filter {
    id: Option<String>,
    package: Option<String>,
}

/// An image within the scope of a search.
struct Candidate {
    image: AffectedImage,
    reports: Vec<Digest>,
}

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
        let filter = Arc::new(Filter { id: word("id", query.id)?, package: word("package", query.package)? });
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
        let candidates =
            self.read(move |view, _| candidates(view, &inventory, &permissions, query.running)).await?;
        let coverage =
            Coverage { images: candidates.len() as u64, is_limited, running, stale, ..Coverage::default() };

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
        while let Some(image) = examined.next().await.filter(|_| !lines.is_closed()) {
            count(&mut coverage, &image, database);
            let is_match = if filter.is_empty() {
                !is_without_findings(&image.summary)
            } else {
                image.package_count > 0
            };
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
    async fn examine(
        &self,
        Candidate { mut image, reports }: Candidate,
        filter: Arc<Filter>,
    ) -> AffectedImage {
        if filter.is_empty() || filter.id.is_some() && image.summary.counts == Counts::default() {
            return image;
        }
        let mut packages = BTreeSet::new();
        for report in reports {
            let filter = filter.clone();
            match self.read_report(&report, &self.readers, move |json| filter.apply(json)).await {
                Ok(found) => packages.extend(found),
                Err(_) => image.summary.is_scanned = false,
            }
        }
        let mut packages = Vec::from_iter(packages);
        packages.sort_by_key(|it| Reverse(it.severity));
        image.package_count = packages.len() as u64;
        image.packages = packages.into_iter().take(PACKAGES_MAX).collect();
        image
    }
}

fn word(name: &str, text: Option<String>) -> Result<Option<String>, ScanError> {
    match text.as_deref().map(str::trim) {
        Some(text) if text.is_empty() || text.len() > ID_MAX || text.contains(['*', ' ', ',']) => Err(
            ScanError::Invalid(format!("{name} must be one word of up to {ID_MAX} bytes, without wildcards")),
        ),
        text => Ok(text.map(str::to_ascii_lowercase)),
    }
}

/// An image with a gap is listed among the affected ones, because nothing is known about it.
fn is_without_findings(summary: &ScanSummary) -> bool {
    summary.counts == Counts::default() && summary.gaps.is_empty()
}

fn count(coverage: &mut Coverage, image: &AffectedImage, current_database: Option<u64>) {
    let summary = &image.summary;
    coverage.database = coverage.database.into_iter().chain(summary.database).min();
    if summary.is_scanned {
        coverage.searched += 1;
        let (has_gaps, is_outdated) = (!summary.gaps.is_empty(), summary.database < current_database);
        coverage.with_gaps += u64::from(has_gaps);
        coverage.outdated += u64::from(is_outdated);
        if (has_gaps || is_outdated) && coverage.partial_images.len() < UNSCANNED_MAX {
            coverage.partial_images.push(image.name());
        }
    } else {
        coverage.unscanned += 1;
        coverage
            .unscanned_images
            .extend((coverage.unscanned as usize <= UNSCANNED_MAX).then(|| image.name()));
    }
}

/// Returns the images that the caller may see: running ones first, and then the worst. Blocks.
fn candidates(
    view: &View,
    inventory: &Inventory,
    permissions: &Permissions,
    only_running: bool,
) -> Result<Vec<Candidate>, StateError> {
    let (sees_workloads, mut all) =
        (permissions.decide_cluster(ClusterPermission::View).is_some(), Vec::new());
    for it in inventory.images.iter().filter(|it| it.is_running || !only_running) {
        if !may_read(permissions, &it.repo) || it.tag.is_none() && !sees_untagged(permissions, &it.repo) {
            continue;
        }
        let results = image::results(view, &it.parts)?;
        let workloads = it.workloads.iter().filter(|_| sees_workloads).take(WORKLOADS_MAX);
        let workloads: Vec<String> = workloads.cloned().collect();
        let image = AffectedImage {
            repo: pull_name(&it.repo),
            digest: it.digest,
            tag: it.tag.clone(),
            summary: summarize(&results),
            has_more_workloads: workloads.len() == WORKLOADS_MAX,
            workloads,
            packages: Vec::new(),
            package_count: 0,
        };
        all.push(Candidate {
            image,
            reports: results.into_iter().flat_map(|it| it.scan).map(|it| it.report).collect(),
        });
    }
    // The inventory's own order would tell any caller which images are running.
    all.sort_by_cached_key(|Candidate { image, .. }| {
        (
            image.workloads.is_empty(),
            Reverse(image.summary.counts),
            image.repo.clone(),
            image.tag.clone(),
            image.digest,
        )
    });
    Ok(all)
}

impl Filter {
    fn is_empty(&self) -> bool {
        self.id.is_none() && self.package.is_none()
    }

    /// Returns the matching packages of a report.
    fn apply(&self, json: &[u8]) -> serde_json::Result<Vec<AffectedPackage>> {
        // Most reports do not match, and this is much faster than parsing them. JSON escapes only these characters.
        let is_literal = |word: &&String| !word.contains(|c: char| c.is_control() || c == '"' || c == '\\');
        if let Some(word) = self.id.iter().chain(&self.package).find(is_literal)
            && memmem::find(&json.to_ascii_lowercase(), word.as_bytes()).is_none()
        {
            return Ok(Vec::new());
        }
        let Report { packages, findings, .. } = serde_json::from_slice(json)?;
        let is_wanted = |it: &Package| {
            self.package.as_ref().is_none_or(|text| it.name.to_ascii_lowercase().contains(text))
        };
        let without_purl = |package: &Package| Package { purl: String::new(), ..package.clone() };

        let mut worst: BTreeMap<Package, Option<&Finding>> = BTreeMap::new();
        if self.id.is_none() {
            worst.extend(packages.iter().filter(|it| is_wanted(it)).map(|it| (without_purl(it), None)));
        }
        for finding in findings
            .iter()
            .filter(|it| self.id.as_ref().is_none_or(|id| it.has_id(id)) && is_wanted(&it.package))
        {
            let worst = worst.entry(without_purl(&finding.package)).or_default();
            *worst = worst.filter(|worst| worst.severity >= finding.severity).or(Some(finding));
        }
        let describe = |(package, finding): (Package, Option<&Finding>)| AffectedPackage {
            package,
            id: finding.map(|it| it.id.clone()),
            severity: finding.map(|it| it.severity),
            fixed_in: finding.and_then(|it| it.fixed_in.clone()),
        };
        Ok(worst.into_iter().map(describe).collect())
    }
}
