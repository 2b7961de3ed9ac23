//! Types for `GET scan/search` and `GET scan/overview`.

use std::collections::BTreeSet;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::vulnerability::{Counts, Package, Severity};
use trow_raft_types::{Digest, RepoName, Tag, clock};

use super::{DATABASE_STALE, ScanSummary, database_age};
use crate::text::pluralize;
use crate::types::images::InUseTracking;

/// The number of names that a phrase lists.
pub const NAMES_SHOWN: usize = 10;

/// A line of the response: a matching image, a vulnerability, or the progress so far.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "VulnerabilitySearchLine")]
pub struct SearchLine {
    /// A matching image. Running images come first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<AffectedImage>,
    /// With `by_id`, a vulnerability. The most severe come first, and among them those with the most workloads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vulnerability: Option<Vulnerability>,
    /// The images that have been searched so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
}

/// One vulnerability in all searched images.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Vulnerability {
    /// Its ID.
    pub id: String,
    /// The highest severity among its findings.
    pub severity: Severity,
    /// A short description.
    pub title: String,
    /// The names of up to five affected packages.
    pub packages: BTreeSet<String>,
    /// The number of images that have it.
    pub images: u64,
    /// The number of those images in which an affected package has a fix.
    pub fixable_images: u64,
    /// The number of those images in which an affected package has no fix.
    pub unfixed_images: u64,
    /// The number of workloads that run those images or will. Null without `view`, or if they are not tracked.
    pub workloads: Option<u64>,
    /// Whether there may be further workloads.
    pub has_more_workloads: bool,
}

impl Vulnerability {
    /// Returns the number of workloads as text.
    pub fn workload_count(&self) -> Option<String> {
        self.workloads
            .map(|count| format!("{}{count}", if self.has_more_workloads { "at least " } else { "" }))
    }

    /// Returns whether it has a fix, as text.
    pub fn fix(&self) -> &'static str {
        match (self.fixable_images, self.unfixed_images) {
            (0, _) => "no fix",
            (_, 0) => "available",
            _ => "partial",
        }
    }
}

/// The response to `GET scan/overview`. An image that is in several repositories counts in each, unless
/// `only_running` is set.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ScanOverview {
    /// Whether the numbers cover only the images that workloads run or will run.
    pub only_running: bool,
    /// The number of images.
    pub images: u64,
    /// The number of images with a critical finding.
    pub critical: u64,
    /// The number of images that lack a result, or that run but are not in this registry.
    pub unscanned: u64,
    /// The number of other images whose results have gaps, predate the current database or scanner, or omit a platform.
    pub incomplete: u64,
    /// The number of further images that the caller may not see. Always zero without `view`.
    pub hidden: u64,
    /// With `only_running`, whether the list of running images may be incomplete or outdated.
    pub may_lack_running: bool,
    /// Whether any findings are the made-up ones of `trow dev --demo`.
    pub has_samples: bool,
    /// Up to five images with critical findings, worst first.
    pub worst: Vec<AffectedImage>,
    /// The time of the count in milliseconds since the Unix epoch.
    pub counted_at: u64,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// An image that matches a search.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AffectedImage {
    /// The repository. An upstream repository has the form `f/<host>/<repository>`.
    pub repo: RepoName,
    /// The digest of the image's manifest or index.
    pub digest: Digest,
    /// One of its tags, preferably the one that workloads use.
    pub tag: Option<Tag>,
    /// Its results in brief.
    pub summary: ScanSummary,
    /// The workloads that run it or will. Requires `view`.
    pub workloads: Vec<String>,
    /// The rollback targets and finished workloads that use it. Requires `view`.
    #[serde(default)]
    pub idle_workloads: Vec<String>,
    /// Whether further workloads may use it.
    pub has_more_workloads: bool,
    /// Up to 20 matching packages. Empty unless the search has an ID or a package.
    pub packages: Vec<AffectedPackage>,
    /// The number of matching packages.
    pub package_count: u64,
}

