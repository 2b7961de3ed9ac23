//! The mirrors of the uploads whose home is this node.
//!
//! An upload has as many mirrors as the write quorum asks for beside the home. A node that joins or leaves
//! the cluster does not count, be it a mirror or the home itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use tracing::info;
use trow_raft_types::{Digest, Evidence, NodeId, Planted, Variant};

use super::feed::{Feed, PIECE};
use super::slow_mirrors::{SLOW, SlowMirrors};
use crate::blobs::AgreedState;
use crate::blobs::candidates::{self, Members};
use crate::blobs::fault::{peer_fault, store_fault};
use crate::blobs::peers::wire::{Fault, Finished};
use crate::blobs::peers::{PeerBlobs, PeerError};
use crate::blobs::store::Staged;
use crate::blobs::uploads::issuer::TicketIssuer;
use crate::blobs::uploads::mirror::client::{self, Rest};
use crate::blobs::uploads::request::Upload;
use crate::blobs::uploads::sessions::{Content, Session, Sessions, State};

/// Chooses mirrors and keeps them level with the home.
pub struct Mirrors {
    /// This node.
    pub me: NodeId,
    /// What has the members.
    pub agreed: AgreedState,
    /// The other nodes.
    pub peers: PeerBlobs,
    /// Makes the tickets by which mirrors know their home.
    pub issuer: TicketIssuer,
    /// The uploads.
    pub sessions: Arc<Sessions>,
    /// Says how long a mirror is waited for.
    pub slow: SlowMirrors,
    /// Wrong rules, for tests.
    pub planted: Planted,
}

impl Mirrors {
    /// Brings every mirror level with the home, and replaces those that do not answer. After this the session
    /// has as many as it needs, and each has written exactly what is here.
    ///
    /// What `acked` says is believed. The caller has removed from it what was not said during this very
    /// request.
    ///
    /// # Errors
    /// [`Fault::Stale`] when a mirror has another home by now, which ends the session here;
    /// [`Fault::Unavailable`] when too few members can be reached, which leaves it as it is.
    pub async fn catch_up(&self, session: &Session, state: &mut State) -> Result<(), Fault> {
        let caught_up = self.bring_level(session, state).await;
        self.sessions.drop_if_gone(session, state, caught_up)
    }

    async fn bring_level(&self, session: &Session, state: &mut State) -> Result<(), Fault> {
        // A request that was dropped in the middle of a body did not say how far it came.
        session.flush(state).await?;
        let State { content, acked, failed, leftovers } = state;
        let Content::Open { staged, .. } = content else { return Err(Fault::Unknown) };
        let (quorum, members) = self.holders()?;
        // This node is one of the quorum, unless it joins or leaves.
        let wanted = quorum.saturating_sub(usize::from(members.counted.contains(&self.me)));
        let length = staged.len();
        let known = session.status().mirrors;
        // Whoever is asked may have bytes from now on.
        leftovers.extend(&known);
        let mut failed = std::mem::take(failed);
        failed.retain(|mirror| members.counted.contains(mirror));
        let (silence, is_slow) = (|node| self.peers.silence(node), |node| self.peers.disks().is_behind(node));
        // Those that may have been given up for their slow disks get a second try, in their turn, and are waited for then.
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
            let order = candidates::to_hold(&taken, &[], &members, &silence, &is_slow, session.id.0 as u64);
            let next = order.into_iter().find(|node| !asked.contains(node) || slow.contains(node));
            let Some(next) = next.or_else(|| failed.pop()) else {
                // A full disk is what the client should hear of, rather than that it may try again soon.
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
            session.update(|status| status.mirrors.clone_from(&level));
            if !known.is_empty() {
                info!(upload = %session.id, ?known, now = ?level, bytes = length, "upload replicas changed");
            }
        }
        *acked = level.into_iter().map(|mirror| (mirror, length)).collect::<BTreeMap<_, _>>();
        Ok(())
    }

    /// How many members must hold a blob, and who they may be.
    fn holders(&self) -> Result<(usize, Members), Fault> {
        let view = (self.agreed.view)().map_err(Fault::unavailable)?;
        let quorum = view.write_quorum().map_err(Fault::unavailable)?;
        Ok((quorum, Members::of(&view).map_err(Fault::unavailable)?))
    }

