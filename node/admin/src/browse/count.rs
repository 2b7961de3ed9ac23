//! Counts the tags and bytes of all repositories on demand, one count at a time.
//!
//! A small registry is recounted after every change. In a large one, tags are recounted only in changed
//! repositories, bytes and last pulls at most every five minutes, and counting takes at most a tenth of the time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};
use trow_api_admin::types::browse::NewestTag;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::{Stamp, StateError, View};
use trow_raft_types::RepoName;

use super::descriptions::NewestImage;
use super::last_pulls::LastPulls;
use super::listing::{Listing, ListingKind, ROWS_MAX};
use super::manifests::ManifestReader;
use super::sizes::SizeIndex;

/// How long a caller waits for a count.
const WAIT: Duration = Duration::from_secs(1);
/// A count that reads at most this many rows is not throttled.
const FEW_ROWS: usize = 20_000;
/// The time for which byte counts are cached if there are more than `FEW_ROWS` links.
const SIZES_TTL: Duration = Duration::from_secs(5 * 60);

/// The statistics of all repositories.
pub(super) struct RepoStats {
    applied: u64,
    pub(super) repos: BTreeMap<RepoName, TagStats>,
    pub(super) shares: Arc<SizeIndex>,
    pub(super) last_pulls: Arc<LastPulls>,
}

/// The tag statistics of one repository.
#[derive(Clone)]
pub(super) struct TagStats {
    stamp: Stamp,
    /// The number of tags and of tagged images. `None` if there are too many to count.
    pub(super) counts: Option<(u64, u64)>,
    /// The most recent tag, with its time in Unix milliseconds.
    pub(super) newest: Option<(NewestTag, u64)>,
    pub(super) newest_image: Option<NewestImage>,
}

/// Computes and caches the repository statistics. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Counter {
    last: watch::Sender<Option<Arc<RepoStats>>>,
    /// The earliest start of the next count. Locked while a count runs.
    turn: Arc<Mutex<Option<Instant>>>,
}

impl Counter {
    /// Returns current statistics if available in time, otherwise the last ones. `again` forces a byte recount.
    pub(super) async fn get(&self, metadata: &Metadata, again: bool) -> Option<Arc<RepoStats>> {
        let asked = metadata.local().applied().ok()?;
        let counted = async {
            let mut turn = self.turn.clone().lock_owned().await;
            let last = self.last.borrow().clone();
            let is_current =
                last.as_ref().is_some_and(|last| last.applied >= asked && !last.shares.needs_recount(asked));
            if !again && (is_current || turn.is_some_and(|rested| rested > Instant::now())) {
                return;
            }
            let (view, tell, began) = (metadata.local(), self.last.clone(), Instant::now());
            blocking(move || {
                // An unreadable metadata store terminates the process elsewhere.
                let Ok((count, rows)) = count(&view, last.as_deref(), again) else { return };
                *turn = (rows > FEW_ROWS).then(|| Instant::now() + began.elapsed() * 9);
                tell.send_replace(Some(Arc::new(count)));
            })
            .await;
        };
        let _ = timeout(WAIT, counted).await;
        self.last.borrow().clone()
    }
}

impl SizeIndex {
    fn needs_recount(&self, applied: u64) -> bool {
        self.applied < applied && (self.links <= FEW_ROWS || self.age() >= SIZES_TTL)
    }
}

/// Computes the statistics, and returns them with the approximate number of rows read.
fn count(view: &View, last: Option<&RepoStats>, again: bool) -> Result<(RepoStats, usize), StateError> {
    let (applied, names) = (view.applied()?, view.repos(None, usize::MAX)?);
    let mut rows = names.len();
    let (shares, last_pulls) = match last.filter(|last| !again && !last.shares.needs_recount(applied)) {
        Some(last) => (last.shares.clone(), last.last_pulls.clone()),
        None => {
            let (shares, last_pulls) = (SizeIndex::count(view, &names)?, LastPulls::read(view)?);
            rows += shares.links + last_pulls.rows;
            (Arc::new(shares), Arc::new(last_pulls))
        }
    };
    let mut repos = BTreeMap::new();
    for name in names {
        if let Some(tags) = last.and_then(|last| last.repos.get(&name)).filter(|tags| tags.stamp.is_valid()) {
            repos.insert(name, tags.clone());
            continue;
        }
        let listing = Listing::read(view, &name, ListingKind::Tagged, ROWS_MAX)?;
        rows += listing.as_ref().map_or(ROWS_MAX, Listing::rows);
        let newest = listing.as_ref().and_then(Listing::newest_image);
        let newest_image =
            newest.map(|image| NewestImage::read(&mut ManifestReader::new(view, &name), image.digest));
        let tags = TagStats {
            newest_image: newest_image.transpose()?.flatten(),
            stamp: view.stamp_of_repo(&name)?,
            counts: listing.as_ref().map(|listing| (listing.tags.len() as u64, listing.images.len() as u64)),
            newest: listing.unwrap_or_default().newest(view, &name)?,
        };
        repos.insert(name, tags);
    }
    Ok((RepoStats { applied, repos, shares, last_pulls }, rows))
}