impl AffectedImage {
    /// Returns `REPO:TAG`, or `REPO@DIGEST` for an untagged image.
    pub fn name(&self) -> String {
        self.tag
            .as_ref()
            .map_or_else(|| format!("{}@{}", self.repo, self.digest), |tag| format!("{}:{tag}", self.repo))
    }

    /// Returns the workloads as one phrase, or `None` if there are none. Idle ones are named only if none runs.
    pub fn used_by(&self) -> Option<String> {
        let more = if self.has_more_workloads { " and possibly more" } else { "" };
        match (&self.workloads[..], &self.idle_workloads[..]) {
            ([], []) => None,
            ([], idle) => Some(format!("not running (idle: {})", abridged(idle, idle.len() as u64))),
            (running, _) => Some(abridged(running, running.len() as u64) + more),
        }
    }
}

/// Joins the first few of `total` names.
fn abridged(names: &[String], total: u64) -> String {
    let shown = &names[..names.len().min(NAMES_SHOWN)];
    match total.saturating_sub(shown.len() as u64) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// A running image that was not searched.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UnsearchedImage {
    /// Its name, with the platform if only that is missing.
    pub image: String,
    /// Why it was not searched.
    pub reason: UnsearchedReason,
    /// The workloads that run it or will.
    pub workloads: Vec<String>,
}

/// The reason that an image was not searched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum UnsearchedReason {
    /// This registry does not have it.
    Missing,
    /// Its scan failed.
    Failed,
    /// It is not a container image for Linux.
    Unsupported,
    /// It has no readable result.
    #[serde(other)]
    NotScanned,
}

impl fmt::Display for UnsearchedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            UnsearchedReason::Missing => "not in this registry",
            UnsearchedReason::Failed => "scan failed",
            UnsearchedReason::Unsupported => "cannot be scanned",
            UnsearchedReason::NotScanned => "no scan result",
        })
    }
}

/// A package that matches a search.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct AffectedPackage {
    /// The package.
    pub package: Package,
    /// The vulnerability that was searched for, or else the package's most severe one. Null if it has none.
    pub id: Option<String>,
    /// The severity of that vulnerability.
    pub severity: Option<Severity>,
    /// The versions that fix that vulnerability.
    pub fixed_in: Option<String>,
}

