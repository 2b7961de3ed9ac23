//! The upload replica, which writes the data that the coordinator sends and persists the blob on request.
//!
//! A replica follows one coordinator per term, and none from an older term. It reports only data that it can
//! keep. A coordinator sends one request at a time, so a new request means that it has abandoned any earlier one
//! still running here. The earlier request is interrupted.

pub(crate) mod client;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;
use trow_api_oci::ByteStream;
use trow_api_oci::http::task;
use trow_raft_types::{Digest, NodeId, RepoName};

use super::body;
use super::issuer::TicketIssuer;
use super::sessions::{Content, Session, SessionState, SessionStatus, Sessions};
use super::ticket::Ticket;
use crate::ClusterState;
use crate::fault::{persist_fault, store_fault};
use crate::peers::wire::{Fault, ReplicaLength, StoredBlob};
use crate::store::Store;

/// The idle timeout of a coordinator's body. The coordinator times out its own clients sooner, see
/// [`body::IDLE_TIMEOUT`].
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// The replica role in uploads.
pub struct UploadReplica {
    me: NodeId,
    store: Store,
    state: ClusterState,
    sessions: Arc<Sessions>,
    issuer: TicketIssuer,
}

impl UploadReplica {
    /// Creates the replica role of the node `me`.
    pub fn new(
        me: NodeId,
        store: Store,
        cluster_state: ClusterState,
        sessions: Arc<Sessions>,
        issuer: TicketIssuer,
    ) -> UploadReplica {
        UploadReplica { me, store, state: cluster_state, sessions, issuer }
    }

    /// Becomes a replica of the session, and returns the length already stored. Starts from zero if this node did
    /// not already follow that coordinator in that term, or if `reset` is set.
    ///
    /// # Errors
    /// [`Fault::Stale`] if the session has a newer coordinator. Also fails if a limit is reached or the disk fails.
    pub async fn open(&self, repo: &RepoName, ticket: &Ticket, reset: bool) -> Result<ReplicaLength, Fault> {
        let session = match self.sessions.get(ticket.id, repo) {
            Ok(session) => session,
            Err(_) => return self.begin(repo, ticket),
        };
        follows(&session, ticket)?;
        let mut state = session.interrupt().await?;
        // This node may have become the coordinator while it waited.
        let obeyed = follows(&session, ticket)?;
        match &state.content {
            Content::Open { staged, .. } if obeyed && !reset => {
                session.extend_expiry(ticket.expiry);
                Ok(ReplicaLength { length: staged.len() })
            }
            // The coordinator missed the response that the blob is persisted, and is about to retry.
            Content::Persisted { size, .. } if obeyed && !reset => Ok(ReplicaLength { length: *size }),
            // Another coordinator may have received different data, so the local data cannot be reused.
            _ => {
                state.content = Content::Gone;
                self.begin(repo, ticket)
            }
        }
    }

    fn begin(&self, repo: &RepoName, ticket: &Ticket) -> Result<ReplicaLength, Fault> {
        let status = SessionStatus::new(ticket.term, ticket.coordinator);
        let who = (ticket.id, repo, ticket.hint);
        let session = self.sessions.stage(&self.store, who, status, ticket.expiry)?;
        self.sessions.insert_replica(session)?;
        Ok(ReplicaLength { length: 0 })
    }

    /// Appends the coordinator's data at offset `at`.
    ///
    /// # Errors
    /// See [`Fault`]. Data received before an error is kept.
    pub async fn append(
        &self,
        repo: &RepoName,
        ticket: &Ticket,
        at: u64,
        mut body: ByteStream,
    ) -> Result<ReplicaLength, Fault> {
        let (session, mut state) = self.lock(repo, ticket).await?;
        let Content::Open { staged, .. } = &state.content else {
            return Err(Fault::unavailable("the upload replica is closed"));
        };
        if staged.len() != at {
            return Err(Fault::OutOfOrder { have: staged.len() });
        }
        let received = self.receive(&session, &mut state, &mut body).await;
        session.flush(&mut state).await?;
        session.extend_expiry(self.issuer.expiry());
        if let Err(Fault::BrokeOff { .. }) = received {
            session.mark_interrupted();
        }
        received.map(|()| ReplicaLength { length: state.len() })
    }

    async fn receive(
        &self,
        session: &Session,
        state: &mut SessionState,
        body: &mut ByteStream,
    ) -> Result<(), Fault> {
        let mut interrupts = session.interrupts();
        while let Some(bytes) = body::next(body, &mut interrupts, IDLE_TIMEOUT).await? {
            self.sessions.write(state, bytes).await?;
        }
        Ok(())
    }

