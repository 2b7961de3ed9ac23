//! Manages the replicas of the uploads that this node coordinates.
//!
//! An upload has enough replicas to form a write quorum with the coordinator. A joining or leaving node does not
//! count, whether it is a replica or the coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use tracing::info;
use trow_raft_types::{Digest, Evidence, NodeId, Planted, Variant};

use super::replica_stream::{PIECE_SIZE, ReplicaStream};
use super::slow_replicas::{SLOW, SlowReplicas};
use crate::ClusterState;
use crate::candidates::{self, Members};
use crate::fault::{peer_fault, store_fault};
use crate::peers::wire::{Fault, StoredBlob};
use crate::peers::{PeerBlobs, PeerError};
use crate::store::Staged;
use crate::uploads::issuer::TicketIssuer;
use crate::uploads::replica::client::{self, FinalChunk};
use crate::uploads::request::UploadRef;
use crate::uploads::sessions::{Content, Session, SessionState, Sessions};

/// Selects upload replicas and keeps them in sync with the coordinator.
pub struct ReplicaManager {
    /// This node.
    pub me: NodeId,
    /// The source of the member list.
    pub state: ClusterState,
    /// The other nodes.
    pub peers: PeerBlobs,
    /// Issues the tickets that identify the coordinator to its replicas.
    pub issuer: TicketIssuer,
    /// This node's upload sessions.
    pub sessions: Arc<Sessions>,
    /// Decides how long to wait for a replica.
    pub slow: SlowReplicas,
    /// The deliberate protocol violation that is enabled in a test build.
    pub planted: Planted,
}

impl ReplicaManager {
    /// Syncs every replica with the coordinator, and replaces unresponsive ones. Afterwards, the session has enough
    /// replicas, and each has exactly the local data.
    ///
    /// `acked` is trusted. The caller must have removed the entries that were not confirmed during this request.
    ///
    /// # Errors
    /// [`Fault::Stale`] if a replica has a newer coordinator, which ends the local session. [`Fault::Unavailable`]
    /// if too few members are reachable, which leaves the session unchanged.
    pub async fn catch_up(&self, session: &Session, state: &mut SessionState) -> Result<(), Fault> {
        let caught_up = self.sync_replicas(session, state).await;
        self.sessions.drop_if_gone(session, state, caught_up)
    }

    async fn sync_replicas(&self, session: &Session, state: &mut SessionState) -> Result<(), Fault> {
        // A request that was dropped in the middle of a body did not record its length.
        session.flush(state).await?;
        let SessionState { content, acked, failed, leftovers } = state;
        let Content::Open { staged, .. } = content else { return Err(Fault::Unknown) };
        let (quorum, members) = self.quorum_and_members()?;
        // This node is part of the quorum, unless it is joining or leaving.
        let wanted = quorum.saturating_sub(usize::from(members.counted.contains(&self.me)));
        let length = staged.len();
        let known = session.status().replicas;
        // Any node that is contacted may have data from now on.
        leftovers.extend(&known);
        let mut failed = std::mem::take(failed);
        failed.retain(|mirror| members.counted.contains(mirror));
        let (silence, is_slow) =
            (|node| self.peers.since_contact(node), |node| self.peers.disks().is_behind(node));
        // Replicas that may have been dropped for a slow disk get a second try, in order, and are then waited for.
        let mut slow: Vec<NodeId> = failed.iter().copied().filter(|mirror| is_slow(*mirror)).collect();
        let mut level = Vec::new();
        let mut full = None;
        let stays = |mirror: &&NodeId| !failed.contains(mirror) && members.counted.contains(mirror);
        for mirror in known.iter().filter(stays) {
            if acked.get(mirror) == Some(&length)
                || self.add(session, staged, *mirror, false, &mut full).await?
            {
                level.push(*mirror);
            } else if is_slow(*mirror) {
                slow.push(*mirror);
            }
        }
        failed.retain(|mirror| !slow.contains(mirror));
        let mut asked = known.clone();
        while level.len() < wanted {
            let taken = [&level[..], &[self.me]].concat();
            let order =
                candidates::write_order(&taken, &[], &members, &silence, &is_slow, session.id.0 as u64);
            let next = order.into_iter().find(|node| !asked.contains(node) || slow.contains(node));
            let Some(next) = next.or_else(|| failed.pop()) else {
                // Prefer reporting a full disk to the client over suggesting a retry.
                return Err(full.unwrap_or_else(|| {
                    let (have, needed) = (quorum - wanted + level.len(), quorum);
                    Fault::unavailable(format_args!(
                        "only {have} of the {needed} nodes required for the upload are reachable"
                    ))
                }));
            };
            let is_last_try = asked.contains(&next);
            asked.push(next);
            slow.retain(|node| *node != next);
            leftovers.insert(next);
            if self.add(session, staged, next, is_last_try, &mut full).await? {
                level.push(next);
            } else if !is_last_try && is_slow(next) {
                slow.push(next);
            }
        }
        leftovers.retain(|node| !level.contains(node));
        if level != known {
            session.update(|status| status.replicas.clone_from(&level));
            if !known.is_empty() {
                info!(upload = %session.id, ?known, now = ?level, bytes = length, "upload replicas changed");
            }
        }
        *acked = level.into_iter().map(|mirror| (mirror, length)).collect::<BTreeMap<_, _>>();
        Ok(())
    }

