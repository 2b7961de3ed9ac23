//! A sliding window in memory, for a fill that has no room on disk.
//!
//! It holds at most [`ROOM`] contiguous bytes, plus one piece. A slow reader delays the others for at most
//! [`PATIENCE`] in total; then the window moves on without it.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, timeout};

use super::positions::Positions;

/// The most that is kept.
const ROOM: usize = 4 << 20;
/// How long the window waits for a reader that makes no progress.
const PATIENCE: Duration = Duration::from_secs(5);

/// A stretch of the blob.
#[derive(Default)]
pub struct Window(Mutex<Stretch>);

#[derive(Default)]
struct Stretch {
    start: u64,
    len: usize,
    pieces: VecDeque<Bytes>,
    /// How long the present slow readers have delayed the others.
    waited: Duration,
}

impl Window {
    /// One that is empty at `at`.
    pub fn at(at: u64) -> Window {
        Window(Mutex::new(Stretch { start: at, ..Stretch::default() }))
    }

    /// Whether byte `at` is in the window, or soon will be.
    pub fn passes(&self, at: u64) -> bool {
        let stretch = self.lock();
        (stretch.start..=stretch.start + (stretch.len + ROOM) as u64).contains(&at)
    }

    /// Up to `most` bytes from `at` on. `None` if they are not in the window.
    pub fn read(&self, at: u64, most: u64) -> Option<Bytes> {
        let stretch = self.lock();
        let mut skip = usize::try_from(at.checked_sub(stretch.start)?).ok()?;
        let mut found = BytesMut::new();
        for piece in &stretch.pieces {
            if skip >= piece.len() {
                skip -= piece.len();
                continue;
            }
            let take = (piece.len() - skip).min(most as usize - found.len());
            found.extend_from_slice(&piece[skip..skip + take]);
            skip = 0;
            if found.len() as u64 == most {
                break;
            }
        }
        (!found.is_empty()).then(|| found.freeze())
    }

    /// Adds a piece as soon as there is room. The oldest piece is dropped when all readers are past it, or
    /// when the wait for them times out.
    pub async fn push(&self, readers: &Positions, piece: Bytes) {
        while let Some((oldest, end)) = self.in_the_way(piece.len()) {
            // Only wait for readers of the oldest piece, not for those behind or ahead of it.
            if readers.any_in(&oldest) && self.wait(readers, end).await {
                continue;
            }
            self.drop_oldest();
        }
        let mut stretch = self.lock();
        stretch.len += piece.len();
        stretch.pieces.push_back(piece);
    }

    /// If `len` more bytes do not fit: the range of the oldest piece, and the end of the window.
    fn in_the_way(&self, len: usize) -> Option<(Range<u64>, u64)> {
        let stretch = self.lock();
        let oldest = stretch.pieces.front().filter(|_| stretch.len + len > ROOM)?;
        Some((stretch.start..stretch.start + oldest.len() as u64, stretch.start + stretch.len as u64))
    }

    /// Waits until a reader advances; `false` on timeout. While other readers wait for bytes from `end` on,
    /// the slow ones share one time budget. Otherwise the timeout restarts whenever a reader advances.
    async fn wait(&self, readers: &Positions, end: u64) -> bool {
        let others = readers.any_from(end);
        let begun = Instant::now();
        let budget = PATIENCE.saturating_sub(if others { self.lock().waited } else { Duration::ZERO });
        let moved = timeout(budget, readers.changed()).await.is_ok();
        let mut stretch = self.lock();
        stretch.waited = match (moved, others) {
            (false, _) => Duration::ZERO,
            (true, true) => stretch.waited + begun.elapsed(),
            (true, false) => stretch.waited,
        };
        moved
    }

    fn drop_oldest(&self) {
        let mut stretch = self.lock();
        if let Some(gone) = stretch.pieces.pop_front() {
            stretch.start += gone.len() as u64;
            stretch.len -= gone.len();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Stretch> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
