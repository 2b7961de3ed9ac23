//! Looks up scan results for admission reviews, which never wait for a scan.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use trow_api_admin::text::human_duration;
use trow_api_admin::types::platform::Platform;
use trow_api_admission::ScanResults;
use trow_api_admission::signature::Purpose;
use trow_api_oci::workloads;
use trow_api_oci::workloads::placement::Placement;
use trow_api_policy::image_policy::{PlatformReport, ScanOutcome, ScanRequirement};
use trow_api_policy::retention::running;
use trow_api_policy::vulnerability::Report;
use trow_api_spec::Repository;
use trow_api_spec::repository_resolver::RepositoryResolver;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName, clock};

use crate::image::{self, Part, summarize};
use crate::names::pull_name;
use crate::queue::{Requester, to_request};
use crate::results::NOT_AN_IMAGE;
use crate::{ScanError, Scans};

/// The size of the cache in bytes.
const CACHE_SIZE: u64 = 32 << 20;
/// The maximum number of requests that reviews are proposing at a time.
const REQUESTS_MAX: usize = 64;

/// The findings of recently reviewed reports, by the report's digest.
pub(crate) struct ReportCache(Cache<Digest, Arc<Report>, ReportSize>);

#[derive(Clone)]
struct ReportSize;

impl Weighter<Digest, Arc<Report>> for ReportSize {
    fn weight(&self, _: &Digest, report: &Arc<Report>) -> u64 {
        let sizes = report.findings.iter().map(|it| {
            let texts = [&it.id, &it.package.name, &it.package.version]
                .into_iter()
                .chain(&it.fixed_in)
                .chain(&it.aliases);
            size_of_val(it) + texts.map(|text| size_of_val(text) + text.len()).sum::<usize>()
        });
        (size_of::<Report>() + sizes.sum::<usize>()) as u64
    }
}

impl Default for ReportCache {
    fn default() -> Self {
        // A large report must fit into one shard, and there are at most a few dozen reviews at a time.
        let options = quick_cache::OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity(1000)
            .weight_capacity(CACHE_SIZE)
            .build();
        let options = options.expect("the options are complete");
        ReportCache(Cache::with_options(options, ReportSize, Default::default(), Default::default()))
    }
}

/// Parses a report, and keeps only what a decision needs.
fn for_review(json: &[u8]) -> serde_json::Result<Arc<Report>> {
    let mut findings = serde_json::from_slice::<Report>(json)?.findings;
    for it in &mut findings {
        [it.title, it.package.source, it.package.path, it.package.purl] = Default::default();
        it.cves = Vec::new();
    }
    findings.shrink_to_fit();
    Ok(Arc::new(Report { findings, ..Report::default() }))
}

/// The manifests of an image that matter for a Pod.
struct Selection {
    /// Those that need a recent result.
    parts: Vec<Part>,
    /// The other platforms on which the Pod can run. Their findings count if they have a result.
    further: Vec<Part>,
    /// The images to scan in order to get the results of `parts`.
    to_scan: Vec<Digest>,
}

/// The platforms of `scan.platforms` count for every Pod, because a template's placement can change without a review.
fn select(
    view: &View,
    repo: &RepoName,
    image: Digest,
    wanted: &[Platform],
    placement: &Placement,
) -> Result<Selection, StateError> {
    let mut parts = image::parts(view, repo, image, wanted)?;
    let may_run = |platform: &Platform| {
        let (os, architecture) = platform.os_and_architecture();
        platform.is_linux() && placement.allows(os, architecture)
    };
    let mut others = Vec::new();
    for (digest, platform) in image::other_platforms(view, repo, image, &parts)? {
        let is_present = view.manifest(repo, &digest)?.is_some();
        if !parts.is_empty() && may_run(&platform) && (is_present || repo.is_cached()) {
            others.push(Part { platform: Some(platform), ..Part::new(repo, digest, is_present) });
        }
    }
    if parts.iter().any(|part| part.platform.as_ref().is_none_or(may_run)) {
        return Ok(Selection { parts, further: others, to_scan: vec![image] });
    }
    // The Pod can run only on other platforms, so the usual results say nothing about its image.
    let to_scan = std::iter::once(image).chain(others.iter().map(|part| part.digest)).collect();
    parts.extend(others);
    Ok(Selection { parts, further: Vec::new(), to_scan })
}

