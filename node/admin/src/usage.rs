//! `GET usage` and `POST usage`: disk usage and a capacity forecast.

use std::time::Duration;

use trow_api_admin::endpoints::storage::{GetUsage, RecountUsage};
use trow_api_admin::types::usage::{NodeUsage, RepositoryUsage, StorageUsage};
use trow_api_oci::registry::cached_count::CachedCount;
use trow_blobs::store::headroom;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::{Digest, RepoName};

use super::browse::Browse;
use super::error::AdminError;
use super::images::Images;
use super::metadata::read_or_stale;
use super::request::Request;
use super::router::Scope;
use crate::stats::{DiskStats, StatsCollector};

/// The number of repositories listed.
const REPOS: usize = 20;
/// The timeout for a count.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);
const DAY: u64 = 24 * 3_600_000;
/// The number of days over which growth is averaged.
const GROWTH_DAYS: u64 = 30;

/// The state of the usage routes.
pub struct Usage {
    stats: StatsCollector,
    browse: Browse,
    images: Images,
    grew_per_day: CachedCount<Option<u64>>,
}

impl Usage {
    /// Creates the state, which shares the counts of `browse` and `images`.
    pub fn new(stats: StatsCollector, browse: Browse, images: Images) -> Usage {
        Usage { stats, browse, images, grew_per_day: CachedCount::new(daily_growth) }
    }
}

pub(crate) fn routes(routes: &mut Scope<'_, Usage>) {
    routes.add(async |r: Request<GetUsage, Usage>| get(&r.metadata, &r.state, false).await);
    routes.add(async |r: Request<RecountUsage, Usage>| get(&r.metadata, &r.state, true).await);
}

/// Queries the disk usage of all members. `again` forces a recount of the repositories.
async fn get(metadata: &Metadata, state: &Usage, again: bool) -> Result<StorageUsage, AdminError> {
    let Usage { stats, browse, images, grew_per_day } = state;
    let ((view, stale), disks, sizes, untagged, grew_per_day) = tokio::join!(
        read_or_stale(metadata),
        stats.query_all::<DiskStats>(),
        browse.sizes(again),
        images.untagged(),
        grew_per_day.get(metadata, COUNT_TIMEOUT),
    );
    let (disks, grew_per_day, settings) = (disks?, grew_per_day.flatten(), images.settings);
    let ((_, bytes), age) = (view.blob_totals()?, view.time()?);
    let unused = blocking(move || trow_blobs::gc::report::compute(&view, settings)).await?;
    let repos = sizes.as_ref().map_or(&[][..], |sizes| &sizes.repos);
    let (biggest, others) = repos.split_at(repos.len().min(REPOS));
    let biggest = biggest.iter().map(|repo| RepositoryUsage {
        name: repo.name.to_string(),
        bytes: repo.bytes,
        tags: repo.tags,
    });
    let room = |(_, disk): &(String, DiskStats)| days_until_full(disk, bytes, grew_per_day?);
    Ok(StorageUsage {
        room_for_days: disks.members.iter().filter_map(room).min(),
        nodes: disks.members.into_iter().map(|(node, disk)| node_usage(node, disk)).collect(),
        silent: disks.unreachable,
        bytes,
        unreferenced_bytes: unused.due.bytes + unused.undo.bytes + unused.waiting.bytes,
        unreferenced_kept_ms: (!settings.interval.is_zero()).then_some(settings.grace.as_millis() as u64),
        untagged_bytes: untagged.map(|untagged| untagged.held.bytes),
        grew_per_day,
        grew_in_days: (age / DAY).min(GROWTH_DAYS),
        counted_at: sizes.as_ref().and_then(|sizes| sizes.counted_at.clone()),
        repos: biggest.collect(),
        other_repos: others.len() as u64,
        other_bytes: others.iter().map(|repo| repo.bytes).sum(),
        shared_bytes: sizes.as_ref().map_or(0, |sizes| sizes.shared_bytes),
        stale,
    })
}

fn node_usage(node: String, disk: DiskStats) -> NodeUsage {
    let DiskStats { total, free, pushed, cached, uploads, unknown } = disk;
    let other = [free, pushed, cached, uploads].into_iter().fold(total, u64::saturating_sub);
    NodeUsage { node, total, free, pushed, cached, uploads, unknown, other }
}

/// Estimates the days until a disk is full. A node's share of new data equals its share of all `bytes`.
/// Cached blobs count as free space, because pushes evict them.
fn days_until_full(disk: &DiskStats, bytes: u64, grew_per_day: u64) -> Option<u64> {
    let room = disk.free.saturating_add(disk.cached).saturating_sub(headroom(disk.total));
    let per_day =
        (u128::from(grew_per_day) * u128::from(disk.pushed.min(bytes))).checked_div(bytes.into())?;
    room.checked_div(per_day as u64)
}

/// Computes daily growth from link timestamps, since the metadata has no size history. Reads all links, and
/// blocks.
pub(super) fn daily_growth(view: &View) -> Result<Option<u64>, StateError> {
    let now = view.time()?;
    let span = now.min(GROWTH_DAYS * DAY);
    if span < DAY {
        return Ok(None);
    }
    let bytes = bytes_since(view, now - span)?;
    Ok(Some((u128::from(bytes) * u128::from(DAY) / u128::from(span)) as u64))
}

/// Returns the size of the blobs that no repository linked before the cluster time `since`.
fn bytes_since(view: &View, since: u64) -> Result<u64, StateError> {
    let mut bytes = 0;
    for repo in view.repos(None, usize::MAX)? {
        for link in Page::all(|from| view.links_of(&repo, from)) {
            let (blob, link) = link?;
            if link.linked_at >= since && counts_in(view, &repo, &blob, since)? {
                bytes += view.blob(&blob)?.map_or(0, |row| row.size);
            }
        }
    }
    Ok(bytes)
}

/// Returns whether the blob is new in all its repositories and `repo` is the first, so that it counts once.
fn counts_in(view: &View, repo: &RepoName, blob: &Digest, since: u64) -> Result<bool, StateError> {
    let repos = view.repos_of(blob)?;
    if repos.first() != Some(repo) {
        return Ok(false);
    }
    for other in &repos[1..] {
        if view.link(other, blob)?.is_some_and(|link| link.linked_at < since) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_fills_by_its_share_of_what_is_new() {
        let gib = 1 << 30;
        let disk = DiskStats {
            total: 400 * gib,
            free: 91 * gib,
            pushed: 100 * gib,
            cached: 10 * gib,
            ..DiskStats::default()
        };
        assert_eq!(days_until_full(&disk, 100 * gib, 2 * gib), Some(50));
        assert_eq!(days_until_full(&disk, 200 * gib, 2 * gib), Some(100));
        assert_eq!(days_until_full(&disk, 100 * gib, 0), None);
        assert_eq!(days_until_full(&disk, 0, gib), None);
    }
}
