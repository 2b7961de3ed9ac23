//! Derives the health summary from a cluster status: severity, findings and recommended actions.
//!
//! `trow cluster status` and the console both show it. The CLI computes it locally, so that it works with
//! nodes of any version.

mod checks;
mod disks;
mod headline;
mod members;
mod remedy;

use crate::types::cluster::{HealthSummary, RecommendedAction};
use crate::types::status::ClusterStatus;

pub use checks::POSSIBLY_LOST_AFTER;
pub use headline::NO_CLUSTER_HEADLINE;

/// Advice for recovering lost blobs. crane, oras and regctl skip the upload if the manifest exists.
pub const LOST_BLOBS_ADVICE: &str = "start a node that still stores them, run `trow lost repair BACKUP_DIR`, or push the images again \
    with `skopeo copy --all --preserve-digests` (crane, oras and regctl upload nothing while the manifest exists)";

/// The severity of a finding, in ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    #[default]
    Healthy,
    TooFew,
    Counting,
    Changing,
    Repairing,
    Degraded,
    DataLost,
    NoQuorum,
    NoCluster,
}

impl Severity {
    fn as_str(self) -> &'static str {
        match self {
            Severity::Healthy => "healthy",
            Severity::TooFew => "too few nodes",
            Severity::Counting => "counting",
            Severity::Changing => "changing",
            Severity::Repairing => "repairing",
            Severity::Degraded => "DEGRADED",
            Severity::DataLost => "DATA LOST",
            Severity::NoQuorum => "NO QUORUM",
            Severity::NoCluster => "NOT BORN",
        }
    }
}

/// The results of the health checks. The default is healthy.
#[derive(Default)]
pub struct Diagnosis {
    severity: Severity,
    findings: Vec<(Severity, String)>,
    advice: Vec<String>,
}

impl Diagnosis {
    /// Runs all checks.
    pub fn of(status: &ClusterStatus) -> Diagnosis {
        let mut verdict = Diagnosis::default();
        match status.cluster_id {
            None => checks::no_cluster(&mut verdict, status),
            Some(_) => checks::run(&mut verdict, status),
        }
        verdict
    }

    /// Adds a finding.
    fn add_finding(&mut self, severity: Severity, finding: String) {
        self.severity = self.severity.max(severity);
        self.findings.push((severity, finding));
    }

    /// Adds a recommended action, unless it is a duplicate.
    fn advise(&mut self, advice: impl Into<String>) {
        let advice = advice.into();
        if !self.advice.contains(&advice) {
            self.advice.push(advice);
        }
    }

    /// Returns whether there is neither a finding nor a recommended action.
    pub fn is_empty(&self) -> bool {
        self.findings.is_empty() && self.advice.is_empty()
    }

    fn has_advice(&self) -> bool {
        !self.advice.is_empty()
    }

    /// Returns the most severe finding and its recommended action, in one or two sentences.
    pub fn headline(&self, status: &ClusterStatus) -> String {
        let worst = self.findings.iter().find(|(severity, _)| *severity == self.severity);
        headline::of(self.severity, worst.map_or("", |(_, finding)| finding), status)
    }

    /// Converts to the form in `GET status`. `spare` is the number of further node failures tolerated.
    pub fn document(&self, status: &ClusterStatus, spare: u64) -> HealthSummary {
        let todo = |text: &String| RecommendedAction { text: text.clone(), command: command_in(text) };
        HealthSummary {
            severity: self.severity.as_str().to_lowercase(),
            headline: self.headline(status),
            findings: self.texts(),
            todo: self.advice.iter().map(todo).collect(),
            spare,
            settled_in_ms: status.members.iter().filter_map(|member| member.missing?.done_in_ms).max(),
        }
    }

    fn texts(&self) -> Vec<String> {
        self.findings.iter().map(|(_, finding)| finding.clone()).collect()
    }

    /// Formats the severity and all findings on one line.
    pub fn summary(&self, status: &ClusterStatus) -> String {
        let findings = match self.severity {
            Severity::Healthy => {
                let count = status.members.len() as u64;
                let are = if count == 1 { "is" } else { "are" };
                format!("{} {are} up, all blobs are fully replicated", nodes(count))
            }
            _ => self.texts().join("; "),
        };
        // "not born" is a value of the JSON API, so only the label differs.
        let label = if self.severity == Severity::NoCluster { "NO CLUSTER" } else { self.severity.as_str() };
        format!("{label}: {findings}")
    }

    /// Formats the summary, followed by one line per recommended action.
    pub fn with_advice(&self, status: &ClusterStatus) -> String {
        let advice: String = self.advice.iter().map(|advice| format!("\n  to do: {advice}")).collect();
        format!("{}{advice}", self.summary(status))
    }
}

/// Returns the first backtick-quoted command in `advice`.
fn command_in(advice: &str) -> Option<String> {
    let mut quoted = advice.split('`').skip(1).step_by(2);
    quoted.find(|text| text.starts_with("trow ") || text.starts_with("kubectl ")).map(str::to_owned)
}

/// `1 node` or `3 nodes`.
fn nodes(count: u64) -> String {
    if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") }
}
