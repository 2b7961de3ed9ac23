//! Stores the results that the worker submits. They are untrusted, because they derive from images.

use std::collections::{BTreeSet, HashSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::OptionFuture;
use tokio::sync::SemaphorePermit;
use trow_api_admin::audit::record::kind;
use trow_api_admin::text::truncate;
use trow_api_admin::types::scan::worker::{
    ANALYSIS_MAX, DOCUMENT_MAX, ScanInProgress, Submission, WorkerState,
};
use trow_api_oci::records::{self, Record as _, Update};
use trow_api_policy::vulnerability::{Counts, Finding, Gap, Report, Severity};
use trow_raft_consensus::blocking;
use trow_raft_state::View;
use trow_raft_types::command::SCAN_LEVEL;
use trow_raft_types::{Digest, RecordAudit, RecordChange, RepoName, clock};

use crate::artifact::{compress, decompress};
use crate::image::Part;
use crate::pulled::Pulled;
use crate::records::{DAY, Failure, Scan, ScanRequest, ScanResult, UnidentifiedJars, Work};
use crate::{ScanError, Scans};

/// The length in bytes at which the worker's error messages are truncated.
pub(crate) const ERROR_MAX: usize = 1024;
const SCANNER_MAX: usize = 128;
/// The number of vulnerabilities that an event names.
const EVENT_IDS_MAX: usize = 20;

/// Checks the worker's description of itself.
pub(crate) fn check_scanner(scanner: &str, database: u64) -> Result<(), ScanError> {
    if scanner.len() > SCANNER_MAX {
        return Err(ScanError::Invalid(format!("scanner must not exceed {SCANNER_MAX} bytes")));
    }
    // No later database could replace its results.
    if database > clock::now() + DAY {
        return Err(ScanError::Invalid("the database's date is in the future: check the clocks".to_owned()));
    }
    Ok(())
}

impl Scans {
    /// Waits for the turn to read a submission into memory.
    pub async fn submission_turn(&self) -> Option<SemaphorePermit<'_>> {
        self.submissions.acquire().await.ok()
    }

    /// Stores the outcome of scanning a manifest, and returns the log index of the change.
    ///
    /// # Errors
    /// Fails if the submission is invalid or outdated, or if there is no quorum.
    pub async fn submit(
        &self,
        actor: &str,
        digest: Digest,
        mut submission: Submission,
    ) -> Result<u64, ScanError> {
        self.check_enabled()?;
        self.parts.metadata.check_level(SCAN_LEVEL)?;
        check_scanner(&submission.scanner, submission.database)?;
        let (label, stored) = match (submission.report.take(), submission.error.take()) {
            (Some(report), None) => ("scanned", self.store_scan(actor, digest, submission, report).await),
            (None, Some(why)) => {
                let Submission { repo, scanner, database, is_temporary, .. } = submission;
                let fail = |view: &View, result: &mut ScanResult| {
                    let earlier = result.failure.as_ref().map_or(0, |failure| failure.attempts);
                    let attempts = if is_temporary { earlier.saturating_add(1) } else { 0 };
                    let failure = failure(view, digest, (&repo, &why), (&scanner, database))?;
                    result.failure = Some(Failure { attempts, ..failure });
                    Ok((Vec::new(), None))
                };
                ("failed", self.change_result(actor, digest, true, fail).await)
            }
            _ => return Err(ScanError::Invalid("expected either a report or an error".to_owned())),
        };
        self.metrics.count(if stored.is_ok() { label } else { "rejected" });
        stored
    }

    async fn store_scan(
        &self,
        actor: &str,
        digest: Digest,
        submission: Submission,
        report: Report,
    ) -> Result<u64, ScanError> {
        let Submission { repo, scanner, database, sbom, analysis, .. } = submission;
        let (report, report_blob, new) = blocking(move || encode(report, sbom, analysis)).await?;
        self.is_stale().await;
        let earlier = check_replaceable(&self.parts.metadata.local(), digest, database)?;
        let has_read_layers = new.is_some();
        let (sbom, analysis, source, java) =
            match (new, earlier.as_ref().filter(|scan| scan.scanner == scanner || !submission.used_analysis))
            {
                (Some(NewSbom { sbom, analysis }), _) => {
                    let stored_at = first_stored(&self.parts.metadata.local(), digest)?;
                    let java = submission
                        .incomplete_java_database
                        .map(|index| UnidentifiedJars { index, stored_at });
                    let analysis =
                        OptionFuture::from(analysis.map(|blob| self.store_blob(blob))).await.transpose()?;
                    (self.store_blob(sbom).await?, analysis, Some(repo.clone()), java)
                }
                (None, Some(scan)) => (
                    scan.sbom,
                    scan.analysis.filter(|_| submission.used_analysis),
                    scan.repo.clone(),
                    scan.java,
                ),
                (None, None) => {
                    return Err(ScanError::Conflict(
                        "no SBOM of this scanner is stored: send one".to_owned(),
                    ));
                }
            };
        let report_digest = self.store_blob(report_blob).await?;
        let java_gap = java.is_some_and(UnidentifiedJars::may_be_newer).then_some(Gap::UnidentifiedJars);
        let stored_at = match earlier.as_ref().filter(|_| source.is_none()) {
            Some(earlier) => earlier.read_before(&self.parts.metadata.local())?,
            None => None,
        };
        let scan = Scan {
            artifact: self.store_artifact(&digest, [sbom, report_digest], analysis).await?,
            sbom,
            report: report_digest,
            database,
            scanner,
            counts: Counts::of(&report.findings),
            fixable: Counts::of(report.findings.iter().filter(|it| it.fixed_in.is_some())),
            gaps: report.gaps.iter().copied().chain(java_gap).collect(),
            analysis,
            repo: source,
            stored_at,
            java,
        };
        let event = match earlier.filter(|earlier| earlier.report != scan.report) {
            Some(earlier) => self.event(&repo, digest, &earlier, &report).await?,
            None => None,
        };
        self.change_result(actor, digest, has_read_layers, |view, result| {
            // A repeated submission must not repeat the event.
            let is_new = check_replaceable(view, digest, database)?.is_none_or(|it| it.report != scan.report);
            (result.scan, result.failure) = (Some(scan.clone()), None);
            let pulled = Pulled::add(view, &repo, &digest)?.filter(|_| has_read_layers);
            Ok((Vec::from_iter(pulled), event.clone().filter(|_| is_new)))
        })
        .await
    }

    /// Changes the result of a manifest, and removes its request. A request for a new SBOM is kept unless `ends_any`.
    async fn change_result(
        &self,
        actor: &str,
        digest: Digest,
        ends_any: bool,
        change: impl Fn(&View, &mut ScanResult) -> Result<(Vec<RecordChange>, Option<RecordAudit>), ScanError>,
    ) -> Result<u64, ScanError> {
        let key = digest.to_string();
        let plan = |view: &View| {
            let mut stored = ScanResult::get(view, &key)?.unwrap_or_default();
            let (mut changes, audit) = change(view, &mut stored.value)?;
            stored.value.interruptions = 0;
            changes.push(stored.value.put(&key, stored.revision));
            if ends_any || !ScanRequest::waiting(view, &digest)?.is_some_and(|request| request.recreate) {
                changes.push(ScanRequest::remove(view, &key)?);
            }
            if stored.revision == 0 {
                changes.extend(self.eviction(view)?);
            }
            Ok::<_, ScanError>(Update { changes, audit, result: () })
        };
        Ok(records::update(&self.parts.metadata, actor, plan).await?.1)
    }

    /// Returns the changes that count a scan during which the worker stopped. The node counts them, because an evicted
    /// worker loses its disk.
    pub(crate) fn interruption(
        &self,
        view: &View,
        ScanInProgress { repo, digest }: ScanInProgress,
        worker: &WorkerState,
    ) -> Result<Vec<RecordChange>, ScanError> {
        let key = digest.to_string();
        let mut stored = ScanResult::get(view, &key)?.unwrap_or_default();
        let Ok(eviction) = (if stored.revision == 0 { self.eviction(view) } else { Ok(None) }) else {
            return Ok(Vec::new());
        };
        let (result, mut changes) = (&mut stored.value, Vec::from_iter(eviction));
        result.interruptions = result.interruptions.saturating_add(1);
        if result.interruptions > 1 {
            let why = format!(
                "the worker stopped {} times while it scanned this image: give it more memory or disk space",
                result.interruptions
            );
            let failure =
                failure(view, digest, (&repo, &why), (&worker.scanner, worker.database.unwrap_or_default()))?;
            // A restart is expensive, so the delay grows faster than for other failures.
            result.failure = Some(Failure { attempts: result.interruptions.saturating_mul(3), ..failure });
            changes.push(ScanRequest::remove(view, &key)?);
        }
        changes.push(result.put(&key, stored.revision));
        Ok(changes)
    }

    /// Returns the removal of an unwatched result, if one more would exceed the limit.
    fn eviction(&self, view: &View) -> Result<Option<RecordChange>, ScanError> {
        let limit = self.parts.settings.results_max;
        if view.record_summary(ScanResult::KIND)?.count < limit {
            return Ok(None);
        }
        let inventory = self.inventory.last().unwrap_or_default();
        for key in inventory.unwatched_results.iter().map(Digest::to_string) {
            if ScanResult::get(view, &key)?.is_some() {
                return Ok(Some(ScanResult::remove(view, &key)?));
            }
        }
        Err(ScanError::Unavailable(format!(
            "the limit of {limit} scan results has been reached: narrow scan.repos"
        )))
    }

    /// Returns the event for the serious vulnerabilities that a running image has gained since `earlier`.
    pub(crate) async fn event(
        &self,
        repo: &RepoName,
        digest: Digest,
        earlier: &Scan,
        report: &Report,
    ) -> Result<Option<RecordAudit>, ScanError> {
        let is_serious = |finding: &&Finding| finding.reaches(Severity::High, true);
        if !report.findings.iter().any(|it| is_serious(&it)) {
            return Ok(None);
        }
        let inventory = self.inventory().await?;
        let mut running = inventory.images.iter().take_while(|image| image.is_running());
        if !running.any(|image| image.parts.iter().any(|part| part.digest == digest)) {
            return Ok(None);
        }
        let before = self.report(&earlier.report).await?;
        let known: HashSet<&str> = before.findings.iter().filter(is_serious).map(|it| &*it.id).collect();
        let new = report.findings.iter().filter(is_serious).filter(|it| !known.contains(&*it.id));
        let new: BTreeSet<&str> = new.map(|it| &*it.id).collect();
        let more = (new.len() > EVENT_IDS_MAX).then(|| format!(", and {} more", new.len() - EVENT_IDS_MAX));
        let ids =
            Vec::from_iter(new.iter().copied().take(EVENT_IDS_MAX)).join(", ") + &more.unwrap_or_default();
        let event = RecordAudit::new(kind::VULNERABLE, &format!("{repo}@{digest}"), "").with_reason(ids);
        let event = RecordAudit { repository: repo.to_string(), digest: digest.to_string(), ..event };
        Ok((!new.is_empty()).then_some(event))
    }
}

