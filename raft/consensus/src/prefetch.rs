//! Prefetches the rows that appended entries will need when they are applied.
//!
//! An entry is applied about one round trip and one fsync after it is appended. Entries are applied
//! sequentially, so each page read from disk delays all later entries. A background thread uses the
//! interval to load those pages into memory.
//!
//! This is only an optimisation: it changes nothing, and nothing waits for it. Entries are skipped if they
//! arrive alone or the thread is behind. Errors are ignored, because applying encounters them again.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::{io, thread};

use openraft::entry::RaftEntry as _;
use trow_raft_state::View;
use trow_raft_state::prefetch::prefetch;
use trow_raft_types::codec;

use crate::types::{Encoded, Entry};

/// The maximum number of queued appends. [`QUEUE_BYTES`] limits their total size. A single append can be
/// as large as `limits::BATCH_MAX`.
const QUEUE_LEN: usize = 64;
const QUEUE_BYTES: usize = 4 << 20;

/// The prefetcher for one log. Its thread exits when it is dropped.
#[derive(Debug)]
pub(crate) struct Prefetcher {
    queue: SyncSender<Appended>,
    /// The total size in bytes of the queued entries.
    bytes: Arc<AtomicUsize>,
}

/// The commands of one append.
#[derive(Debug)]
struct Appended {
    /// The envelopes and their log indexes.
    envelopes: Vec<(u64, Encoded)>,
    bytes: usize,
}

impl Prefetcher {
    /// Starts a thread that reads from the views returned by `view`, until that returns `None`.
    pub(crate) fn spawn(view: impl Fn() -> Option<View> + Send + 'static) -> io::Result<Prefetcher> {
        let (queue, appended) = sync_channel(QUEUE_LEN);
        let bytes = Arc::new(AtomicUsize::new(0));
        let waiting = bytes.clone();
        thread::Builder::new().name("raft-prefetch".into()).spawn(move || run(&appended, &waiting, view))?;
        Ok(Prefetcher { queue, bytes })
    }

    /// Queues `entries` for prefetching, unless the queue is full.
    pub(super) fn prefetch(&self, entries: &[Entry]) {
        let with_index = |entry: &Entry| Some((entry.log_id().index, entry.payload.envelope.clone()?));
        let envelopes: Vec<_> = entries.iter().filter_map(with_index).collect();
        let bytes: usize = envelopes.iter().map(|(_, envelope)| envelope.0.len()).sum();
        // Only one thread appends, so the total cannot grow between this check and the addition.
        if envelopes.is_empty() || self.bytes.load(Ordering::Relaxed) + bytes > QUEUE_BYTES {
            return;
        }
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if self.queue.try_send(Appended { envelopes, bytes }).is_err() {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

fn run(queue: &Receiver<Appended>, waiting: &AtomicUsize, view: impl Fn() -> Option<View>) {
    while let Ok(Appended { envelopes, bytes }) = queue.recv() {
        waiting.fetch_sub(bytes, Ordering::Relaxed);
        let Some(view) = view() else { return };
        let applied = view.applied().unwrap_or(0);
        for (index, envelope) in envelopes {
            // The entry has already been applied.
            if index <= applied {
                continue;
            }
            if let Ok(envelope) = codec::decode_envelope(envelope.0) {
                let _ = prefetch(&view, &envelope.command);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{RecvTimeoutError, channel};
    use std::time::Duration;

    use bytes::Bytes;
    use trow_raft_state::State;

    use super::*;
    use crate::proto::raft as pb;
    use crate::types::Payload;
    use crate::wire;

    fn entry(index: u64) -> Entry {
        entry_of(index, Bytes::from_static(b"no envelope"))
    }

    fn entry_of(index: u64, envelope: Bytes) -> Entry {
        let id = wire::log_id_from(pb::LogId { term: 1, index, node: 1 });
        Entry::new(id, Payload { envelope: Some(Encoded(envelope)), membership: None })
    }

    #[test]
    fn whoever_appends_never_waits_and_what_cannot_be_read_is_passed_over() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(&dir.path().join("state.redb"), Default::default()).unwrap();
        let (asked, asks) = channel();
        let (go_on, goes_on) = channel::<()>();
        let prefetcher = Prefetcher::spawn(move || {
            asked.send(()).ok()?;
            // Ends with the test if nobody says that it may go on.
            goes_on.recv().ok()?;
            state.view().ok()
        });
        let prefetcher = prefetcher.unwrap();
        prefetcher.prefetch(&[entry(1)]);
        let soon = Duration::from_secs(60);
        asks.recv_timeout(soon).unwrap();
        // The thread waits now.
        for index in 0..10 {
            prefetcher.prefetch(&[entry_of(index, vec![0; QUEUE_BYTES / 4].into())]);
        }
        let waiting = prefetcher.bytes.load(Ordering::Relaxed);
        assert!((QUEUE_BYTES / 4..=QUEUE_BYTES).contains(&waiting), "{waiting} bytes wait");
        for index in 0..3 * QUEUE_LEN as u64 {
            prefetcher.prefetch(&[entry(index)]);
        }
        go_on.send(()).unwrap();
        asks.recv_timeout(soon).unwrap();
        drop(go_on);
    }

    #[test]
    fn it_ends_with_the_machine_and_with_the_log() {
        let (asked, asks) = channel();
        let prefetcher = Prefetcher::spawn(move || asked.send(()).ok().and(None)).unwrap();
        prefetcher.prefetch(&[entry(1)]);
        let soon = Duration::from_secs(60);
        asks.recv_timeout(soon).unwrap();
        // The thread has ended. Later entries are ignored.
        assert_eq!(asks.recv_timeout(soon), Err(RecvTimeoutError::Disconnected));
        prefetcher.prefetch(&[entry(2)]);
        let (kept, gone) = channel::<()>();
        let prefetcher = Prefetcher::spawn(move || kept.send(()).ok().and(None)).unwrap();
        drop(prefetcher);
        assert_eq!(gone.recv_timeout(soon), Err(RecvTimeoutError::Disconnected));
    }
}
