//! This node as the home of an upload: it takes the client's bytes, and at the end holds the blob together
//! with its mirrors.
//!
//! An acknowledgement means that the home and every mirror have written the bytes, and that each mirror said
//! so during this very request. That is also how a home that was taken over learns of it before it
//! acknowledges anything. Should two nodes take themselves for the home, no harm is done: only verified bytes
//! are ever committed.

mod feed;
mod mirrors;
mod receive;
mod short_cut;
mod slow_mirrors;

use std::sync::Arc;

use tokio::sync::OwnedMutexGuard;
use tracing::warn;
use trow_api_oci::ByteStream;
use trow_api_oci::http::task;
use trow_raft_types::{Algorithm, Digest, NodeId, RepoName};

use super::body;
use super::issuer::TicketIssuer;
use super::sessions::{Content, Session, SessionStatus, Sessions, State};
use super::ticket::{Ticket, UploadId};
use crate::blobs::fault::{hold_fault, store_fault};
use crate::blobs::peers::PeerError;
use crate::blobs::peers::wire::{Claimed, Fault, Finished};
use crate::blobs::store::{Held, HoldError, Store};
use crate::failpoint::{self, Point};
pub use mirrors::Mirrors;
pub use receive::Receiver;
pub use slow_mirrors::SlowMirrors;

/// The home's side of uploads.
pub struct Home {
    /// This node.
    pub me: NodeId,
    /// Its files.
    pub store: Store,
    /// Its uploads.
    pub sessions: Arc<Sessions>,
    /// Makes the tickets that clients go on with.
    pub issuer: TicketIssuer,
    /// Chooses the mirrors and keeps them level.
    pub mirrors: Arc<Mirrors>,
    /// Takes bodies in.
    pub receiver: Receiver,
}

impl Home {
    /// Begins a session here.
    ///
    /// # Errors
    /// The limits, the disk, or too few members that could be mirrors.
    pub async fn begin(&self, repo: &RepoName, hint: Option<Algorithm>) -> Result<Claimed, Fault> {
        let status = SessionStatus::new(1, self.me);
        let who = (UploadId::random(), repo, hint);
        let session = self.sessions.stage(&self.store, who, status, self.issuer.expiry())?;
        let mut state = session.lock().await?;
        if let Err(fault) = self.mirrors.catch_up(&session, &mut state).await {
            // Those that did become its mirrors need not wait for its expiry.
            self.end(&session, &mut state);
            return Err(fault);
        }
        drop(state);
        self.sessions.insert(session.clone());
        Ok(self.issuer.claimed(&session))
    }

    /// Appends `body`, which begins at `at`, here and on every mirror.
    ///
    /// # Errors
    /// See [`Fault`]; what arrived before a body broke off is kept.
    pub async fn append(
        &self,
        repo: &RepoName,
        ticket: &Ticket,
        at: Option<u64>,
        body: ByteStream,
    ) -> Result<Claimed, Fault> {
        let (session, mut state) = self.lock(repo, ticket, false).await?;
        let Content::Open { staged, .. } = &state.content else { return Err(Fault::Unknown) };
        let have = staged.len();
        if at.unwrap_or(ticket.length) != have {
            return Err(Fault::OutOfOrder { have });
        }
        self.receive(&session, &mut state, body, 0).await?;
        failpoint::reached(Point::ChunkWritten).await;
        Ok(self.issuer.claimed(&session))
    }

    /// How many bytes the home and all mirrors have, with a ticket to go on with.
    ///
    /// # Errors
    /// See [`Fault`].
    pub async fn progress(&self, repo: &RepoName, ticket: &Ticket) -> Result<Claimed, Fault> {
        let (session, mut state) = self.lock(repo, ticket, false).await?;
        if !matches!(state.content, Content::Open { .. }) {
            return Err(Fault::Unknown);
        }
        // What the mirrors said during an earlier request may not be true any more.
        state.acked.clear();
        self.mirrors.catch_up(&session, &mut state).await?;
        session.prolong(self.issuer.expiry());
        Ok(self.issuer.claimed(&session))
    }

    /// Appends the rest, and makes this node and every mirror verify the whole and hold it. When this is
    /// repeated, with or without the rest, it gives fresh evidence. The commit is the work of the node that
    /// the client talks to.
    ///
    /// # Errors
    /// See [`Fault`]; after [`Fault::DigestMismatch`] the session is gone.
    pub async fn finish(
        self: &Arc<Self>,
        repo: &RepoName,
        ticket: &Ticket,
        digest: &Digest,
        at: Option<u64>,
        body: ByteStream,
    ) -> Result<Finished, Fault> {
        let (session, mut state) = self.lock(repo, ticket, true).await?;
        if let Content::Held { digest: held, size } = state.content {
            body::drain(body).await;
            if held != *digest {
                return Err(Fault::DigestMismatch);
            }
            let (here, mut evidence) =
                tokio::join!(self.store.confirm(digest), self.mirrors.confirm(&session, digest));
            evidence.extend(here.map_err(store_fault)?.map(|held| held.evidence(self.me)));
            return Ok(Finished { size, evidence });
        }
        let Content::Open { staged, .. } = &state.content else { return Err(Fault::Unknown) };
        let have = staged.len();
        // A repeated last request brings its chunk again. What an earlier one left of it here is skipped, and
        // the digest says whether it was the same.
        let begin = at.unwrap_or(ticket.length);
        if begin > have {
            return Err(Fault::OutOfOrder { have });
        }
        let short = match begin == have && short_cut::is_possible(&session, &state) {
            true => short_cut::read_short(body).await,
            false => Err(body),
        };
        let (this, digest) = (Arc::clone(self), *digest);
        let body = match short {
            Ok(rest) => {
                let held = async move { this.finish_short(&session, &mut state, &digest, rest).await };
                return task::run_to_completion(held, Fault::unavailable).await;
            }
            Err(body) => body,
        };
        self.receive(&session, &mut state, body, have - begin).await?;
        failpoint::reached(Point::WholeWritten).await;
        let held = async move { this.hold(&session, &mut state, &digest).await };
        task::run_to_completion(held, Fault::unavailable).await
    }