/// Returns a permanent failure that happened now.
fn failure(
    view: &View,
    digest: Digest,
    (repo, why): (&RepoName, &str),
    (scanner, database): (&str, u64),
) -> Result<Failure, ScanError> {
    let worker =
        WorkerState { scanner: scanner.to_owned(), database: Some(database), ..WorkerState::default() };
    // A cached repository that does not share the result had to deliver the layers.
    let result = if repo.is_cached() && view.manifest(repo, &digest)?.is_some() {
        Part::new(repo, digest, true).result(view)?
    } else {
        ScanResult::of(view, &digest)?
    };
    Ok(Failure {
        repo: repo.clone(),
        at: clock::now(),
        why: truncate(why, ERROR_MAX).into_owned(),
        attempts: 0,
        is_rescan: result.work(&worker) == Some(Work::Rescan),
        with: Some((worker.scanner, database)),
    })
}

/// Returns when any repository first stored the manifest.
fn first_stored(view: &View, manifest: Digest) -> Result<u64, ScanError> {
    let mut first = clock::now();
    for repo in view.repos_with_manifest(&manifest)? {
        first = view.manifest(&repo, &manifest)?.map_or(first, |row| row.pushed_at.min(first));
    }
    Ok(first)
}

/// Checks that a result from `database` may replace the stored scan, and returns that.
fn check_replaceable(view: &View, digest: Digest, database: u64) -> Result<Option<Scan>, ScanError> {
    if !view.has_manifest(&digest)? {
        return Err(ScanError::NotFound(format!("the manifest {digest} no longer exists")));
    }
    match ScanResult::of(view, &digest)?.scan {
        Some(scan) if scan.database > database => Err(ScanError::Conflict(
            "the stored result is from a newer database: update the worker's".to_owned(),
        )),
        scan => Ok(scan),
    }
}

