//! Selects the images that a search covers, and accounts for the ones that it cannot.

use std::cmp::Reverse;
use std::collections::HashSet;

use trow_api_admin::endpoints::browse::sees_untagged;
use trow_api_admin::types::platform::Platform;
use trow_api_admin::types::scan::search::{
    AffectedImage, Coverage, NAMES_SHOWN, UnsearchedImage, UnsearchedReason,
};
use trow_api_oci::workloads::Users;
use trow_api_policy::access::{ClusterPermission, Permissions};
use trow_api_policy::vulnerability::Finding;
use trow_raft_state::{StateError, View};
use trow_raft_types::Digest;

use crate::image::{self, summarize};
use crate::inventory::{Image, Inventory};
use crate::names::{may_read, pull_name};
use crate::records::ScanResult;

/// An image within the scope of a search.
pub(super) struct Candidate {
    pub(super) image: AffectedImage,
    pub(super) reports: Vec<Digest>,
    /// Empty unless they have been read for a list by ID.
    pub(super) findings: Vec<Finding>,
    /// Whether a search of running images only mentions it, because no workload will start it.
    pub(super) is_aside: bool,
    separate_platforms: Vec<String>,
    is_scannable: bool,
    has_old_sbom: bool,
}

/// Returns the images that the caller may see, running ones first and then the worst, and the coverage before any
/// of them is searched. Blocks.
pub(super) fn candidates(
    view: &View,
    inventory: &Inventory,
    permissions: &Permissions,
    only_running: bool,
) -> Result<(Vec<Candidate>, Coverage), StateError> {
    let sees_workloads = permissions.decide_cluster(ClusterPermission::View).is_some();
    let (mut all, mut hidden, nobody) = (Vec::new(), HashSet::new(), Users::default());
    for it in inventory.images.iter().filter(|it| !it.users.is_empty() || !only_running) {
        let users = if sees_workloads { &it.users } else { &nobody };
        if !may_read(permissions, &it.repo) || it.tag.is_none() && !sees_untagged(permissions, &it.repo) {
            hidden.extend((!users.running.is_empty()).then_some(it.digest));
            continue;
        }
        let results = image::results(view, &it.parts)?;
        let (image, separate) = describe(it, &results, users, only_running);
        let (is_sample, scans) = (image.summary.is_sample, || results.iter().flat_map(|it| &it.scan));
        all.push(Candidate {
            image,
            reports: scans().map(|it| it.report).collect(),
            findings: Vec::new(),
            separate_platforms: separate.into_iter().flatten().map(ToString::to_string).collect(),
            is_aside: only_running && !it.is_running(),
            is_scannable: !it.parts.is_empty(),
            has_old_sbom: !is_sample && scans().any(|it| it.analysis.is_none()),
        });
    }
    // The inventory's own order would tell any caller which images are running.
    all.sort_by_cached_key(|Candidate { image, .. }| {
        let AffectedImage { repo, tag, digest, .. } = image;
        (image.workloads.is_empty(), Reverse(image.summary.counts), repo.clone(), tag.clone(), *digest)
    });
    for candidate in &all {
        hidden.remove(&candidate.image.digest);
    }
    let mut coverage = Coverage {
        images: all.iter().filter(|it| !it.is_aside).count() as u64,
        hidden_running: hidden.len() as u64,
        knows_all_running: sees_workloads && inventory.knows_all_running,
        ..Coverage::default()
    };
    for (name, used) in inventory.missing.iter().filter(|_| sees_workloads) {
        match used.users.running.is_empty() {
            true => coverage.idle_unscanned += u64::from(only_running),
            false if used.repo.as_ref().is_some_and(|repo| !may_read(permissions, repo)) => {
                coverage.hidden_running += 1
            }
            false => {
                coverage.images += 1;
                let workloads = used.users.running.iter().cloned().collect();
                count_unscanned(&mut coverage, name.clone(), UnsearchedReason::Missing, workloads);
            }
        }
    }
    Ok((all, coverage))
}

/// Describes an image with these `users`. If its results omit platforms, also returns the ones that are listed separately.
pub(crate) fn describe<'i>(
    it: &'i Image,
    results: &[ScanResult],
    users: &Users,
    only_running: bool,
) -> (AffectedImage, Option<&'i [Platform]>) {
    let mut summary = summarize(results);
    // The platforms that workloads are known to use are searched separately. A new node pool can add any other.
    let separate = match only_running {
        true => it.used_platforms.as_deref(),
        false => it.has_other_platforms.then_some(&[][..]),
    };
    if separate.is_some() {
        summary.only_for = it.parts.iter().flat_map(|part| &part.platform).map(ToString::to_string).collect();
    }
    let image = AffectedImage {
        repo: pull_name(&it.repo),
        digest: it.digest,
        tag: it.tag.clone(),
        summary,
        workloads: users.running.iter().cloned().collect(),
        idle_workloads: users.idle.iter().cloned().collect(),
        has_more_workloads: users.has_more,
        packages: Vec::new(),
        package_count: 0,
    };
    (image, separate)
}

impl Candidate {
    /// Adds the image to the coverage, once its reports have been read.
    pub(super) fn count(&self, coverage: &mut Coverage, current_database: Option<u64>) {
        let (image, summary) = (&self.image, &self.image.summary);
        if self.is_aside {
            coverage.idle_unscanned += u64::from(!summary.is_scanned);
            return;
        }
        coverage.database = coverage.database.into_iter().chain(summary.database).min();
        if !summary.is_scanned {
            let reason = match self.is_scannable {
                false => UnsearchedReason::Unsupported,
                true if summary.has_failed => UnsearchedReason::Failed,
                true => UnsearchedReason::NotScanned,
            };
            return count_unscanned(coverage, image.name(), reason, image.workloads.clone());
        }
        let (has_gaps, is_outdated) = (!summary.gaps.is_empty(), summary.database < current_database);
        coverage.searched += 1;
        coverage.samples += u64::from(summary.is_sample);
        coverage.with_gaps += u64::from(has_gaps);
        coverage.outdated += u64::from(is_outdated);
        coverage.old_sboms += u64::from(self.has_old_sbom);
        if (has_gaps || is_outdated || self.has_old_sbom)
            && (!image.workloads.is_empty() || coverage.partial_images.len() < NAMES_SHOWN)
        {
            coverage.partial_images.push(image.name());
        }
        if !summary.only_for.is_empty() {
            coverage.with_other_platforms += 1;
            coverage.platforms.extend(summary.only_for.iter().chain(&self.separate_platforms).cloned());
            let names = &mut coverage.other_platform_images;
            names.extend((names.len() < NAMES_SHOWN).then(|| image.name()));
        }
    }
}

fn count_unscanned(coverage: &mut Coverage, image: String, reason: UnsearchedReason, workloads: Vec<String>) {
    coverage.unscanned += 1;
    if !workloads.is_empty() {
        coverage.unscanned_images.push(image.clone());
        coverage.unsearched_running.push(UnsearchedImage { image, reason, workloads });
    } else if coverage.unscanned_images.len() < coverage.unsearched_running.len() + NAMES_SHOWN {
        coverage.unscanned_images.push(image);
    }
}
