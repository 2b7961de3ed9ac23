//! Types for the results of vulnerability scans.

pub mod search;
pub mod worker;

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::vulnerability::{Counts, Finding, Gap};
use trow_raft_types::{Digest, RepoName, clock};

use crate::text::human_duration;
use worker::{SAMPLE_SCANNER, WorkerState};

/// The age in milliseconds from which a database is stale.
pub const DATABASE_STALE: u64 = 3 * 24 * 3_600_000;

/// The scan results of an image in brief. For an index, each count is that of the worst platform.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScanSummary {
    /// Whether every selected platform has a result.
    pub is_scanned: bool,
    /// Whether the last scan of a platform failed. An earlier result still counts.
    pub has_failed: bool,
    /// All findings.
    pub counts: Counts,
    /// The findings that have a fix.
    pub fixable: Counts,
    /// The reasons why findings may be missing.
    pub gaps: Vec<Gap>,
    /// The date of the oldest database among the results, in milliseconds since the Unix epoch.
    pub database: Option<u64>,
    /// In lists, the platforms that the results cover, if the image also has others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub only_for: Vec<String>,
    /// Whether the findings are the made-up ones of `trow dev --demo`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_sample: bool,
}

impl ScanSummary {
    /// Returns the reasons why the counts may be wrong.
    pub fn caveats(&self) -> Vec<String> {
        let missing = if self.has_failed { "scan failed" } else { "not scanned" };
        let missing = (!self.is_scanned).then(|| missing.to_owned());
        let age = self.database.map(|at| clock::now().saturating_sub(at)).filter(|age| *age > DATABASE_STALE);
        let age = age.map(|age| format!("result {} days old", age / (24 * 3_600_000)));
        let sample = self.is_sample.then(|| SAMPLE_SCANNER.to_owned());
        sample.into_iter().chain(missing).chain(self.gaps.iter().map(Gap::to_string)).chain(age).collect()
    }

    /// Returns the summary without the findings that have no fix.
    #[must_use]
    pub fn only_fixable(&self) -> ScanSummary {
        ScanSummary { counts: self.fixable, ..self.clone() }
    }

    /// Returns whether a complete and recent scan found nothing.
    pub fn is_clean(&self) -> bool {
        self.counts == Counts::default() && self.caveats().is_empty()
    }
}

impl fmt::Display for ScanSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<String> =
            self.counts.nonzero().map(|(severity, count)| format!("{count} {severity}")).collect();
        let (counts, caveats) = (counts.join(", "), self.caveats().join(", "));
        match (counts.is_empty(), caveats.is_empty()) {
            (true, true) => f.write_str("none found"),
            (true, false) if self.is_scanned => write!(f, "unknown ({caveats})"),
            (true, false) => f.write_str(&caveats),
            (false, true) => f.write_str(&counts),
            (false, false) => write!(f, "{counts} ({caveats})"),
        }?;
        if self.only_for.is_empty() { Ok(()) } else { write!(f, " for {}", self.only_for.join(", ")) }
    }
}

/// Formats the age of a database with this date, such as `The database is 6 h 2 min old.`
pub fn database_age(date: u64) -> String {
    format!("The database is {} old.", human_duration(clock::now().saturating_sub(date)))
}

/// The response to `GET scan/image` and `POST scan/image`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImageScan {
    /// The repository. An upstream repository has the form `f/<host>/<repository>`.
    pub repo: RepoName,
    /// The digest of the image's manifest or index.
    pub digest: Digest,
    /// The results in brief.
    pub summary: ScanSummary,
    /// The manifests that are scanned for this image.
    pub platforms: Vec<PlatformScan>,
    /// The findings of all those platforms, each once.
    pub findings: Vec<Finding>,
    /// The number of findings, including those that `n` and `after` omit. 0 if `n` is 0.
    pub total: u64,
    /// The number of those findings that have a fix.
    #[serde(default)]
    pub fixable: u64,
    /// Why no new result can be expected, if the worker is missing or has no database.
    pub worker_problem: Option<String>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// The scan of one manifest.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlatformScan {
    /// The platform that the index declares, such as `linux/amd64`.
    pub platform: Option<String>,
    /// The manifest's digest.
    pub digest: Digest,
    /// Whether it has a result from the worker's current database.
    pub is_current: bool,
    /// Whether its layers are due to be read again, because that may reveal further packages.
    #[serde(default)]
    pub needs_sbom: bool,
    /// Whether a requested scan is waiting or running.
    pub is_requested: bool,
    /// The cause, if the last scan failed.
    pub failure: Option<String>,
}

/// The response to `GET scan/decision`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ScanDecision {
    /// Whether a `vulnerabilities` condition applies to the image.
    pub has_condition: bool,
    /// Why the condition denies the image. Null if it does not.
    pub denial: Option<String>,
    /// Whether the webhook enforces that denial.
    pub is_enforced: bool,
    /// The findings that cause the denial, without their titles and paths.
    pub findings: Vec<Finding>,
    /// The exceptions, grace periods and gaps that the webhook would warn about.
    pub warnings: Vec<String>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// The response to `GET scan/status`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScanStatus {
    /// The state that the worker last reported. Null if none has connected.
    pub worker: Option<WorkerState>,
    /// The time of the worker's last contact, to within 5 minutes, in milliseconds since the Unix epoch.
    pub contact: Option<u64>,
    /// The number of manifests whose results are kept current.
    pub watched: u64,
    /// The number of manifests that wait for a scan or a rescan.
    pub queue: u64,
    /// The number of stored results.
    pub results: u64,
    /// The number of manifests whose last scan failed.
    pub failed: u64,
    /// Up to 20 of the latest failures in repositories that the caller may pull from.
    pub failures: Vec<ScanFailure>,
    /// Problems that need attention.
    pub warnings: Vec<String>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// A failed scan.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScanFailure {
    /// `REPO@DIGEST`.
    pub image: String,
    /// The time in milliseconds since the Unix epoch.
    pub at: u64,
    /// The cause.
    pub why: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_and_recent_scan_is_shown_as_clean() {
        let clean = ScanSummary { is_scanned: true, database: Some(clock::now()), ..ScanSummary::default() };
        let counts = Counts { critical: 2, low: 1, ..Counts::default() };
        for (summary, text) in [
            (clean.clone(), "none found"),
            (ScanSummary::default(), "not scanned"),
            (ScanSummary { has_failed: true, ..ScanSummary::default() }, "scan failed"),
            (
                ScanSummary { gaps: vec![Gap::NoPackages], ..clean.clone() },
                "unknown (no packages recognized)",
            ),
            (
                ScanSummary { database: Some(clock::now() - 2 * DATABASE_STALE), ..clean.clone() },
                "unknown (result 6 days old)",
            ),
            (ScanSummary { counts, ..clean.clone() }, "2 critical, 1 low"),
            (ScanSummary { counts, is_sample: true, ..clean.clone() }, "2 critical, 1 low (sample data)"),
            (ScanSummary { counts, is_scanned: false, ..clean }, "2 critical, 1 low (not scanned)"),
        ] {
            assert_eq!(summary.to_string(), text);
            assert_eq!(summary.is_clean(), text == "none found", "{text}");
        }
    }
}
