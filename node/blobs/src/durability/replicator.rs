//! Replicates a blob to additional members when it has fewer replicas than the write quorum.
//!
//! Most pushes do not need this, because the upload's coordinator and replicas already store the blob. Replicas
//! are missing if an upload replica failed, evidence became stale, or the blob was only cached.
//!
//! A member provides evidence once it has fsynced the verified data. The evidence includes its store's
//! generation. A blob is never unlinked while evidence for it from the current generation may be in flight. A
//! new generation invalidates all older evidence.

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;
use tracing::debug;
use trow_api_oci::UploadError;
use trow_raft_state::StateError;
use trow_raft_types::{Digest, Evidence, NodeId};

use super::evidence;
use super::local::LocalReplicas;
use crate::ClusterState;
use crate::candidates::{self, Members};
use crate::peers::PeerError;
use crate::peers::wire::{Fault, StoredBlob};
use crate::slow_disks::CHECK_INTERVAL;

/// Creates replicas until a blob has a write quorum.
pub struct QuorumReplicator {
    state: ClusterState,
    local: LocalReplicas,
}

/// The number of replicas that the state machine required when it rejected a commit.
#[derive(Clone, Copy)]
pub struct RequiredReplicas {
    /// The required number of replicas.
    pub count: usize,
    /// The log index of the rejected entry.
    pub index: u64,
}

impl QuorumReplicator {
    /// Creates a replicator that stores this node's replicas through `local`.
    pub fn new(cluster_state: ClusterState, local: LocalReplicas) -> QuorumReplicator {
        QuorumReplicator { state: cluster_state, local }
    }

    /// Replicates a blob that some members have cached to a write quorum. Returns its size and the evidence, or
    /// `None` if no member has it or too few store it.
    pub async fn promote_cached(&self, digest: &Digest) -> Option<StoredBlob> {
        let mut evidence = self.collect_evidence(digest).await.ok()?;
        let first = evidence.first()?.node;
        let size = match self.local.store.size_of(digest) {
            Some(size) => size,
            None => self.local.peers.stat(first, digest).await.ok()??.size,
        };
        if let Err(error) = self.reach_quorum(digest, &mut evidence, None).await {
            debug!(%digest, %error, "cached blob has too few replicas");
            return None;
        }
        Some(StoredBlob { size, evidence })
    }

    /// Collects fresh evidence from every responding member that stores the blob. Once there is some evidence, it
    /// does not wait for members with slow disks.
    pub async fn collect_evidence(&self, digest: &Digest) -> Result<Vec<Evidence>, UploadError> {
        let me = self.local.me;
        let members = self.members()?;
        let confirm = |node| async move {
            if node == me {
                let held = self.local.store.confirm(digest).await.ok().flatten();
                return held.map(|held| held.evidence(me));
            }
            let answer = self.local.peers.confirm(node, std::slice::from_ref(digest)).await;
            answer.ok()?.into_iter().flatten().next()
        };
        let mut left: Vec<NodeId> = members.all.iter().map(|member| member.id).collect();
        let mut asked: FuturesUnordered<_> =
            left.iter().map(|&node| async move { (node, confirm(node).await) }).collect();
        let (mut evidence, disks) = (Vec::new(), self.local.peers.disks());
        loop {
            match timeout(CHECK_INTERVAL, asked.next()).await {
                Ok(Some((node, given))) => {
                    left.retain(|other| *other != node);
                    evidence.extend(given);
                }
                Err(_) if evidence.is_empty() || !left.iter().all(|node| disks.is_behind(*node)) => {}
                Ok(None) | Err(_) => return Ok(evidence),
            }
        }
    }

    /// Removes invalid entries from `evidence`, and replicates the blob until it has a write quorum. Owners are
    /// preferred.
    ///
    /// `refused` applies until this node has applied the rejected entry. After that, the local metadata determines
    /// the write quorum, which is smaller if members have left.
    ///
    /// # Errors
    /// Too few members are reachable or have free space.
    pub fn reach_quorum<'a>(
        &'a self,
        digest: &'a Digest,
        evidence: &'a mut Vec<Evidence>,
        refused: Option<RequiredReplicas>,
    ) -> BoxFuture<'a, Result<(), UploadError>> {
        // Boxed, so that the crates that call this do not compile it again.
        Box::pin(self.reach_quorum_unboxed(digest, evidence, refused))
    }

    async fn reach_quorum_unboxed(
        &self,
        digest: &Digest,
        evidence: &mut Vec<Evidence>,
        refused: Option<RequiredReplicas>,
    ) -> Result<(), UploadError> {
        let me = self.local.me;
        let members = self.members()?;
        let view = self.state.view().map_err(unavailable)?;
        let applied = view.applied().map_err(unavailable)?;
        let told = refused.filter(|refused| refused.index > applied).map_or(0, |refused| refused.count);
        let needed = told.max(view.write_quorum().map_err(unavailable)?);
        let holders: Vec<NodeId> = evidence.iter().map(|holder| holder.node).collect();
        evidence::retain_valid(evidence, &members);
        if evidence.len() >= needed {
            return Ok(());
        }
        let partition = view.partition(digest.partition()).map_err(unavailable)?;
        let away = view.blob(digest).map_err(unavailable)?.map(|blob| blob.away).unwrap_or_default();
        drop(view);
        let owners: Vec<NodeId> = partition.owners.iter().map(|owner| owner.node).collect();
        let mut asked = holders.clone();
        let silence =
            |node| if node == me { Some(Default::default()) } else { self.local.peers.since_contact(node) };
        // Nodes that provided evidence have the data. Others may have it too if the blob existed before.
        let others = candidates::read_order(me, &partition, &away, &members.all, &silence);
        let mut sources = holders;
        for node in others {
            if !sources.contains(&node) {
                sources.push(node);
            }
        }
        let is_slow = |node| self.local.peers.disks().is_behind(node);
        candidates::move_slow_last(&mut sources, &silence, &is_slow);
        let mut full = false;
        while evidence.len() < needed {
            let taken: Vec<NodeId> = evidence.iter().map(|holder| holder.node).collect();
            let order =
                candidates::write_order(&taken, &owners, &members, &silence, &is_slow, rand::random());
            let Some(next) = order.into_iter().find(|node| !asked.contains(node)) else {
                let have = evidence.len();
                let why =
                    format!("only {have} of the {needed} nodes required to store the blob are reachable");
                return Err(if full { UploadError::NoSpace } else { UploadError::Unavailable(why) });
            };
            asked.push(next);
            match self.replicate_to(next, digest, &sources).await {
                Ok(finished) => evidence.extend(finished.evidence.into_iter().filter(|e| e.node == next)),
                Err(error) => {
                    debug!(node = %next, %digest, %error, "peer cannot store blob");
                    full |= matches!(error, PeerError::Fault(Fault::NoSpace));
                }
            }
        }
        Ok(())
    }

    async fn replicate_to(
        &self,
        node: NodeId,
        digest: &Digest,
        sources: &[NodeId],
    ) -> Result<StoredBlob, PeerError> {
        if node == self.local.me {
            return Ok(self.local.ensure_replica(digest, sources).await?);
        }
        self.local.peers.replicate(node, digest, sources).await
    }

    fn members(&self) -> Result<Members, UploadError> {
        self.state.view().and_then(|view| Members::from_view(&view)).map_err(unavailable)
    }
}

fn unavailable(error: StateError) -> UploadError {
    UploadError::Unavailable(error.to_string())
}