    /// Returns the write quorum and the members.
    fn quorum_and_members(&self) -> Result<(usize, Members), Fault> {
        let view = self.state.view().map_err(Fault::unavailable)?;
        let quorum = view.write_quorum().map_err(Fault::unavailable)?;
        Ok((quorum, Members::from_view(&view).map_err(Fault::unavailable)?))
    }

    /// Opens the session on `mirror` and sends the missing data. Returns `false` if the node is unusable, and sets
    /// `full` if it lacks capacity. A slow disk is waited for only if `is_last_try`.
    async fn add(
        &self,
        session: &Session,
        staged: &mut Staged,
        mirror: NodeId,
        is_last_try: bool,
        full: &mut Option<Fault>,
    ) -> Result<bool, Fault> {
        let (bytes, send) = (staged.len(), self.send_missing(session, staged, mirror));
        let sent =
            if is_last_try { Some(send.await) } else { self.slow.wait(session, mirror, bytes, send).await };
        match sent.unwrap_or_else(|| Err(Fault::unavailable(SLOW))) {
            Ok(()) => Ok(true),
            Err(Fault::Stale { .. }) if self.planted.is(Variant::H2WakingHome) => Ok(true),
            Err(fault @ Fault::Stale { .. }) => Err(fault),
            Err(fault) => {
                info!(%mirror, %fault, upload = %session.id, "peer cannot replicate upload");
                if matches!(fault, Fault::NoSpace | Fault::TooMany | Fault::TooLarge { .. }) {
                    *full = Some(fault);
                }
                Ok(false)
            }
        }
    }

    async fn send_missing(
        &self,
        session: &Session,
        staged: &mut Staged,
        mirror: NodeId,
    ) -> Result<(), Fault> {
        let ticket = self.issuer.issue(session);
        let upload = UploadRef { repo: &session.repo, ticket: &ticket };
        let mut there = client::open(&self.peers, mirror, upload, false).await.map_err(peer_fault)?.length;
        if there > staged.len() {
            there = client::open(&self.peers, mirror, upload, true).await.map_err(peer_fault)?.length;
        }
        if there == staged.len() {
            return Ok(());
        }
        let feed = ReplicaStream::new(&self.peers, mirror, &session.repo, &ticket, there);
        let mut sent = there;
        while sent < staged.len() {
            let piece: Bytes = match staged.read(sent, PIECE_SIZE).await {
                Ok(piece) if !piece.is_empty() => piece,
                Ok(_) => return Err(Fault::unavailable("the staged file is truncated")),
                Err(error) => return Err(store_fault(error)),
            };
            sent += piece.len() as u64;
            if !feed.send(piece).await {
                break;
            }
        }
        let reached = feed.finish().await?;
        if reached == staged.len() {
            Ok(())
        } else {
            Err(Fault::unavailable(format_args!("the replica has {reached} of {} bytes", staged.len())))
        }
    }