    /// Makes `mirror` one and sends it what it lacks; `false` when it cannot be used. Notes in `full` when
    /// that is for want of room. A slow disk is waited for only if this `is_last_try`.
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
                if matches!(fault, Fault::NoSpace | Fault::TooMany) {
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
        let upload = Upload { repo: &session.repo, ticket: &ticket };
        let mut there = client::open(&self.peers, mirror, upload, false).await.map_err(peer_fault)?.length;
        if there > staged.len() {
            there = client::open(&self.peers, mirror, upload, true).await.map_err(peer_fault)?.length;
        }
        if there == staged.len() {
            return Ok(());
        }
        let feed = Feed::new(&self.peers, mirror, &session.repo, &ticket, there);
        let mut sent = there;
        while sent < staged.len() {
            let piece: Bytes = match staged.read(sent, PIECE).await {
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

    /// Makes every mirror verify the `size` bytes of the session and hold them. Returns what each answers. `rest` is what
    /// they do not have yet.
    pub async fn hold(
        &self,
        session: &Session,
        digest: &Digest,
        size: u64,
        rest: Option<Rest>,
    ) -> Vec<(NodeId, Result<Finished, PeerError>)> {
        let ticket = self.issuer.issue(session);
        let upload = Upload { repo: &session.repo, ticket: &ticket };
        let rest = &rest;
        let hold = |mirror| async move {
            let held = client::hold(&self.peers, mirror, upload, digest, size, rest.clone());
            let held = self.slow.wait(session, mirror, size, held).await;
            (mirror, held.unwrap_or_else(|| Err(Fault::unavailable(SLOW).into())))
        };
        join_all(session.status().mirrors.into_iter().map(hold)).await
    }

    /// Fresh evidence of the mirrors that hold the blob.
    pub async fn confirm(&self, session: &Session, digest: &Digest) -> Vec<Evidence> {
        let mirrors = session.status().mirrors;
        let asked = mirrors.iter().map(|mirror| self.peers.confirm(*mirror, std::slice::from_ref(digest)));
        join_all(asked).await.into_iter().flatten().flatten().flatten().collect()
    }

    /// Makes every mirror drop the session, which is cancelled. One that cannot be reached drops it at its
    /// expiry.
    ///
    /// # Errors
    /// [`Fault::Stale`] when one has another home by now, which ends the session here.
    pub async fn cancel(&self, session: &Session, state: &mut State) -> Result<(), Fault> {
        let ticket = self.issuer.issue(session);
        let upload = Upload { repo: &session.repo, ticket: &ticket };
        let mirrors = session.status().mirrors;
        let told = join_all(mirrors.iter().map(|mirror| client::discard(&self.peers, *mirror, upload))).await;
        let stale = told.into_iter().find_map(|told| match told {
            Err(PeerError::Fault(fault @ Fault::Stale { .. })) => Some(fault),
            _ => None,
        });
        self.sessions.drop_if_gone(session, state, stale.map_or(Ok(()), Err))?;
        session.update(|status| status.mirrors.clear());
        Ok(())
    }

    /// Records that the last request was cut off: here, and in the background on the other replicas.
    pub fn note_cut_off(&self, session: &Session, state: &State) {
        session.cut_off();
        // If the file here has failed, the replicas may have any length.
        let length = if matches!(state.content, Content::Open { .. }) { state.len() } else { u64::MAX };
        let ticket = self.issuer.issue(session);
        // The runtime may be shutting down.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        for node in session.status().mirrors {
            let (peers, repo, ticket) = (self.peers.clone(), session.repo.clone(), ticket.clone());
            runtime.spawn(async move {
                client::cut_off(&peers, node, Upload { repo: &repo, ticket: &ticket }, length).await
            });
        }
    }

    /// Tells the nodes that have no part in the session any more to drop its bytes, in the background. They
    /// do so at its expiry when this does not arrive.
    pub fn discard_leftovers(&self, session: &Session, state: &mut State) {
        let ticket = self.issuer.issue(session);
        for node in std::mem::take(&mut state.leftovers) {
            let (peers, repo, ticket) = (self.peers.clone(), session.repo.clone(), ticket.clone());
            tokio::spawn(async move {
                let _ = client::discard(&peers, node, Upload { repo: &repo, ticket: &ticket }).await;
            });
        }
    }
}