/// The blobs that derive from an image's layers.
struct NewSbom {
    sbom: Bytes,
    analysis: Option<Bytes>,
}

/// Validates the documents, and returns the report with its blob and the other ones. Blocks.
fn encode(
    mut report: Report,
    sbom: Option<String>,
    analysis: Option<String>,
) -> Result<(Report, Bytes, Option<NewSbom>), ScanError> {
    let analysis = match analysis.map(|text| STANDARD.decode(text)) {
        Some(Ok(bytes)) if bytes.len() <= ANALYSIS_MAX => Some(Bytes::from(bytes)),
        Some(_) => {
            let why = format!("the analysis must be base64 of up to {} MiB", ANALYSIS_MAX >> 20);
            return Err(ScanError::Invalid(why));
        }
        None => None,
    };
    let invalid = |why: String| ScanError::Invalid(format!("invalid SBOM: {why}"));
    let sbom = sbom.map(|text| STANDARD.decode(text)).transpose().map_err(|why| invalid(why.to_string()))?;
    if let Some(compressed) = &sbom {
        let json = decompress(compressed).map_err(|why| invalid(why.to_string()))?;
        serde_json::from_slice::<serde::de::IgnoredAny>(&json).map_err(|why| invalid(why.to_string()))?;
    }
    report.normalize().map_err(ScanError::Invalid)?;
    let json = serde_json::to_vec(&report).expect("a report serializes to JSON");
    if json.len() > DOCUMENT_MAX {
        return Err(ScanError::Invalid(format!("the report exceeds {} MiB", DOCUMENT_MAX >> 20)));
    }
    Ok((report, compress(&json).into(), sbom.map(|sbom| NewSbom { sbom: sbom.into(), analysis })))
}
