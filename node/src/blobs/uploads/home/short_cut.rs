//! Ends the upload of a small blob in one round trip: the mirrors get its last bytes together with the order to hold it.
//!
//! Meanwhile the home holds a copy of the session's bytes, so that the session itself stays open. Unless every mirror holds the
//! blob, the upload ends the long way, which knows what to do about every failure, and about mirrors of an earlier version.
//!
//! Always holds: each node verifies and syncs the whole blob before it gives evidence, as on the long way.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};
use trow_api_oci::ByteStream;
use trow_raft_types::Digest;

use super::Home;
use crate::blobs::fault::store_fault;
use crate::blobs::peers::PeerError;
use crate::blobs::peers::wire::{Fault, Finished};
use crate::blobs::uploads::mirror::client::Rest;
use crate::blobs::uploads::sessions::{Content, Session, State};
use crate::failpoint::{self, Point};

/// The most bytes of a last request that take the short cut.
const MOST: usize = 64 << 10;
/// How long they may take to arrive. Meanwhile no other request can interrupt the body.
const SOON: Duration = Duration::from_millis(20);

/// Whether all bytes of the session are in memory, and on every mirror.
pub(super) fn is_possible(session: &Session, state: &State) -> bool {
    let Content::Open { staged, .. } = &state.content else { return false };
    let (mirrors, is_level) =
        (session.status().mirrors, |mirror| state.acked.get(mirror) == Some(&staged.len()));
    // A test that waits until all bytes are written and none is held needs the long way: here that is one step.
    !failpoint::is_armed(Point::WholeWritten)
        && staged.in_memory().is_some()
        && !mirrors.is_empty()
        && mirrors.iter().all(is_level)
}

/// All of a body that is short and ends soon. Otherwise the error is a body that gives the same as this one would have.
pub(super) async fn read_short(mut body: ByteStream) -> Result<Bytes, ByteStream> {
    let (mut pieces, mut length, deadline) = (Vec::<Bytes>::new(), 0, Instant::now() + SOON);
    let mut error = None;
    while length <= MOST && error.is_none() {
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

impl Home {
    /// Appends `rest`, and holds the whole here and on the mirrors.
    ///
    /// # Errors
    /// As [`Home::finish`].
    pub(super) async fn finish_short(
        &self,
        session: &Session,
        state: &mut State,
        digest: &Digest,
        rest: Bytes,
    ) -> Result<Finished, Fault> {
        let at = state.len();
        let written = self.sessions.write(state, rest.clone()).await;
        self.sessions.drop_if_gone(session, state, written)?;
        // No mirror has confirmed these bytes.
        state.acked.clear();
        let Content::Open { staged, .. } = &state.content else { return Err(Fault::Unknown) };
        let mut copy = self.store.stage(Some(digest.algorithm())).map_err(store_fault)?;
        for piece in staged.in_memory().ok_or(Fault::Unknown)? {
            copy.write(piece.clone()).await.map_err(store_fault)?;
        }
        let mirrors = self.mirrors.hold(session, digest, copy.len(), Some(Rest { at, bytes: rest }));
        let (here, at_mirrors) = tokio::join!(copy.hold(digest), mirrors);
        if here.is_err() || at_mirrors.iter().all(|(_, answer)| answer.is_ok()) {
            return self.close(session, state, digest, here, at_mirrors);
        }
        let has_failed = |answer: &Result<_, _>| {
            matches!(answer, Err(PeerError::Unreachable { .. } | PeerError::Fault(Fault::Unavailable { .. })))
        };
        state
            .failed
            .extend(at_mirrors.iter().filter(|(_, answer)| has_failed(answer)).map(|(mirror, _)| mirror));
        self.mirrors.catch_up(session, state).await?;
        self.hold(session, state, digest).await
    }
}
