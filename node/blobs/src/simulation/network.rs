//! Replaces the network: reachability, and requests from one node to another node's store.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tokio::sync::oneshot;
use trow_raft_types::{Digest, Evidence, NodeId};

use super::clock::sleep;
use super::process::Process;
use super::scheduler::{mix, now, one_in, spawn, up_to};
use super::world::{Phase, World};
use crate::peer_ops::PeerOps;
use crate::store::Store;

impl World {
    /// Returns true with a probability of one in `times`, during the fault phase only.
    pub fn should_inject(&self, times: u64) -> bool {
        self.phase() == Phase::Faults && one_in(times)
    }

    /// Returns the node's process, if it is running and not isolated.
    pub fn connected(&self, node: NodeId) -> Option<Process> {
        self.machines().get(&node).filter(|machine| !machine.is_isolated)?.process.clone()
    }

    /// Returns how long a member has been unreachable.
    pub fn since_contact(&self, node: NodeId) -> Option<Duration> {
        let machines = self.machines();
        let machine = machines.get(&node)?;
        let answers = machine.process.is_some() && !machine.is_isolated;
        Some(if answers {
            Duration::ZERO
        } else {
            now() - machine.unreachable_since + Duration::from_nanos(1)
        })
    }

    /// Returns whether the node is running and not isolated.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.since_contact(node) == Some(Duration::ZERO)
    }

    /// Returns whether a majority of the voters is reachable.
    pub fn has_quorum(&self) -> bool {
        let voters = self.voters();
        2 * voters.iter().filter(|voter| self.is_reachable(**voter)).count() > voters.len()
    }

    /// Returns whether the node can propose and receive entries.
    pub fn reaches_log(&self, node: NodeId) -> bool {
        self.is_reachable(node) && self.has_quorum()
    }
}

/// Runs `work` on the store of `to`. The work may be done even if this fails.
pub async fn call<T: Send + 'static, F: Future<Output = Result<T, String>> + Send + 'static>(
    world: Arc<World>,
    (from, to): (NodeId, NodeId),
    work: impl FnOnce(Store) -> F,
) -> Result<T, String> {
    // Callers start concurrent calls in hash map order, so this delay must not use the random generator.
    let delay = mix(mix(now().as_nanos() as u64) ^ (from.0 << 32) ^ to.0) % 20_000_000;
    sleep(Duration::from_nanos(10_000 + delay)).await;
    let Some(process) = world.connected(to).filter(|_| world.is_reachable(from)) else {
        sleep(up_to(1000)).await;
        return Err("it cannot be reached".to_owned());
    };
    let (answer, answered) = oneshot::channel();
    spawn(Some(to), work(process.store.clone()).map(|done| drop(answer.send(done))));
    drop(process);
    let done = answered.await;
    sleep(up_to(if world.should_inject(15) { 4000 } else { 20 })).await;
    done.ok().filter(|_| world.is_reachable(from)).unwrap_or_else(|| Err("the connection broke".to_owned()))
}

/// Requests evidence for blobs from `to`.
pub async fn confirm(
    world: Arc<World>,
    (from, to): (NodeId, NodeId),
    digests: Vec<Digest>,
) -> Result<Vec<Option<Evidence>>, String> {
    let work = move |store: Store| async move {
        let mut said = Vec::new();
        for digest in digests {
            said.push(store.confirm(&digest).await.unwrap().map(|held| held.evidence(to)));
        }
        Ok(said)
    };
    call(world, (from, to), work).await
}

/// Returns the peer operations of the node `me`.
pub fn peer_ops(world: &Arc<World>, me: NodeId) -> PeerOps {
    let (fetching, confirming, listening) = (world.clone(), world.clone(), world.clone());
    let fetch = move |node, digest| {
        let read = move |store: Store| async move {
            let body = store.open_blob(&digest, None).await.map_err(|err| err.to_string())?;
            body.try_collect::<Vec<Bytes>>().await.map_err(|err| err.to_string())
        };
        let chunks = call(fetching.clone(), (me, node), read);
        async move { Ok(futures::stream::iter(chunks.await?).map(Ok).boxed()) }.boxed()
    };
    PeerOps {
        fetch: Arc::new(fetch),
        confirm: Arc::new(move |node, digests| confirm(confirming.clone(), (me, node), digests).boxed()),
        // All simulated blobs are small, so their confirmations verify them.
        verify: Arc::new(|_, _, _| async { Err::<bool, String>("not simulated".to_owned()) }.boxed()),
        since_contact: Arc::new(move |node| listening.since_contact(node)),
        load: Arc::new(|_| Default::default()),
    }
}