    /// Has every replica verify and persist the session's `size` bytes, and returns each result. `rest` is the data
    /// that they do not have yet.
    pub async fn persist(
        &self,
        session: &Session,
        digest: &Digest,
        size: u64,
        rest: Option<FinalChunk>,
    ) -> Vec<(NodeId, Result<StoredBlob, PeerError>)> {
        let ticket = self.issuer.issue(session);
        let upload = UploadRef { repo: &session.repo, ticket: &ticket };
        let rest = &rest;
        let hold = |mirror| async move {
            let held = client::persist(&self.peers, mirror, upload, digest, size, rest.clone());
            let held = self.slow.wait(session, mirror, size, held).await;
            (mirror, held.unwrap_or_else(|| Err(Fault::unavailable(SLOW).into())))
        };
        join_all(session.status().replicas.into_iter().map(hold)).await
    }

    /// Requests fresh evidence from the replicas that store the blob.
    pub async fn confirm(&self, session: &Session, digest: &Digest) -> Vec<Evidence> {
        let mirrors = session.status().replicas;
        let asked = mirrors.iter().map(|mirror| self.peers.confirm(*mirror, std::slice::from_ref(digest)));
        join_all(asked).await.into_iter().flatten().flatten().flatten().collect()
    }

    /// Has every replica discard the cancelled session. An unreachable replica discards it when it expires.
    ///
    /// # Errors
    /// [`Fault::Stale`] if a replica has a newer coordinator, which ends the local session.
    pub async fn cancel(&self, session: &Session, state: &mut SessionState) -> Result<(), Fault> {
        let ticket = self.issuer.issue(session);
        let upload = UploadRef { repo: &session.repo, ticket: &ticket };
        let mirrors = session.status().replicas;
        let told = join_all(mirrors.iter().map(|mirror| client::discard(&self.peers, *mirror, upload))).await;
        let stale = told.into_iter().find_map(|told| match told {
            Err(PeerError::Fault(fault @ Fault::Stale { .. })) => Some(fault),
            _ => None,
        });
        self.sessions.drop_if_gone(session, state, stale.map_or(Ok(()), Err))?;
        session.update(|status| status.replicas.clear());
        Ok(())
    }

    /// Records that the last request was interrupted, locally and in the background on the replicas.
    pub fn mark_interrupted(&self, session: &Session, state: &SessionState) {
        session.mark_interrupted();
        // If the local file has failed, the replicas may have any length.
        let length = if matches!(state.content, Content::Open { .. }) { state.len() } else { u64::MAX };
        let ticket = self.issuer.issue(session);
        // The runtime may be shutting down.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        for node in session.status().replicas {
            let (peers, repo, ticket) = (self.peers.clone(), session.repo.clone(), ticket.clone());
            runtime.spawn(async move {
                client::mark_interrupted(&peers, node, UploadRef { repo: &repo, ticket: &ticket }, length)
                    .await
            });
        }
    }

    /// Tells former participants, in the background, to discard the session's data. If the request is lost, they
    /// discard it when it expires.
    pub fn discard_leftovers(&self, session: &Session, state: &mut SessionState) {
        let ticket = self.issuer.issue(session);
        for node in std::mem::take(&mut state.leftovers) {
            let (peers, repo, ticket) = (self.peers.clone(), session.repo.clone(), ticket.clone());
            tokio::spawn(async move {
                let _ = client::discard(&peers, node, UploadRef { repo: &repo, ticket: &ticket }).await;
            });
        }
    }
}