    /// Makes this node and every mirror verify what was written and hold it. A mirror that does not is left
    /// out of the evidence; without this node's own copy nothing is held.
    async fn hold(&self, session: &Session, state: &mut State, digest: &Digest) -> Result<Finished, Fault> {
        let Content::Open { staged, reservation: _until_held } =
            std::mem::replace(&mut state.content, Content::Gone)
        else {
            return Err(Fault::Unknown);
        };
        let size = staged.len();
        let (here, at_mirrors) =
            tokio::join!(staged.hold(digest), self.mirrors.hold(session, digest, size, None));
        self.close(session, state, digest, here, at_mirrors)
    }

    /// Closes the session by what came of holding its bytes, and gives the evidence.
    fn close(
        &self,
        session: &Session,
        state: &mut State,
        digest: &Digest,
        here: Result<Held, HoldError>,
        at_mirrors: Vec<(NodeId, Result<Finished, PeerError>)>,
    ) -> Result<Finished, Fault> {
        let held = match here {
            Ok(held) => held,
            Err(error) => {
                self.end(session, state);
                return Err(hold_fault(error));
            }
        };
        let size = held.size;
        state.content = Content::Held { digest: *digest, size };
        session.update(|status| (status.length, status.closed) = (size, true));
        self.sessions.note_closed(session.id);
        self.mirrors.discard_leftovers(session, state);
        let mut evidence = vec![held.evidence(self.me)];
        for (mirror, answer) in at_mirrors {
            match answer {
                Ok(finished) => evidence.extend(finished.evidence.into_iter().filter(|e| e.node == mirror)),
                Err(error) => {
                    warn!(%mirror, %error, upload = %session.id, "upload replica failed, continuing with the others")
                }
            }
        }
        Ok(Finished { size, evidence })
    }

    /// Ends a session here and on its mirrors.
    ///
    /// # Errors
    /// [`Fault::Unknown`] when it is not here, or closed; [`Fault::Stale`] when it was taken over.
    pub async fn cancel(&self, repo: &RepoName, ticket: &Ticket) -> Result<(), Fault> {
        let (session, mut state) = self.lock(repo, ticket, false).await?;
        if !matches!(state.content, Content::Open { .. }) {
            return Err(Fault::Unknown);
        }
        self.mirrors.cancel(&session, &mut state).await?;
        self.end(&session, &mut state);
        Ok(())
    }

    /// Ends a session that no blob comes of. Its mirrors are told in the background.
    fn end(&self, session: &Session, state: &mut State) {
        self.sessions.end(session, state);
        state.leftovers.extend(session.status().mirrors);
        self.mirrors.discard_leftovers(session, state);
    }

    /// Writes `body` without its first `skip` bytes, here and on every mirror.
    async fn receive(
        &self,
        session: &Session,
        state: &mut State,
        body: ByteStream,
        skip: u64,
    ) -> Result<(), Fault> {
        if state.acked.is_empty() {
            // After a takeover or a broken body no mirror would be sent anything.
            self.mirrors.catch_up(session, state).await?;
        }
        let before = state.len();
        // A guard, because this future may be dropped when the client disconnects.
        let mut unfinished = scopeguard::guard(state, |state| self.mirrors.note_cut_off(session, state));
        let received = self.receiver.receive(session, &mut unfinished, body, skip).await;
        let received = self.sessions.drop_if_gone(session, &mut unfinished, received);
        // The client is told to retry, which succeeds once other uploads have ended.
        let may_retry =
            received == Err(Fault::TooMany) && self.sessions.stats(self.me).bytes > unfinished.len();
        if received.is_err() && !may_retry {
            return received;
        }
        let state = scopeguard::ScopeGuard::into_inner(unfinished);
        session.touch();
        received?;
        if state.len() == before {
            // Nothing was sent to the mirrors, so that none of them has said anything.
            state.acked.clear();
        }
        self.mirrors.catch_up(session, state).await?;
        session.prolong(self.issuer.expiry());
        Ok(())
    }

    /// The session and its lock, when this node is its home by `ticket`.
    async fn lock(
        &self,
        repo: &RepoName,
        ticket: &Ticket,
        closing: bool,
    ) -> Result<(Arc<Session>, OwnedMutexGuard<State>), Fault> {
        let session = self.sessions.get(ticket.id, repo)?;
        session.status().check_home(self.me, ticket, closing)?;
        let mut state = session.lock().await?;
        // It may have been taken over, or have expired, while we waited.
        session.status().check_home(self.me, ticket, closing)?;
        if !self.sessions.has(&session) {
            return Err(Fault::Unknown);
        }
        session.touch();
        state.failed.clear();
        Ok((session, state))
    }
}
