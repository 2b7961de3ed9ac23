//! This node as the mirror of an upload: it writes what the upload's home sends, and holds the blob when
//! told.
//!
//! A mirror obeys one home per term, and none of an older term. It reports only bytes that it can keep. A
//! home sends one request at a time, so that a new one means that the home has given up an earlier one that
//! still runs here: that one is interrupted.

pub(in crate::blobs) mod client;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;
use trow_api_oci::ByteStream;
use trow_api_oci::http::task;
use trow_raft_types::{Digest, NodeId, RepoName};

use super::body;
use super::issuer::TicketIssuer;
use super::sessions::{Content, Session, SessionStatus, Sessions, State};
use super::ticket::Ticket;
use crate::blobs::AgreedState;
use crate::blobs::fault::{hold_fault, store_fault};
use crate::blobs::peers::wire::{Fault, Finished, Length};
use crate::blobs::store::Store;

/// A home that sends nothing for this long in the middle of a body is gone. It gives up its own clients
/// sooner, see [`body::IDLE`].
const IDLE: Duration = Duration::from_secs(75);

/// The mirror's side of uploads.
pub struct Mirror {
    me: NodeId,
    store: Store,
    agreed: AgreedState,
    sessions: Arc<Sessions>,
    issuer: TicketIssuer,
}

impl Mirror {
    /// Of the node `me`.
    pub fn new(
        me: NodeId,
        store: Store,
        agreed: AgreedState,
        sessions: Arc<Sessions>,
        issuer: TicketIssuer,
    ) -> Mirror {
        Mirror { me, store, agreed, sessions, issuer }
    }

    /// Becomes a mirror of the session; says how much is here already. It begins from nothing when this node
    /// did not obey that home in that term before, or when the home says `reset`.
    ///
    /// # Errors
    /// [`Fault::Stale`] when the session has moved on; the limits; the disk.
    pub async fn open(&self, repo: &RepoName, ticket: &Ticket, reset: bool) -> Result<Length, Fault> {
        let session = match self.sessions.get(ticket.id, repo) {
            Ok(session) => session,
            Err(_) => return self.begin(repo, ticket),
        };
        obeys(&session, ticket)?;
        let mut state = session.interrupt().await?;
        // It may have become the home itself while we waited.
        let obeyed = obeys(&session, ticket)?;
        match &state.content {
            Content::Open { staged, .. } if obeyed && !reset => {
                session.prolong(ticket.expiry);
                Ok(Length { length: staged.len() })
            }
            // The home did not hear that the blob is held, and is about to ask again.
            Content::Held { size, .. } if obeyed && !reset => Ok(Length { length: *size }),
            // Another home may have got other bytes, so that those here prove nothing.
            _ => {
                state.content = Content::Gone;
                self.begin(repo, ticket)
            }
        }
    }

    fn begin(&self, repo: &RepoName, ticket: &Ticket) -> Result<Length, Fault> {
        let status = SessionStatus::new(ticket.term, ticket.home);
        let who = (ticket.id, repo, ticket.hint);
        let session = self.sessions.stage(&self.store, who, status, ticket.expiry)?;
        self.sessions.insert_mirror(session)?;
        Ok(Length { length: 0 })
    }

    /// Writes what the home sends, which begins at `at`.
    ///
    /// # Errors
    /// See [`Fault`]; what arrived before an error is kept.
    pub async fn append(
        &self,
        repo: &RepoName,
        ticket: &Ticket,
        at: u64,
        mut body: ByteStream,
    ) -> Result<Length, Fault> {
        let (session, mut state) = self.lock(repo, ticket).await?;
        let Content::Open { staged, .. } = &state.content else {
            return Err(Fault::unavailable("the upload replica is closed"));
        };
        if staged.len() != at {
            return Err(Fault::OutOfOrder { have: staged.len() });
        }
        let received = self.receive(&session, &mut state, &mut body).await;
        session.flush(&mut state).await?;
        session.prolong(self.issuer.expiry());
        if let Err(Fault::BrokeOff { .. }) = received {
            session.cut_off();
        }
        received.map(|()| Length { length: state.len() })
    }

    async fn receive(
        &self,
        session: &Session,
        state: &mut State,
        body: &mut ByteStream,
    ) -> Result<(), Fault> {
        let mut interrupts = session.interrupts();
        while let Some(bytes) = body::next(body, &mut interrupts, IDLE).await? {
            self.sessions.write(state, bytes).await?;
        }
        Ok(())
    }