/// How much a search has covered. An image that is in several repositories counts in each.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "VulnerabilitySearchCoverage")]
#[serde(default)]
pub struct Coverage {
    /// Whether the search has ended.
    pub is_complete: bool,
    /// The ID that was searched for, in its standard form.
    pub id: Option<String>,
    /// The part of a package's name that was searched for. If it equals `id`, either had to match.
    pub package: Option<String>,
    /// Whether the search was limited to the findings that have a fix.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_fixable: bool,
    /// The number of images within the search's scope.
    pub images: u64,
    /// The number of images whose results were searched.
    pub searched: u64,
    /// The number of searched images whose findings are the made-up ones of `trow dev --demo`.
    #[serde(skip_serializing_if = "is_zero")]
    pub samples: u64,
    /// The number of searched images whose results have gaps.
    pub with_gaps: u64,
    /// The number of searched images whose results are from an older database than the worker's.
    pub outdated: u64,
    /// The names of searched images with gaps, outdated results or old SBOMs: all running ones, or else up to 10.
    pub partial_images: Vec<String>,
    /// The number of searched images whose SBOM is from an earlier version of Trow, and may lack packages.
    pub old_sboms: u64,
    /// The number of searched images that also have platforms which were not searched.
    pub with_other_platforms: u64,
    /// The names of up to 10 of those images.
    pub other_platform_images: Vec<String>,
    /// The platforms that were searched in those images.
    pub platforms: BTreeSet<String>,
    /// The number of images that lack a readable result for a platform, or that run but are not in this registry.
    pub unscanned: u64,
    /// The names of those images: all running ones, or else up to 10.
    pub unscanned_images: Vec<String>,
    /// All of those images that are running. Requires `view`.
    pub unsearched_running: Vec<UnsearchedImage>,
    /// The number of running images that the caller may not see, and that no other number includes. Requires `view`.
    pub hidden_running: u64,
    /// Whether every running image is accounted for, including those that this registry does not have.
    pub knows_all_running: bool,
    /// With `running`, the matching images that only rollback targets and finished workloads use.
    pub idle_matches: Vec<String>,
    /// With `running`, the number of images of such workloads that were not searched.
    pub idle_unscanned: u64,
    /// The number of matching images, including those that `n` omits.
    pub matches: u64,
    /// Without `id` and `package`, the findings of the matching images added up, or with `by_id` the vulnerabilities.
    pub totals: Counts,
    /// The part of `totals` that has a fix.
    pub fixable: Counts,
    /// The date of the oldest database among the results, in milliseconds since the Unix epoch.
    pub database: Option<u64>,
    /// Whether the caller may pull from only some repositories.
    pub is_limited: bool,
    /// The state of the list of running images. Null without `view`.
    pub running: Option<InUseTracking>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Coverage {
    /// Describes what was and was not searched, in sentences. `only_running` is the search's `running`.
    pub fn sentences(&self, only_running: bool) -> Vec<String> {
        let mut all = vec![self.totals(only_running)];
        all.extend(self.unsearched_running.iter().map(|UnsearchedImage { image, reason, workloads }| {
            format!(
                "Not searched: {image} ({reason}), used by {}.",
                abridged(workloads, workloads.len() as u64)
            )
        }));
        let running = self.unsearched_running.len();
        if let Some(others) = self.unscanned_images.get(running..).filter(|names| !names.is_empty()) {
            all.push(format!(
                "Not scanned: {}.",
                abridged(others, self.unscanned.saturating_sub(running as u64))
            ));
        }
        if !self.partial_images.is_empty() {
            let more = if self.partial_images.len() < NAMES_SHOWN { "" } else { " among others" };
            let names = &self.partial_images[..self.partial_images.len().min(NAMES_SHOWN)];
            all.push(format!("Incomplete or outdated{more}: {}.", names.join(", ")));
        }
        if self.with_other_platforms > 0 {
            all.push(format!(
                "Searched only for {}, and not for other platforms: {}.",
                Vec::from_iter(self.platforms.iter().cloned()).join(", "),
                abridged(&self.other_platform_images, self.with_other_platforms)
            ));
        }
        if !self.idle_matches.is_empty() {
            let names = abridged(&self.idle_matches, self.idle_matches.len() as u64);
            all.push(format!(
                "Rollback targets or finished workloads use matching images that do not run: {names}."
            ));
        }
        if self.idle_unscanned > 0 {
            let images = pluralize(self.idle_unscanned, "image");
            all.push(format!(
                "Rollback targets or finished workloads use {images} that could not be searched."
            ));
        }
        all.extend(self.scope(only_running));
        all.extend(self.only_fixable.then(|| {
            "Findings without a fix are omitted, as are packages that have no finding with a fix.".to_owned()
        }));
        all.extend(self.doubts());
        all
    }

    /// Returns why the search must not be taken for an all-clear, if it could be. `only_running` is its `running`.
    pub fn why_inconclusive(&self, only_running: bool) -> Option<String> {
        if only_running && self.running == Some(InUseTracking::Stale) {
            return Some("the list of running images is outdated: see `trow cluster status`".to_owned());
        }
        let is_partial = self.unscanned + self.with_gaps + self.outdated + self.old_sboms + self.samples > 0
            || only_running && (self.hidden_running > 0 || !self.knows_all_running);
        let is_stale = self.database.is_some_and(|date| clock::now().saturating_sub(date) > DATABASE_STALE);
        let why = match (is_partial, is_stale) {
            _ if self.matches > 0 => return None,
            (true, _) => "not every image was searched in full and with the current database",
            (false, true) => "the database is outdated: see `trow scan status`",
            (false, false) => return None,
        };
        Some(format!("nothing matches, but {why}"))
    }

    fn totals(&self, only_running: bool) -> String {
        let all = pluralize(self.images, if only_running { "running image" } else { "image" });
        let mut text = format!("Searched {} of {all}", self.searched);
        for (count, verbs, rest) in [
            (self.unscanned, ["is", "are"], "not scanned"),
            (self.samples, ["has", "have"], "made-up sample findings"),
            (self.with_gaps, ["could"; 2], "be checked only in part"),
            (self.outdated, ["was", "were"], "not rescanned with the current database"),
            (self.old_sboms, ["has", "have"], "an old SBOM that may lack packages"),
        ] {
            if count > 0 {
                text += &format!("; {count} {} {rest}", verbs[usize::from(count > 1)]);
            }
        }
        format!("{text}.{}", self.database.map(|date| format!(" {}", database_age(date))).unwrap_or_default())
    }

    /// Describes the images that the numbers do not include.
    fn scope(&self, only_running: bool) -> impl Iterator<Item = String> {
        let limited = if self.is_limited { ", or that you may not pull," } else { "" };
        let other = if self.knows_all_running { "Other images" } else { "Images" };
        let all = [
            (self.hidden_running > 0).then(|| {
                format!(
                    "You may not see {}, which the numbers omit.",
                    pluralize(self.hidden_running, "running image")
                )
            }),
            (!(only_running && self.knows_all_running))
                .then(|| format!("{other} that Trow does not have{limited} are not covered.")),
            (self.running == Some(InUseTracking::Stale)).then(|| {
                "The list of running images may be outdated, because Kubernetes is not reporting.".to_owned()
            }),
        ];
        all.into_iter().flatten()
    }

    /// Describes what a search without matches rests on.
    fn doubts(&self) -> Option<String> {
        let database = match self.database {
            Some(date) => format!("The database of {}", clock::timestamp(date)),
            None => "A database".to_owned(),
        };
        let unlisted =
            "Packages that the scanner does not recognize, such as code that is compiled in, are not found.";
        match (&self.id, &self.package) {
            _ if self.matches > 0 || !self.idle_matches.is_empty() => None,
            (Some(id), Some(package)) if id == package => Some(format!(
                "{id:?} was searched for as an ID and as part of a package's name, but not as a vulnerability's \
                 nickname. {database} may not know a new ID yet: search for the affected package with `trow vulns \
                 --package NAME`. {unlisted}"
            )),
            (Some(id), _) => Some(format!(
                "{database} may not know {id} yet, and Trow cannot tell whether it does: also search for the affected \
                 package with `trow vulns --package NAME`."
            )),
            (None, Some(_)) if self.only_fixable => Some(unlisted.to_owned()),
            (None, Some(package)) => Some(format!(
                "No name of a package, a source package or its file contains {package:?}. {unlisted}"
            )),
            (None, None) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_is_an_all_clear_only_if_it_covered_everything_with_current_data() {
        let all = Coverage {
            database: Some(clock::now()),
            running: Some(InUseTracking::Fresh),
            knows_all_running: true,
            ..Coverage::default()
        };
        let outdated = Some(InUseTracking::Stale);
        for (coverage, only_running, says) in [
            (all.clone(), true, None),
            (Coverage { running: outdated, ..all.clone() }, false, None),
            (Coverage { running: outdated, matches: 1, ..all.clone() }, true, Some("list of running images")),
            (
                Coverage { database: Some(clock::now() - 2 * DATABASE_STALE), ..all.clone() },
                false,
                Some("database"),
            ),
            (Coverage { with_gaps: 1, unscanned: 1, ..all.clone() }, false, Some("not every")),
            (Coverage { outdated: 1, ..all.clone() }, false, Some("not every")),
            (Coverage { knows_all_running: false, ..all.clone() }, true, Some("not every")),
            (Coverage { hidden_running: 1, ..all.clone() }, true, Some("not every")),
            (Coverage { with_gaps: 1, matches: 1, ..all }, false, None),
        ] {
            let why = coverage.why_inconclusive(only_running);
            assert_eq!(why.is_some(), says.is_some(), "{coverage:?}");
            assert!(why.iter().zip(says).all(|(why, says)| why.contains(says)), "{why:?}");
        }
    }
}