    /// Verifies that the data has `length` bytes and matches `digest`, and persists it.
    ///
    /// # Errors
    /// See [`Fault`].
    pub async fn persist(
        self: &Arc<Self>,
        repo: &RepoName,
        ticket: &Ticket,
        digest: &Digest,
        length: u64,
    ) -> Result<StoredBlob, Fault> {
        let (session, mut state) = self.lock(repo, ticket).await?;
        let (this, digest) = (Arc::clone(self), *digest);
        let held = async move { this.persist_locked(&session, &mut state, &digest, length).await };
        task::run_to_completion(held, Fault::unavailable).await
    }

    async fn persist_locked(
        &self,
        session: &Session,
        state: &mut SessionState,
        digest: &Digest,
        length: u64,
    ) -> Result<StoredBlob, Fault> {
        let held = match std::mem::replace(&mut state.content, Content::Gone) {
            Content::Open { staged, reservation } if staged.len() != length => {
                let have = staged.len();
                state.content = Content::Open { staged, reservation };
                return Err(Fault::OutOfOrder { have });
            }
            Content::Open { staged, .. } => {
                let held = staged.persist(digest).await.map_err(|error| {
                    self.sessions.remove(session);
                    persist_fault(error)
                })?;
                state.content = Content::Persisted { digest: *digest, size: held.size };
                session.update(|status| status.closed = true);
                self.sessions.record_closed(session.id);
                // A coordinator that did not wait for this disk has already committed the blob, so notify removal.
                if self.state.view().and_then(|view| view.blob(digest)).is_ok_and(|row| row.is_some()) {
                    self.state.changes.touch_blob(digest);
                }
                held
            }
            Content::Persisted { digest: was, size } => {
                state.content = Content::Persisted { digest: was, size };
                let held = self.store.confirm(digest).await.map_err(store_fault)?;
                held.filter(|_| was == *digest).ok_or(Fault::Unknown)?
            }
            Content::Gone => return Err(Fault::Unknown),
        };
        Ok(StoredBlob { size: held.size, evidence: vec![held.evidence(self.me)] })
    }

    /// Records that the client's last request was interrupted, unless the upload has grown beyond `length` since.
    ///
    /// # Errors
    /// See [`UploadReplica::discard`].
    pub async fn mark_interrupted(&self, repo: &RepoName, ticket: &Ticket, length: u64) -> Result<(), Fault> {
        let session = self.sessions.get(ticket.id, repo)?;
        // The end of that request's body may still be arriving.
        let state = session.wait().await;
        if follows(&session, ticket)? && state.len() <= length {
            session.mark_interrupted();
        }
        Ok(())
    }

    /// Discards the session's data at the request of its coordinator, or of a coordinator from a later term.
    ///
    /// # Errors
    /// [`Fault::Unknown`] if the session is missing. [`Fault::Stale`] if it has another coordinator.
    pub async fn discard(&self, repo: &RepoName, ticket: &Ticket) -> Result<(), Fault> {
        let session = self.sessions.get(ticket.id, repo)?;
        follows(&session, ticket)?;
        let mut state = session.interrupt().await?;
        follows(&session, ticket)?;
        state.content = Content::Gone;
        state.acked = BTreeMap::new();
        self.sessions.remove(&session);
        Ok(())
    }

    /// Locks the session for the coordinator that this replica already follows.
    async fn lock(
        &self,
        repo: &RepoName,
        ticket: &Ticket,
    ) -> Result<(Arc<Session>, OwnedMutexGuard<SessionState>), Fault> {
        let session = self.sessions.get(ticket.id, repo)?;
        let check = || match follows(&session, ticket)? {
            true => Ok(()),
            // A newer coordinator must call [`UploadReplica::open`] first.
            false => Err(Fault::Unknown),
        };
        check()?;
        let state = session.interrupt().await?;
        check()?;
        session.extend_expiry(ticket.expiry);
        Ok((session, state))
    }
}

/// Returns whether this replica already follows the ticket's coordinator, or `false` for a later term.
///
/// # Errors
/// [`Fault::Stale`] for a coordinator from an older term, or a different one from the same term.
fn follows(session: &Session, ticket: &Ticket) -> Result<bool, Fault> {
    session.update(|status| {
        let obeyed = status.term == ticket.term && status.coordinator == ticket.coordinator;
        if obeyed || status.term < ticket.term {
            return Ok(obeyed);
        }
        if status.former_coordinator == Some(ticket.coordinator) {
            // The former coordinator is alive, so it handles the clients that still have its tickets.
            status.former_coordinator = None;
        }
        Err(Fault::Stale { term: status.term })
    })
}