    /// Verifies what is here, which must be `length` bytes, against `digest`, and holds it.
    ///
    /// # Errors
    /// See [`Fault`].
    pub async fn hold(
        self: &Arc<Self>,
        repo: &RepoName,
        ticket: &Ticket,
        digest: &Digest,
        length: u64,
    ) -> Result<Finished, Fault> {
        let (session, mut state) = self.lock(repo, ticket).await?;
        let (this, digest) = (Arc::clone(self), *digest);
        let held = async move { this.hold_locked(&session, &mut state, &digest, length).await };
        task::run_to_completion(held, Fault::unavailable).await
    }

    async fn hold_locked(
        &self,
        session: &Session,
        state: &mut State,
        digest: &Digest,
        length: u64,
    ) -> Result<Finished, Fault> {
        let held = match std::mem::replace(&mut state.content, Content::Gone) {
            Content::Open { staged, reservation } if staged.len() != length => {
                let have = staged.len();
                state.content = Content::Open { staged, reservation };
                return Err(Fault::OutOfOrder { have });
            }
            Content::Open { staged, .. } => {
                let held = staged.hold(digest).await.map_err(|error| {
                    self.sessions.remove(session);
                    hold_fault(error)
                })?;
                state.content = Content::Held { digest: *digest, size: held.size };
                session.update(|status| status.closed = true);
                self.sessions.note_closed(session.id);
                // A home that did not wait for this disk has committed the blob already, so removal must look again.
                if (self.agreed.view)().and_then(|view| view.blob(digest)).is_ok_and(|row| row.is_some()) {
                    self.agreed.changes.touch_blob(digest);
                }
                held
            }
            Content::Held { digest: was, size } => {
                state.content = Content::Held { digest: was, size };
                let held = self.store.confirm(digest).await.map_err(store_fault)?;
                held.filter(|_| was == *digest).ok_or(Fault::Unknown)?
            }
            Content::Gone => return Err(Fault::Unknown),
        };
        Ok(Finished { size: held.size, evidence: vec![held.evidence(self.me)] })
    }

    /// Records that the client's last request was cut off, unless the upload has continued beyond `length` since.
    ///
    /// # Errors
    /// As [`Mirror::discard`].
    pub async fn cut_off(&self, repo: &RepoName, ticket: &Ticket, length: u64) -> Result<(), Fault> {
        let session = self.sessions.get(ticket.id, repo)?;
        // The end of that request's body may still be arriving.
        let state = session.wait().await;
        if obeys(&session, ticket)? && state.len() <= length {
            session.cut_off();
        }
        Ok(())
    }

    /// Drops what is here of the session, as its home says, or the home of a later term.
    ///
    /// # Errors
    /// [`Fault::Unknown`] when it is not here, [`Fault::Stale`] when it has another home.
    pub async fn discard(&self, repo: &RepoName, ticket: &Ticket) -> Result<(), Fault> {
        let session = self.sessions.get(ticket.id, repo)?;
        obeys(&session, ticket)?;
        let mut state = session.interrupt().await?;
        obeys(&session, ticket)?;
        state.content = Content::Gone;
        state.acked = BTreeMap::new();
        self.sessions.remove(&session);
        Ok(())
    }

    /// The session and its lock, for a home that is obeyed already.
    async fn lock(
        &self,
        repo: &RepoName,
        ticket: &Ticket,
    ) -> Result<(Arc<Session>, OwnedMutexGuard<State>), Fault> {
        let session = self.sessions.get(ticket.id, repo)?;
        let check = || match obeys(&session, ticket)? {
            true => Ok(()),
            // A later home begins with [`Mirror::open`].
            false => Err(Fault::Unknown),
        };
        check()?;
        let state = session.interrupt().await?;
        check()?;
        session.prolong(ticket.expiry);
        Ok((session, state))
    }
}

/// Whether the ticket's home is the one that is obeyed already; `false` for a home of a later term.
///
/// # Errors
/// [`Fault::Stale`] for a home of an older term, or another one of the same term.
fn obeys(session: &Session, ticket: &Ticket) -> Result<bool, Fault> {
    session.update(|status| {
        let obeyed = status.term == ticket.term && status.home == ticket.home;
        if obeyed || status.term < ticket.term {
            return Ok(obeyed);
        }
        if status.former_home == Some(ticket.home) {
            // The home from before the takeover is awake, so that clients with its tickets are answered by
            // it.
            status.former_home = None;
        }
        Err(Fault::Stale { term: status.term })
    })
}
