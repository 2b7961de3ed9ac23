//! Groups the findings of a search by vulnerability.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use trow_api_admin::types::scan::search::{AffectedImage, Vulnerability};
use trow_api_policy::vulnerability::Finding;

use super::filter::Filter;

/// The number of packages that are named for each vulnerability.
const PACKAGES_MAX: usize = 5;

/// The vulnerabilities so far.
#[derive(Default)]
pub(super) struct Tally {
    /// Each vulnerability, and the positions in `workloads` of its running images.
    found: HashMap<String, (Vulnerability, Vec<usize>)>,
    workloads: Vec<Vec<String>>,
}

impl Tally {
    /// Adds the findings of all platforms of one image, for each ID of which `filter` keeps any.
    pub(super) fn add(&mut self, image: &AffectedImage, mut findings: Vec<Finding>, filter: &Filter) {
        let running = (!image.workloads.is_empty()).then_some(self.workloads.len());
        self.workloads.extend(running.map(|_| image.workloads.clone()));
        findings.sort_unstable_by(|a, b| a.id.cmp(&b.id));
        for same in
            findings.chunk_by(|a, b| a.id == b.id).filter(|same| same.iter().any(|it| filter.keeps(it)))
        {
            let (total, images) = self.found.entry(same[0].id.clone()).or_default();
            total.images += 1;
            total.fixable_images += u64::from(same.iter().any(|it| it.fixed_in.is_some()));
            total.unfixed_images += u64::from(same.iter().any(|it| it.fixed_in.is_none()));
            total.has_more_workloads |= image.has_more_workloads;
            images.extend(running);
            for finding in same {
                total.severity = total.severity.max(finding.severity);
                if total.title.is_empty() {
                    total.title.clone_from(&finding.title);
                }
                if total.packages.len() < PACKAGES_MAX {
                    total.packages.insert(finding.package.name.clone());
                }
            }
        }
    }

    /// Returns the vulnerabilities, most urgent first. A workload counts once, however many of its images are affected.
    pub(super) fn finish(self, knows_workloads: bool) -> Vec<Vulnerability> {
        let count = |images: &[usize]| {
            images.iter().flat_map(|at| &self.workloads[*at]).collect::<HashSet<_>>().len() as u64
        };
        let mut all = Vec::from_iter(self.found.into_iter().map(|(id, (total, images))| Vulnerability {
            id,
            workloads: knows_workloads.then(|| count(&images)),
            ..total
        }));
        all.sort_by_cached_key(|it| (Reverse((it.severity, it.workloads, it.images)), it.id.clone()));
        all
    }
}
