//! Allocates the sequence numbers that deduplicate retried commands.
//!
//! Every node retains the outcomes of each proposer's last [`OUTCOMES_PER_PROPOSER`] sequence numbers. The numbers in use
//! never span a larger window, so no outcome is evicted while its command may still be retried.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;
use trow_raft_types::limits::OUTCOMES_PER_PROPOSER;
use trow_raft_types::{ClientRequest, Command, Envelope, NodeId, clock};

/// The sequence number allocator for one boot of this node.
pub(super) struct SequenceAllocator {
    node: NodeId,
    boot: u64,
    window: Mutex<Window>,
    freed: Notify,
}

struct Window {
    next: u64,
    in_use: BTreeSet<u64>,
}

/// An allocated sequence number, released on drop.
pub(super) struct SequenceNumber<'a> {
    allocator: &'a SequenceAllocator,
    seq: u64,
}

impl SequenceAllocator {
    pub(super) fn new(node: NodeId, boot: u64) -> SequenceAllocator {
        let window = Mutex::new(Window { next: 1, in_use: BTreeSet::new() });
        SequenceAllocator { node, boot, window, freed: Notify::new() }
    }

    /// Allocates the next sequence number, waiting while the window is full.
    pub(super) async fn next(&self) -> SequenceNumber<'_> {
        loop {
            let freed = self.freed.notified();
            if let Some(number) = self.try_next() {
                return number;
            }
            freed.await;
        }
    }

    fn try_next(&self) -> Option<SequenceNumber<'_>> {
        let mut window = self.window.lock();
        let seq = window.next;
        if window.in_use.first().is_some_and(|oldest| seq - oldest >= OUTCOMES_PER_PROPOSER) {
            return None;
        }
        window.next += 1;
        window.in_use.insert(seq);
        Some(SequenceNumber { allocator: self, seq })
    }
}

impl SequenceNumber<'_> {
    /// Wraps `command` in an envelope with this sequence number.
    pub(super) fn envelope(&self, actor: &str, command: Command, request: ClientRequest) -> Envelope {
        Envelope {
            node: self.allocator.node,
            boot: self.allocator.boot,
            seq: self.seq,
            now: clock::now(),
            actor: actor.to_owned(),
            level: command.level().max(request.level()),
            command,
            request,
        }
    }
}

impl Drop for SequenceNumber<'_> {
    fn drop(&mut self) {
        self.allocator.window.lock().in_use.remove(&self.seq);
        self.allocator.freed.notify_waiters();
    }
}
