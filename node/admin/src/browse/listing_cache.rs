//! Caches the listing of a large repository until a tag or manifest in it changes, or the entry is idle.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};
use trow_raft_consensus::blocking;
use trow_raft_state::Stamp;
use trow_raft_types::RepoName;

use super::Browse;
use super::listing::{Listing, ListingKind, ROWS_MAX};
use crate::error::AdminError;

/// A repository with at most this many rows is not cached.
pub(super) const SMALL: usize = 2_000;
/// An idle listing is evicted after at least this long, and at most twice as long.
const IDLE: Duration = Duration::from_secs(120);
/// The pause between two reads, as a multiple of the last read's duration, and its maximum. A constantly
/// changing repository then uses only part of one CPU, regardless of the request rate.
const THROTTLE: (u32, Duration) = (3, Duration::from_secs(3));

/// The cached listings. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct ListingCache {
    /// The entries, least recently used first.
    entries: Arc<Mutex<Vec<CacheEntry>>>,
    /// The earliest start of the next read. Locked during a read.
    turn: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

struct CacheEntry {
    key: (RepoName, ListingKind),
    stamp: Stamp,
    listing: Arc<Listing>,
    used_at: Instant,
}

/// Returns the listing of a repository, including all changes that this node has applied.
pub(super) async fn listing(
    browse: &Browse,
    repo: &RepoName,
    which: ListingKind,
) -> Result<Arc<Listing>, AdminError> {
    let (listings, of, asked) =
        (browse.listings.clone(), (repo.clone(), which), browse.metadata.local().applied()?);
    if let Some(listing) = listings.find(&of, asked) {
        return Ok(listing);
    }
    let name = repo.clone();
    if let Some(listing) = browse.read(move |view| Listing::read(view, &name, which, SMALL)).await? {
        return Ok(Arc::new(listing));
    }
    let mut turn = listings.turn.clone().lock_owned().await;
    if let Some(listing) = listings.find(&of, asked) {
        return Ok(listing);
    }
    if let Some(rested) = *turn {
        sleep_until(rested).await;
    }
    let view = browse.metadata.local();
    // The result is cached even if the request is cancelled.
    let read = blocking(move || {
        let (began, stamp) = (Instant::now(), view.stamp_of_repo(&of.0)?);
        let listing = Listing::read(&view, &of.0, which, ROWS_MAX)?.map(Arc::new);
        *turn = Some(Instant::now() + (began.elapsed() * THROTTLE.0).min(THROTTLE.1));
        Ok::<_, AdminError>(listing.inspect(|listing| {
            listings.insert(CacheEntry { key: of, stamp, listing: listing.clone(), used_at: Instant::now() });
        }))
    });
    read.await?.ok_or_else(|| {
        AdminError::Conflict(format!(
            "{repo} has more than {ROWS_MAX} tags or manifests, too many to sort: list them with /v2/{repo}/tags/list"
        ))
    })
}

impl ListingCache {
    /// Returns a cached listing that is valid at log index `asked` or later.
    fn find(&self, of: &(RepoName, ListingKind), asked: u64) -> Option<Arc<Listing>> {
        let mut kept = self.entries.lock();
        let at = kept
            .iter()
            .position(|one| one.key == *of && (one.stamp.is_valid() || one.stamp.at() >= asked))?;
        let found = CacheEntry { used_at: Instant::now(), ..kept.remove(at) };
        let listing = found.listing.clone();
        kept.push(found);
        Some(listing)
    }

    fn insert(&self, new: CacheEntry) {
        let mut kept = self.entries.lock();
        if kept.is_empty() {
            tokio::spawn(self.clone().evict_idle());
        }
        kept.retain(|one| one.key != new.key);
        kept.push(new);
        // Each entry counts as at least `SMALL` rows, which also bounds the number of entries.
        while kept.iter().map(|one| one.listing.rows().max(SMALL)).sum::<usize>() > ROWS_MAX {
            kept.remove(0);
        }
    }

    async fn evict_idle(self) {
        loop {
            sleep(IDLE).await;
            let mut kept = self.entries.lock();
            kept.retain(|one| one.used_at.elapsed() < IDLE);
            if kept.is_empty() {
                return;
            }
        }
    }
}
