//! Whose snapshot is received when several members send one.
//!
//! One is received at a time. The snapshot of the leader that this node follows replaces any other, and no
//! other replaces it. Of the rest the newest replaces the one before.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use trow_raft_types::NodeId;

use crate::types::Vote;

/// Who sends a snapshot, and its vote as the leader.
pub(super) type Sender = (NodeId, Vote);

/// Gives out the turns.
#[derive(Default)]
pub(super) struct Turns {
    /// Held by whoever receives a snapshot.
    turn: Arc<Mutex<()>>,
    newest: watch::Sender<Newest>,
}

/// The transfer that began last.
#[derive(Clone, Copy, Default)]
struct Newest {
    number: u64,
    /// Its sender, until it ends.
    from: Option<Sender>,
}

/// A transfer that has begun. It ends when this is dropped.
pub(super) struct Begun {
    number: u64,
    /// The sender of the transfer that it replaces.
    pub(super) replaces: Option<NodeId>,
    newest: watch::Sender<Newest>,
}

impl Turns {
    /// Begins a transfer, and tells the one that it replaces. None while the snapshot of the leader that is
    /// `followed` is received from that leader.
    pub(super) fn begin(&self, from: Sender, followed: Option<Sender>) -> Option<Begun> {
        let (mut number, mut replaces) = (None, None);
        self.newest.send_if_modified(|newest| {
            if newest.from.is_some() && newest.from == followed && followed != Some(from) {
                return false;
            }
            replaces = newest.from.map(|(peer, _)| peer);
            *newest = Newest { number: newest.number + 1, from: Some(from) };
            number = Some(newest.number);
            true
        });
        number.map(|number| Begun { number, replaces, newest: self.newest.clone() })
    }

    /// Waits until the transfer before has ended.
    pub(super) async fn wait(&self) -> OwnedMutexGuard<()> {
        self.turn.clone().lock_owned().await
    }
}

impl Begun {
    /// Waits until another transfer replaces this one.
    pub(super) fn replaced(&self) -> impl Future<Output = ()> + Send + use<> {
        let (mut newest, number) = (self.newest.subscribe(), self.number);
        async move {
            // The sender lives as long as the node.
            let _ = newest.wait_for(|newest| newest.number > number).await;
        }
    }
}

impl Drop for Begun {
    fn drop(&mut self) {
        self.newest.send_if_modified(|newest| {
            newest.from = newest.from.filter(|_| newest.number != self.number);
            // Nobody waits for this.
            false
        });
    }
}

#[cfg(test)]
mod tests;
