//! Fencing the store: beginning a new generation, so that earlier evidence for its blobs is void.

use std::time::Duration;

#[cfg(not(test))]
use tokio::time::timeout;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Command, Outcome};

use super::RemovalError;
use crate::blobs::AgreedState;
#[cfg(test)]
use crate::blobs::simulation::clock::timeout;
use crate::blobs::store::Store;

/// How long it may take until an agreed fence is applied here.
const APPLY_MAX: Duration = Duration::from_secs(10);
/// After so many acknowledged blobs a new generation is begun, since the store keeps a list of them in memory.
const ACKNOWLEDGED_MAX: usize = 50_000;

/// Fences one store. Cheap to clone.
#[derive(Clone)]
pub struct Fence {
    store: Store,
    state: AgreedState,
}

impl Fence {
    /// For the store of this node.
    pub fn new(store: Store, state: AgreedState) -> Fence {
        Fence { store, state }
    }

    /// Whether the store is in another generation than the state says, or its generation has grown too large.
    pub(super) fn is_needed(&self) -> bool {
        let member = (self.state.view)().and_then(|view| view.member(self.state.me)).ok().flatten();
        member.is_some_and(|member| {
            self.store.ledger().adopt(member.generation);
            member.generation != self.store.generation() || self.store.ledger().count() > ACKNOWLEDGED_MAX
        })
    }

    /// Begins a new generation. It is agreed on, and applied here, when this returns.
    ///
    /// # Errors
    /// See [`RemovalError`]. The store stays in its generation then.
    pub async fn raise(&self) -> Result<(), RemovalError> {
        let me = self.state.me;
        let member = (self.state.view)()?.member(me)?.ok_or(RemovalError::NotMember)?;
        let generation = self.store.reserve_generation(member.generation).await?;
        let applied = (self.state.propose)(SYSTEM, Command::FenceStore { node: me, generation }).await?;
        if let Outcome::Rejected(refusal) = applied.outcome {
            return Err(RemovalError::Refused(refusal));
        }
        let mut batches = self.state.applied.clone();
        let is_applied = async {
            loop {
                batches.mark_unchanged();
                let member = (self.state.view)()?.member(me)?.ok_or(RemovalError::NotMember)?;
                if member.generation >= generation {
                    return Ok::<_, RemovalError>(());
                }
                batches.changed().await.map_err(|_| RemovalError::Lagging)?;
            }
        };
        timeout(APPLY_MAX, is_applied).await.map_err(|_| RemovalError::Lagging)??;
        self.store.ledger().adopt(generation);
        Ok(())
    }
}
