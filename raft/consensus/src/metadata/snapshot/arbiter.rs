//! Arbitrates between concurrent incoming snapshots.
//!
//! Only one snapshot is received at a time. A transfer from the current leader supersedes any other, and
//! no other sender can supersede it. Otherwise, the newest transfer wins.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use trow_raft_types::NodeId;

use crate::types::Vote;

/// The sender of a snapshot and its vote as leader.
pub(super) type Sender = (NodeId, Vote);

/// The arbiter that selects the transfer to receive.
#[derive(Default)]
pub(super) struct TransferArbiter {
    /// Held by the transfer in progress.
    lock: Arc<Mutex<()>>,
    newest: watch::Sender<LatestTransfer>,
}

/// The most recently started transfer.
#[derive(Clone, Copy, Default)]
struct LatestTransfer {
    number: u64,
    /// The sender, or `None` once the transfer has ended.
    from: Option<Sender>,
}

/// A guard for a started transfer, which ends on drop.
pub(super) struct TransferGuard {
    number: u64,
    /// The sender of the transfer that this one supersedes.
    pub(super) supersedes: Option<NodeId>,
    newest: watch::Sender<LatestTransfer>,
}

impl TransferArbiter {
    /// Starts a transfer and notifies the one that it supersedes. Returns `None` if the current leader,
    /// `followed`, is sending a snapshot and `from` is a different sender.
    pub(super) fn begin(&self, from: Sender, followed: Option<Sender>) -> Option<TransferGuard> {
        let (mut number, mut replaces) = (None, None);
        self.newest.send_if_modified(|newest| {
            if newest.from.is_some() && newest.from == followed && followed != Some(from) {
                return false;
            }
            replaces = newest.from.map(|(peer, _)| peer);
            *newest = LatestTransfer { number: newest.number + 1, from: Some(from) };
            number = Some(newest.number);
            true
        });
        number.map(|number| TransferGuard { number, supersedes: replaces, newest: self.newest.clone() })
    }

    /// Waits until the previous transfer has ended.
    pub(super) async fn wait(&self) -> OwnedMutexGuard<()> {
        self.lock.clone().lock_owned().await
    }
}

impl TransferGuard {
    /// Waits until another transfer supersedes this one.
    pub(super) fn superseded(&self) -> impl Future<Output = ()> + Send + use<> {
        let (mut newest, number) = (self.newest.subscribe(), self.number);
        async move {
            // The sender lives as long as the node.
            let _ = newest.wait_for(|newest| newest.number > number).await;
        }
    }
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        self.newest.send_if_modified(|newest| {
            newest.from = newest.from.filter(|_| newest.number != self.number);
            // No receiver waits for this change.
            false
        });
    }
}

#[cfg(test)]
mod tests;
