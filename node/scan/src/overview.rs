//! Counts the images with critical findings.
//!
//! All callers share one count per repository, so a request takes time only in proportion to the repositories,
//! or to the running images.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::Duration;

use trow_api_admin::endpoints::browse::sees_untagged;
use trow_api_admin::types::images::InUseTracking;
use trow_api_admin::types::scan::search::{AffectedImage, ScanOverview};
use trow_api_oci::workloads::Users;
use trow_api_policy::access::{ClusterPermission, Permissions};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RepoName, clock};

use crate::inventory::Inventory;
use crate::names::may_read;
use crate::records::{ScanResult, Worker};
use crate::search::scope::describe;
use crate::{ScanError, Scans, image, still_listing};

/// The number of images that are listed.
const WORST: usize = 5;
/// Above this number of images, a request gets the previous count with its time, while a new one is computed.
const AWAITED_MAX: usize = 1000;
/// How long a request waits for a new count otherwise.
const WAIT: Duration = Duration::from_secs(2);

/// The counts of all repositories.
#[derive(Default)]
pub(crate) struct Counted {
    /// By repository, and by whether the images have a tag.
    all: BTreeMap<(RepoName, bool), ScanOverview>,
    /// Each running image in each repository. Those with a result come first, and then the ones that workloads name.
    running: VecDeque<((RepoName, bool), Digest, ScanOverview)>,
    /// The repositories of the running images that this registry does not have, where they are known.
    missing: Vec<Option<RepoName>>,
    knows_all_running: bool,
    is_large: bool,
    at: u64,
}

impl Counted {
    /// Blocks.
    pub(crate) fn read(view: &View, inventory: &Inventory) -> Result<Counted, StateError> {
        let (mut counted, nobody) = (Counted::default(), Users::default());
        let database = Worker::read(view)?.and_then(|worker| worker.state.database);
        for it in &inventory.images {
            let (results, key) = (image::results(view, &it.parts)?, (it.repo.clone(), it.tag.is_some()));
            let of_image = |image| of_image(image, &results, database);
            if it.is_running() {
                let entry = (key.clone(), it.digest, of_image(describe(it, &results, &it.users, true).0));
                if it.is_named { counted.running.push_front(entry) } else { counted.running.push_back(entry) }
            }
            add(counted.all.entry(key).or_default(), &of_image(describe(it, &results, &nobody, false).0));
        }
        let missing = inventory.missing.values().filter(|used| !used.users.running.is_empty());
        let missing = missing.map(|used| used.repo.clone()).collect();
        counted.running.make_contiguous().sort_by_key(|(_, _, part)| part.unscanned);
        counted.is_large = inventory.images.len() > AWAITED_MAX;
        Ok(Counted { missing, knows_all_running: inventory.knows_all_running, at: clock::now(), ..counted })
    }

    fn visible_to(&self, permissions: &Permissions, tracking: InUseTracking) -> ScanOverview {
        let is_visible = |(repo, is_tagged): &(RepoName, bool)| {
            may_read(permissions, repo) && (*is_tagged || sees_untagged(permissions, repo))
        };
        let mut total = ScanOverview { counted_at: self.at, ..ScanOverview::default() };
        let may_view = permissions.decide_cluster(ClusterPermission::View).is_some();
        if tracking == InUseTracking::Off || !may_view {
            for (key, part) in &self.all {
                if is_visible(key) {
                    add(&mut total, part);
                } else if may_view {
                    total.hidden += part.images;
                }
            }
            return total;
        }
        let mut hidden: HashSet<&Digest> = self.running.iter().map(|(_, digest, _)| digest).collect();
        for (key, digest, part) in &self.running {
            if is_visible(key) && hidden.remove(digest) {
                add(&mut total, part);
            }
        }
        let is_hidden =
            |repo: &&Option<RepoName>| repo.as_ref().is_some_and(|repo| !may_read(permissions, repo));
        let hidden_missing = self.missing.iter().filter(is_hidden).count() as u64;
        let missing = self.missing.len() as u64 - hidden_missing;
        ScanOverview {
            only_running: true,
            images: total.images + missing,
            unscanned: total.unscanned + missing,
            hidden: hidden.len() as u64 + hidden_missing,
            may_lack_running: !self.knows_all_running || tracking != InUseTracking::Fresh,
            ..total
        }
    }
}

/// Counts one image. `database` is the date of the worker's current database.
fn of_image(image: AffectedImage, results: &[ScanResult], database: Option<u64>) -> ScanOverview {
    let (summary, scans) = (&image.summary, || results.iter().flat_map(|it| &it.scan));
    let has_result = scans().next().is_some();
    let is_outdated = summary.database < database || scans().any(|it| it.analysis.is_none());
    let has_doubts = is_outdated || !summary.caveats().is_empty() || !summary.only_for.is_empty();
    ScanOverview {
        images: 1,
        critical: u64::from(summary.counts.critical > 0),
        unscanned: u64::from(!has_result),
        incomplete: u64::from(has_result && !summary.is_sample && has_doubts),
        has_samples: summary.is_sample,
        worst: Vec::from_iter((summary.counts.critical > 0).then_some(image)),
        ..ScanOverview::default()
    }
}

fn add(total: &mut ScanOverview, part: &ScanOverview) {
    total.images += part.images;
    total.critical += part.critical;
    total.unscanned += part.unscanned;
    total.incomplete += part.incomplete;
    total.has_samples |= part.has_samples;
    total.worst.extend(part.worst.iter().cloned());
    // The order of the inventory would show which images are running.
    total.worst.sort_by_cached_key(|it| (Reverse(it.summary.counts), it.name()));
    total.worst.truncate(WORST);
}

impl Scans {
    /// Returns the counts of the images that the caller may see.
    ///
    /// # Errors
    /// Fails if scanning is disabled, or if the first count takes long.
    pub async fn overview(
        &self,
        permissions: &Permissions,
        tracking: InUseTracking,
    ) -> Result<ScanOverview, ScanError> {
        self.check_enabled()?;
        let (stale, metadata) = (self.is_stale().await, &self.parts.metadata);
        let is_large = self.counted.last().is_some_and(|last| last.is_large);
        let counted = self.counted.get(metadata, if is_large { Duration::ZERO } else { WAIT }).await;
        Ok(ScanOverview { stale, ..counted.ok_or_else(still_listing)?.visible_to(permissions, tracking) })
    }
}
