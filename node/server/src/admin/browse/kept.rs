//! Caches the listing of a large repository until a tag or manifest in it changes, or the entry is idle.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use trow_blobs::store::blocking;
use trow_raft_state::Stamp;
use trow_raft_types::RepoName;

use super::Browse;
use super::listing::{Listing, ROWS_MAX, Which};
use crate::admin::error::AdminError;

/// A repository with at most this many rows is not cached.
pub(super) const SMALL: usize = 2_000;
/// An idle listing is evicted after at least this long, and at most twice as long.
const IDLE: Duration = Duration::from_secs(120);
/// The pause between two reads, as a multiple of the last read's duration, and its maximum. A constantly
/// changing repository then uses only part of one CPU, regardless of the request rate.
const REST: (u32, Duration) = (3, Duration::from_secs(3));

/// The cached listings. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct KeptListings {
    /// The entries, least recently used first.
    kept: Arc<Mutex<Vec<Kept>>>,
    /// The earliest start of the next read. Locked during a read.
    turn: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

struct Kept {
    of: (RepoName, Which),
    stamp: Stamp,
    listing: Arc<Listing>,
    asked_at: Instant,
}

/// Returns the listing of a repository, including all changes that this node has applied.
pub(super) async fn listing(
    browse: &Browse,
    repo: &RepoName,
    which: Which,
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
        *turn = Some(Instant::now() + (began.elapsed() * REST.0).min(REST.1));
        Ok::<_, AdminError>(listing.inspect(|listing| {
            listings.keep(Kept { of, stamp, listing: listing.clone(), asked_at: Instant::now() });
        }))
    });
    read.await?.ok_or_else(|| {
        AdminError::Conflict(format!(
            "{repo} has more than {ROWS_MAX} tags or manifests, too many to sort: list them with /v2/{repo}/tags/list"
        ))
    })
}

impl KeptListings {
    /// Returns a cached listing that is valid at log index `asked` or later.
    fn find(&self, of: &(RepoName, Which), asked: u64) -> Option<Arc<Listing>> {
        let mut kept = self.lock();
        let at =
            kept.iter().position(|one| one.of == *of && (one.stamp.is_valid() || one.stamp.at() >= asked))?;
        let found = Kept { asked_at: Instant::now(), ..kept.remove(at) };
        let listing = found.listing.clone();
        kept.push(found);
        Some(listing)
    }

    fn keep(&self, new: Kept) {
        let mut kept = self.lock();
        if kept.is_empty() {
            tokio::spawn(self.clone().forget_idle());
        }
        kept.retain(|one| one.of != new.of);
        kept.push(new);
        // Each entry counts as at least `SMALL` rows, which also bounds the number of entries.
        while kept.iter().map(|one| one.listing.rows().max(SMALL)).sum::<usize>() > ROWS_MAX {
            kept.remove(0);
        }
    }

    async fn forget_idle(self) {
        loop {
            sleep(IDLE).await;
            let mut kept = self.lock();
            kept.retain(|one| one.asked_at.elapsed() < IDLE);
            if kept.is_empty() {
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Kept>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
