//! Fences the store by starting a new generation, which invalidates all earlier evidence for its blobs.

use std::time::Duration;

#[cfg(not(test))]
use tokio::time::timeout;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Outcome};

use super::RemovalError;
use crate::ClusterState;
#[cfg(test)]
use crate::simulation::clock::timeout;
use crate::store::Store;

/// The timeout for applying a committed fence on this node.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of acknowledged blobs that triggers a new generation, because the store tracks them in memory.
const ACKNOWLEDGED_MAX: usize = 50_000;

/// Fences one store. Cheap to clone.
#[derive(Clone)]
pub struct Fence {
    store: Store,
    state: ClusterState,
}

impl Fence {
    /// Creates the fence for this node's store.
    pub fn new(store: Store, state: ClusterState) -> Fence {
        Fence { store, state }
    }

    /// Returns whether the store's generation differs from the metadata's, or has too many acknowledged blobs.
    pub(super) fn is_needed(&self) -> bool {
        let member = self.state.view().and_then(|view| view.member(self.state.me)).ok().flatten();
        member.is_some_and(|member| {
            self.store.ledger().adopt(member.generation);
            member.generation != self.store.generation() || self.store.ledger().count() > ACKNOWLEDGED_MAX
        })
    }

    /// Starts a new generation, and waits until it is committed and applied on this node.
    ///
    /// # Errors
    /// See [`RemovalError`]. The store keeps its current generation.
    pub async fn advance(&self) -> Result<(), RemovalError> {
        let me = self.state.me;
        let member = self.state.view()?.member(me)?.ok_or(RemovalError::NotMember)?;
        let generation = self.store.reserve_generation(member.generation).await?;
        let applied = self.state.propose(SYSTEM, Command::FenceStore { node: me, generation }).await?;
        if let Outcome::Rejected(rejection) = applied.outcome {
            return Err(RemovalError::Rejected(rejection));
        }
        let mut batches = self.state.applied.clone();
        let is_applied = async {
            loop {
                batches.mark_unchanged();
                let member = self.state.view()?.member(me)?.ok_or(RemovalError::NotMember)?;
                if member.generation >= generation {
                    return Ok::<_, RemovalError>(());
                }
                batches.changed().await.map_err(|_| RemovalError::Lagging)?;
            }
        };
        timeout(APPLY_TIMEOUT, is_applied).await.map_err(|_| RemovalError::Lagging)??;
        self.store.ledger().adopt(generation);
        Ok(())
    }
}
