//! Derives the health summary from a cluster status: severity, findings and recommended actions.
//!
//! `trow cluster status` and the console both show it. The CLI computes it locally, so that it works with
//! nodes of any version.

mod checks;
mod disks;
mod headline;
mod members;
mod remedy;

use crate::types::cluster::HealthSummary;
use crate::types::finding::{Finding, RecommendedAction, Severity};
use crate::types::status::ClusterStatus;

pub use checks::POSSIBLY_LOST_AFTER;
pub use headline::NO_CLUSTER_HEADLINE;

/// Advice for recovering lost blobs. crane, oras and regctl skip the upload if the manifest exists.
pub const LOST_BLOBS_ADVICE: &str = "start a node that still stores them, run `trow lost repair BACKUP_DIR`, or push the images again \
    with `skopeo copy --all --preserve-digests` (crane, oras and regctl upload nothing while the manifest exists)";

/// The results of the health checks. The default is healthy.
#[derive(Default)]
pub struct Diagnosis {
    severity: Severity,
    findings: Vec<Finding>,
    advice: Vec<RecommendedAction>,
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

    /// Adds a finding. `kind` is part of the JSON API.
    fn add_finding(&mut self, kind: &str, severity: Severity, text: String) {
        self.severity = self.severity.clone().max(severity.clone());
        self.findings.push(Finding { kind: kind.to_owned(), severity, text, action: None });
    }

    /// Recommends an action for the last finding.
    fn advise(&mut self, advice: impl Into<String>) {
        self.recommend(self.findings.len().saturating_sub(1), RecommendedAction::new(advice));
    }

    /// Recommends waiting for the cluster to resolve the last finding.
    fn advise_waiting(&mut self, advice: impl Into<String>) {
        self.recommend(self.findings.len().saturating_sub(1), RecommendedAction::automatic(advice));
    }

    /// Recommends an action for the findings from position `first` on. Each action is listed once.
    fn recommend(&mut self, first: usize, action: RecommendedAction) {
        for finding in self.findings.iter_mut().skip(first) {
            finding.action.get_or_insert_with(|| action.clone());
        }
        if !self.advice.contains(&action) {
            self.advice.push(action);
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
        let worst = self.findings.iter().find(|finding| finding.severity == self.severity);
        headline::of(&self.severity, worst.map_or("", |finding| &finding.text), status)
    }

    /// Converts to the form in `GET status`. `spare` is the number of further node failures tolerated.
    pub fn document(&self, status: &ClusterStatus, spare: u64) -> HealthSummary {
        HealthSummary {
            severity: self.severity.clone(),
            headline: self.headline(status),
            findings: self.texts(),
            details: self.findings.clone(),
            todo: self.advice.clone(),
            spare,
            settled_in_ms: status.members.iter().filter_map(|member| member.missing?.done_in_ms).max(),
        }
    }

    fn texts(&self) -> Vec<String> {
        self.findings.iter().map(|finding| finding.text.clone()).collect()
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
        let label = match &self.severity {
            Severity::NoCluster => "NO CLUSTER".to_owned(),
            severity if *severity >= Severity::Degraded => severity.as_str().to_uppercase(),
            severity => severity.as_str().to_owned(),
        };
        format!("{label}: {findings}")
    }

    /// Formats the summary, followed by one line per recommended action.
    pub fn with_advice(&self, status: &ClusterStatus) -> String {
        let advice: String = self.advice.iter().map(|advice| format!("\n  to do: {}", advice.text)).collect();
        format!("{}{advice}", self.summary(status))
    }
}

/// `1 node` or `3 nodes`.
fn nodes(count: u64) -> String {
    if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") }
}
