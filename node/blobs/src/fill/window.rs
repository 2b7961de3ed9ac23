//! An in-memory sliding window, for a fill that has no disk space.
//!
//! It holds at most [`CAPACITY`] contiguous bytes, plus one chunk. A slow reader delays the others for at most
//! [`READER_TIMEOUT`] in total, after which the window advances without it.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::positions::Positions;

/// The window's size in bytes.
const CAPACITY: usize = 4 << 20;
/// How long the window waits for a reader that makes no progress.
const READER_TIMEOUT: Duration = Duration::from_secs(5);

/// A contiguous range of the blob in memory.
#[derive(Default)]
pub struct Window(Mutex<Buffer>);

#[derive(Default)]
struct Buffer {
    start: u64,
    len: usize,
    pieces: VecDeque<Bytes>,
    /// How long the current slow readers have delayed the others.
    waited: Duration,
}

impl Window {
    /// Creates an empty window at offset `at`.
    pub fn starting_at(at: u64) -> Window {
        Window(Mutex::new(Buffer { start: at, ..Buffer::default() }))
    }

    /// Returns whether offset `at` is in the window, or soon will be.
    pub fn covers(&self, at: u64) -> bool {
        let stretch = self.0.lock();
        (stretch.start..=stretch.start + (stretch.len + CAPACITY) as u64).contains(&at)
    }

    /// Reads up to `most` bytes at offset `at`. Returns `None` if they are not in the window.
    pub fn read(&self, at: u64, most: u64) -> Option<Bytes> {
        let stretch = self.0.lock();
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

    /// Appends a chunk once there is space. The oldest chunk is dropped when all readers have passed it, or
    /// when the wait for them times out.
    pub async fn push(&self, readers: &Positions, piece: Bytes) {
        while let Some((oldest, end)) = self.chunk_to_drop(piece.len()) {
            // Wait only for readers within the oldest chunk, not for those behind or ahead of it.
            if readers.any_in(&oldest) && self.wait(readers, end).await {
                continue;
            }
            self.drop_oldest();
        }
        let mut stretch = self.0.lock();
        stretch.len += piece.len();
        stretch.pieces.push_back(piece);
    }

    /// If `len` more bytes do not fit, returns the range of the oldest chunk and the end of the window.
    fn chunk_to_drop(&self, len: usize) -> Option<(Range<u64>, u64)> {
        let stretch = self.0.lock();
        let oldest = stretch.pieces.front().filter(|_| stretch.len + len > CAPACITY)?;
        Some((stretch.start..stretch.start + oldest.len() as u64, stretch.start + stretch.len as u64))
    }

    /// Waits until a reader advances; `false` on timeout. While other readers wait for bytes from `end` on,
    /// the slow ones share one time budget. Otherwise the timeout restarts whenever a reader advances.
    async fn wait(&self, readers: &Positions, end: u64) -> bool {
        let others = readers.any_from(end);
        let begun = Instant::now();
        let budget =
            READER_TIMEOUT.saturating_sub(if others { self.0.lock().waited } else { Duration::ZERO });
        let moved = timeout(budget, readers.changed()).await.is_ok();
        let mut stretch = self.0.lock();
        stretch.waited = match (moved, others) {
            (false, _) => Duration::ZERO,
            (true, true) => stretch.waited + begun.elapsed(),
            (true, false) => stretch.waited,
        };
        moved
    }

    fn drop_oldest(&self) {
        let mut stretch = self.0.lock();
        if let Some(gone) = stretch.pieces.pop_front() {
            stretch.start += gone.len() as u64;
            stretch.len -= gone.len();
        }
    }
}
