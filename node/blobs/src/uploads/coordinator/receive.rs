//! Receives a client's body at the coordinator, writing it to the session's file and streaming it to the
//! replicas.
//!
//! A replica receives only data that was first written locally, so it always has a prefix of the local data. A
//! replica that fails is skipped for the rest of the body and synced afterwards. A slow replica slows the client
//! until it is dropped (`slow_replicas`).

use std::sync::Arc;

use bytes::Bytes;
use tracing::debug;
use trow_api_oci::ByteStream;
use trow_raft_types::{Planted, Variant};

use super::SlowReplicas;
use super::replica_stream::{PIECE_SIZE, ReplicaStream};
use super::slow_replicas::SLOW;
use crate::peers::PeerBlobs;
use crate::peers::wire::Fault;
use crate::uploads::body;
use crate::uploads::issuer::TicketIssuer;
use crate::uploads::sessions::{Content, Session, SessionState, Sessions};

/// Receives request bodies.
pub struct BodyReceiver {
    sessions: Arc<Sessions>,
    peers: PeerBlobs,
    issuer: TicketIssuer,
    slow: SlowReplicas,
    planted: Planted,
}

impl BodyReceiver {
    /// Creates a receiver for this node's sessions.
    pub fn new(
        sessions: Arc<Sessions>,
        peers: PeerBlobs,
        issuer: TicketIssuer,
        slow: SlowReplicas,
        planted: Planted,
    ) -> BodyReceiver {
        BodyReceiver { sessions, peers, issuer, slow, planted }
    }

    /// Appends `body`, except its first `skip` bytes.
    ///
    /// # Errors
    /// Data received before the error is kept. If the file itself failed, the content becomes [`Content::Gone`].
    pub async fn receive(
        &self,
        session: &Session,
        state: &mut SessionState,
        mut body: ByteStream,
        skip: u64,
    ) -> Result<(), Fault> {
        let mut feeds = Vec::new();
        // Keep the body alive until the response is ready. A dropped body is drained only briefly, and the client
        // must receive the response within that time.
        let written = self.write_body(session, state, &mut feeds, &mut body, skip).await;
        let flushed = session.flush(state).await;
        let fed = self.finish(session, state, feeds).await;
        written.and(flushed).and(fed)
    }

    async fn write_body(
        &self,
        session: &Session,
        state: &mut SessionState,
        feeds: &mut Vec<ReplicaStream>,
        body: &mut ByteStream,
        mut skip: u64,
    ) -> Result<(), Fault> {
        let mut interrupts = session.interrupts();
        while let Some(mut bytes) = body::next(body, &mut interrupts, body::IDLE_TIMEOUT).await? {
            let skipped = skip.min(bytes.len() as u64);
            skip -= skipped;
            // At most the length of `bytes`.
            let _ = bytes.split_to(skipped as usize);
            self.write(session, state, feeds, bytes).await?;
        }
        Ok(())
    }

    async fn write(
        &self,
        session: &Session,
        state: &mut SessionState,
        feeds: &mut Vec<ReplicaStream>,
        mut bytes: Bytes,
    ) -> Result<(), Fault> {
        let Content::Open { staged, .. } = &state.content else { return Err(Fault::Unknown) };
        if feeds.is_empty() && !state.acked.is_empty() && !bytes.is_empty() {
            let ticket = self.issuer.issue(session);
            let at = staged.len();
            let level = std::mem::take(&mut state.acked).into_iter().filter(|(_, length)| *length == at);
            feeds.extend(
                level.map(|(node, _)| ReplicaStream::new(&self.peers, node, &session.repo, &ticket, at)),
            );
        }
        while !bytes.is_empty() {
            let piece = bytes.split_to(bytes.len().min(PIECE_SIZE));
            self.sessions.write(state, piece.clone()).await?;
            let mut kept = Vec::with_capacity(feeds.len());
            for feed in feeds.drain(..) {
                let sent = self.slow.wait(session, feed.node, state.len(), feed.send(piece.clone())).await;
                if sent == Some(true) {
                    kept.push(feed);
                } else {
                    debug!(mirror = %feed.node, upload = %session.id, "upload replica fell behind");
                    state.failed.push(feed.node);
                    feed.abort();
                }
            }
            *feeds = kept;
        }
        Ok(())
    }

    /// Ends the streams to the replicas, and records the length of each.
    ///
    /// # Errors
    /// [`Fault::Stale`] if a replica has a newer coordinator, which ends the local session. After any other fault,
    /// the replica only needs to be synced.
    async fn finish(
        &self,
        session: &Session,
        state: &mut SessionState,
        feeds: Vec<ReplicaStream>,
    ) -> Result<(), Fault> {
        let mut stale = Ok(());
        for feed in feeds {
            let node = feed.node;
            let fed = self.slow.wait(session, node, state.len(), feed.finish()).await;
            match fed.unwrap_or_else(|| Err(Fault::unavailable(SLOW))) {
                Ok(length) => state.acked.extend([(node, length)]),
                Err(Fault::Stale { .. }) if self.planted.is(Variant::H2WakingHome) => {}
                Err(fault @ Fault::Stale { .. }) => stale = Err(fault),
                Err(fault) => {
                    debug!(mirror = %node, %fault, "upload replica rejected data");
                    if matches!(fault, Fault::Unavailable { .. }) {
                        state.failed.push(node);
                    }
                }
            }
        }
        stale
    }
}
