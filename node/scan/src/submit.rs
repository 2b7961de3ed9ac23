//! Stores the results that the worker submits. They are untrusted, because they derive from images.

use std::collections::{BTreeSet, HashSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use tokio::sync::SemaphorePermit;
use trow_api_admin::audit::record::kind;
use trow_api_admin::text::truncate;
use trow_api_admin::types::scan::worker::{DOCUMENT_MAX, Submission};
use trow_api_oci::records::{self, Record as _, Update};
use trow_api_policy::retention::running;
use trow_api_policy::vulnerability::{Counts, Finding, Report, Severity};
use trow_raft_consensus::blocking;
use trow_raft_state::View;
use trow_raft_types::command::SCAN_LEVEL;
use trow_raft_types::{Digest, RecordAudit, RecordChange, RepoName, clock};

use crate::artifact::{compress, decompress};
use crate::records::{DAY, Failure, Scan, ScanRequest, ScanResult};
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
        submission: Submission,
    ) -> Result<u64, ScanError> {
        self.check_enabled()?;
        self.parts.metadata.check_level(SCAN_LEVEL)?;
        let Submission { repo, scanner, database, report, sbom, error, is_temporary } = submission;
        check_scanner(&scanner, database)?;
        let (label, stored) = match (report, error) {
            (Some(report), None) => {
                ("scanned", self.store_scan(actor, (&repo, digest), (scanner, database), report, sbom).await)
            }
            (None, Some(why)) => {
                let fail = |_: &View, result: &mut ScanResult| {
                    let earlier = result.failure.as_ref().map_or(0, |failure| failure.attempts);
                    let attempts = if is_temporary { earlier.saturating_add(1) } else { 0 };
                    let why = truncate(&why, ERROR_MAX).into_owned();
                    result.failure = Some(Failure { repo: repo.clone(), at: clock::now(), why, attempts });
                    Ok(None)
                };
                ("failed", self.change_result(actor, digest, fail).await)
            }
            _ => return Err(ScanError::Invalid("expected either a report or an error".to_owned())),
        };
        self.metrics.count(if stored.is_ok() { label } else { "rejected" });
        stored
    }

    async fn store_scan(
        &self,
        actor: &str,
        (repo, digest): (&RepoName, Digest),
        (scanner, database): (String, u64),
        report: Report,
        sbom: Option<String>,
    ) -> Result<u64, ScanError> {
        let (report, report_blob, sbom_blob) = blocking(move || encode(report, sbom)).await?;
        self.is_stale().await;
        let earlier = check_replaceable(&self.parts.metadata.local(), digest, database)?;
        let sbom = match (sbom_blob, earlier.as_ref().filter(|scan| scan.scanner == scanner)) {
            (Some(blob), _) => self.store_blob(blob).await?,
            (None, Some(scan)) => scan.sbom,
            (None, None) => {
                return Err(ScanError::Conflict("no SBOM of this scanner is stored: send one".to_owned()));
            }
        };
        let report_digest = self.store_blob(report_blob).await?;
        let scan = Scan {
            artifact: self.store_artifact(sbom, report_digest).await?,
            sbom,
            report: report_digest,
            database,
            scanner,
            counts: Counts::of(&report.findings),
            fixable: Counts::of(report.findings.iter().filter(|it| it.fixed_in.is_some())),
            gaps: report.gaps.clone(),
        };
        let event = match earlier.filter(|earlier| earlier.report != scan.report) {
            Some(earlier) => self.event(repo, digest, &earlier, &report).await?,
            None => None,
        };
        self.change_result(actor, digest, |view, result| {
            // A repeated submission must not repeat the event.
            let is_new = check_replaceable(view, digest, database)?.is_none_or(|it| it.report != scan.report);
            (result.scan, result.failure) = (Some(scan.clone()), None);
            Ok(event.clone().filter(|_| is_new))
        })
        .await
    }

    /// Changes the result of a manifest, and removes its request.
    async fn change_result(
        &self,
        actor: &str,
        digest: Digest,
        change: impl Fn(&View, &mut ScanResult) -> Result<Option<RecordAudit>, ScanError>,
    ) -> Result<u64, ScanError> {
        let key = digest.to_string();
        let plan = |view: &View| {
            let mut stored = ScanResult::get(view, &key)?.unwrap_or_default();
            let audit = change(view, &mut stored.value)?;
            let mut changes = vec![stored.value.put(&key, stored.revision), ScanRequest::remove(view, &key)?];
            if stored.revision == 0 {
                changes.extend(self.eviction(view)?);
            }
            Ok::<_, ScanError>(Update { changes, audit, result: () })
        };
        Ok(records::update(&self.parts.metadata, actor, plan).await?.1)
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
        let workloads = running::workloads_of_part(&self.parts.metadata.local(), digest)?;
        if workloads.iter().all(|it| it.gone_since.is_some())
            || !report.findings.iter().any(|it| is_serious(&it))
        {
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

/// Validates the documents, and returns the report with the blobs of the report and the SBOM. Blocks.
fn encode(mut report: Report, sbom: Option<String>) -> Result<(Report, Bytes, Option<Bytes>), ScanError> {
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
    Ok((report, compress(&json).into(), sbom.map(Bytes::from)))
}