impl Scans {
    async fn outcome(
        &self,
        repository: &Repository,
        digest: Digest,
        needs: ScanRequirement,
        placement: &Placement,
        purpose: Purpose,
    ) -> Result<ScanOutcome, ScanError> {
        let Some((repo, digest)) = self.locate(repository, &Reference::Digest(digest)).await? else {
            return Ok(ScanOutcome::NotScanned(
                "the image cannot be scanned until it is in this registry".to_owned(),
            ));
        };
        let (Selection { parts, further, to_scan }, [results, further_results]) = {
            let view = self.parts.metadata.local();
            let selection = select(&view, &repo, digest, &self.parts.settings.platforms, placement)?;
            let results =
                [image::results(&view, &selection.parts)?, image::results(&view, &selection.further)?];
            (selection, results)
        };
        let summary = summarize(&results);
        let age = clock::now().saturating_sub(summary.database.unwrap_or_default());
        let problem = match summary.is_scanned {
            _ if parts.is_empty() => return Ok(ScanOutcome::NotScanned(NOT_AN_IMAGE.to_owned())),
            false if summary.has_failed => Some("the image's vulnerability scan failed".to_owned()),
            false => Some("the image is not scanned for vulnerabilities yet".to_owned()),
            true => (u128::from(age) > needs.max_age.as_millis()).then(|| {
                format!("the image's scan result is from a database that is {} old", human_duration(age))
            }),
        };
        if purpose == Purpose::Run {
            self.request_later(&repo, digest, &parts)?;
        }
        let unscanned = problem.map(|problem| {
            let commands =
                to_scan.iter().map(|digest| format!("`trow scan image {}@{digest}`", pull_name(&repo)));
            format!("{problem}: run {}", Vec::from_iter(commands).join(" and "))
        });

        let results = [results, further_results].concat();
        let mut reports = Vec::new();
        for (part, result) in parts.iter().chain(&further).zip(&results) {
            let Some(scan) = &result.scan else { continue };
            if if needs.fixable { scan.fixable } else { scan.counts }.reaches(needs.severity) {
                let read = self.read_report(&scan.report, &self.review_reader, for_review);
                let report = self.reviews.0.get_or_insert_async(&scan.report, read).await?;
                let platform = part.platform.as_ref().filter(|_| results.len() > 1).map(Platform::to_string);
                reports.push(PlatformReport { platform, report });
            }
        }
        Ok(ScanOutcome::Scanned { reports, gaps: summarize(&results).gaps, unscanned })
    }

    /// Requests a scan in the background, unless the results are current. If that fails, the next review tries again.
    fn request_later(&self, repo: &RepoName, image: Digest, parts: &[Part]) -> Result<(), ScanError> {
        if to_request(&self.parts.metadata.local(), parts, Requester::Review)?.is_empty() {
            return Ok(());
        }
        let mut requesting = self.requesting.lock();
        if requesting.len() < REQUESTS_MAX && requesting.insert(image) {
            let (this, repo, parts) = (self.clone(), repo.clone(), parts.to_vec());
            tokio::spawn(async move {
                if let Err(cause) = this.request(&repo, &parts, Requester::Review).await {
                    tracing::info!(%repo, digest = %image, %cause, "failed to request scan");
                }
                this.requesting.lock().remove(&image);
            });
        }
        Ok(())
    }
}

/// Returns whether containers have started in the namespace with this digest, or with all the manifests that are scanned
/// for it. A runtime may report one of those, or another index that lists them. Blocks.
fn has_run(
    view: &View,
    names: &RepositoryResolver,
    platforms: &[Platform],
    namespace: &str,
    digest: Digest,
) -> Result<Option<bool>, StateError> {
    let Some(started) = workloads::started_in(view, names, namespace)? else { return Ok(None) };
    let parts_of = |digest: Digest| {
        let mut all = BTreeSet::new();
        for repo in view.repos_with_manifest(&digest)? {
            all.extend(image::parts(view, &repo, digest, platforms)?.iter().map(|part| part.digest));
        }
        Ok::<_, StateError>(all)
    };
    if started.contains(&digest) {
        return Ok(Some(true));
    }
    let parts = parts_of(digest)?;
    for part in &parts {
        let mut has_run = false;
        for image in running::images_with(view, *part)?.intersection(&started) {
            has_run |= parts_of(*image)?.contains(part);
        }
        if !has_run {
            return Ok(Some(false));
        }
    }
    Ok(Some(!parts.is_empty()))
}

#[async_trait]
impl ScanResults for Scans {
    fn is_enabled(&self) -> bool {
        self.parts.settings.enabled
    }

    async fn has_run(&self, namespace: &str, digest: Digest) -> Result<bool, String> {
        let (namespace, names) = (namespace.to_owned(), self.parts.resolver.clone());
        match self
            .read(move |view, settings| has_run(view, &names, &settings.platforms, &namespace, digest))
            .await
        {
            Ok(Some(has_run)) => Ok(has_run),
            Ok(None) => Err("running images are not tracked: set retention.running = true".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn look_up(
        &self,
        repository: &Repository,
        digest: Digest,
        needs: ScanRequirement,
        placement: &Placement,
        purpose: Purpose,
    ) -> Result<ScanOutcome, String> {
        if let Err(disabled) = self.check_enabled() {
            return Ok(ScanOutcome::NotScanned(disabled.to_string()));
        }
        self.outcome(repository, digest, needs, placement, purpose).await.map_err(|error| error.to_string())
    }
}
