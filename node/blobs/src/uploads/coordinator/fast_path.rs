//! Finishes a small upload in one round trip, by sending the final data together with the request to persist it.
//!
//! The coordinator persists a copy of the session's data, so the session stays open. Unless every replica
//! succeeds, the upload falls back to the regular path, which handles all failures and earlier versions.
//!
//! Invariant: as on the regular path, each node verifies and syncs the whole blob before it provides evidence.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};
use trow_api_oci::ByteStream;
use trow_raft_types::Digest;

use super::Coordinator;
use crate::failpoint::{self, Point};
use crate::fault::store_fault;
use crate::peers::PeerError;
use crate::peers::wire::{Fault, StoredBlob};
use crate::uploads::replica::client::FinalChunk;
use crate::uploads::sessions::{Content, Session, SessionState};

/// The maximum body size of a final request on the fast path.
const BODY_MAX: usize = 64 << 10;
/// How long that body may take to arrive. No other request can interrupt it meanwhile.
const BODY_TIMEOUT: Duration = Duration::from_millis(20);

/// Returns whether all of the session's data is in memory and on every replica.
pub(super) fn is_possible(session: &Session, state: &SessionState) -> bool {
    let Content::Open { staged, .. } = &state.content else { return false };
    let (mirrors, is_level) =
        (session.status().replicas, |mirror| state.acked.get(mirror) == Some(&staged.len()));
    // A test that pauses between writing and persisting needs the regular path, where those are separate steps.
    !failpoint::is_armed(Point::WholeWritten)
        && staged.in_memory().is_some()
        && !mirrors.is_empty()
        && mirrors.iter().all(is_level)
}

/// Reads a whole body if it is short and ends promptly. Otherwise returns an equivalent body as the error.
pub(super) async fn read_short(mut body: ByteStream) -> Result<Bytes, ByteStream> {
    let (mut pieces, mut length, deadline) = (Vec::<Bytes>::new(), 0, Instant::now() + BODY_TIMEOUT);
    let mut error = None;
    while length <= BODY_MAX && error.is_none() {
        match timeout_at(deadline, body.next()).await {
            Ok(None) => return Ok(pieces.concat().into()),
            Ok(Some(Ok(piece))) => {
                length += piece.len();
                pieces.push(piece);
            }
            Ok(Some(Err(broke))) => error = Some(Err(broke)),
            Err(_) => break,
        }
    }
    Err(Box::pin(stream::iter(pieces.into_iter().map(Ok).chain(error)).chain(body)))
}

impl Coordinator {
    /// Appends `rest`, and persists the blob locally and on the replicas.
    ///
    /// # Errors
    /// See [`Coordinator::finish`].
    pub(super) async fn finish_fast(
        &self,
        session: &Session,
        state: &mut SessionState,
        digest: &Digest,
        rest: Bytes,
    ) -> Result<StoredBlob, Fault> {
        let at = state.len();
        let written = self.sessions.write(state, rest.clone()).await;
        self.sessions.drop_if_gone(session, state, written)?;
        // No replica has confirmed this data.
        state.acked.clear();
        let Content::Open { staged, .. } = &state.content else { return Err(Fault::Unknown) };
        let mut copy = self.store.stage(Some(digest.algorithm())).map_err(store_fault)?;
        for piece in staged.in_memory().ok_or(Fault::Unknown)? {
            copy.write(piece.clone()).await.map_err(store_fault)?;
        }
        let mirrors =
            self.replicas.persist(session, digest, copy.len(), Some(FinalChunk { at, bytes: rest }));
        let (here, at_mirrors) = tokio::join!(copy.persist(digest), mirrors);
        if here.is_err() || at_mirrors.iter().all(|(_, answer)| answer.is_ok()) {
            return self.close(session, state, digest, here, at_mirrors);
        }
        let has_failed = |answer: &Result<_, _>| {
            matches!(answer, Err(PeerError::Unreachable { .. } | PeerError::Fault(Fault::Unavailable { .. })))
        };
        state
            .failed
            .extend(at_mirrors.iter().filter(|(_, answer)| has_failed(answer)).map(|(mirror, _)| mirror));
        self.replicas.catch_up(session, state).await?;
        self.persist(session, state, digest).await
    }
}
