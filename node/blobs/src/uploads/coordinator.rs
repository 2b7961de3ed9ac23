//! The upload coordinator, which receives the client's data and finally persists the blob with its replicas.
//!
//! An acknowledgement means that the coordinator and every replica have written the data, and that each replica
//! confirmed this during the same request. A replaced coordinator therefore learns of the takeover before it
//! acknowledges anything. Two concurrent coordinators are harmless, because only verified data is committed.

mod fast_path;
mod receive;
mod replica_stream;
mod replicas;
mod slow_replicas;

use std::sync::Arc;

use tokio::sync::OwnedMutexGuard;
use tracing::warn;
use trow_api_oci::ByteStream;
use trow_api_oci::http::task;
use trow_raft_types::{Algorithm, Digest, NodeId, RepoName};

use super::body;
use super::issuer::TicketIssuer;
use super::sessions::{Content, Session, SessionState, SessionStatus, Sessions};
use super::ticket::{Ticket, UploadId};
use crate::failpoint::{self, Point};
use crate::fault::{persist_fault, store_fault};
use crate::peers::PeerError;
use crate::peers::wire::{Fault, StoredBlob, UploadStatus};
use crate::store::{PersistError, PersistedBlob, Store};
pub use receive::BodyReceiver;
pub use replicas::ReplicaManager;
pub use slow_replicas::SlowReplicas;

/// The coordinator role in uploads.
pub struct Coordinator {
    /// This node.
    pub me: NodeId,
    /// This node's blob store.
    pub store: Store,
    /// This node's upload sessions.
    pub sessions: Arc<Sessions>,
    /// Issues the tickets for clients' next requests.
    pub issuer: TicketIssuer,
    /// Selects the upload replicas and keeps them in sync.
    pub replicas: Arc<ReplicaManager>,
    /// Receives request bodies.
    pub receiver: BodyReceiver,
}

impl Coordinator {
    /// Starts a session on this node.
    ///
    /// # Errors
    /// A limit is reached, the disk failed, or too few members can be replicas.
    pub async fn begin(&self, repo: &RepoName, hint: Option<Algorithm>) -> Result<UploadStatus, Fault> {
        let status = SessionStatus::new(1, self.me);
        let who = (UploadId::random(), repo, hint);
        let session = self.sessions.stage(&self.store, who, status, self.issuer.expiry())?;
        let mut state = session.lock().await?;
        if let Err(fault) = self.replicas.catch_up(&session, &mut state).await {
            // Release the replicas that did open the session, rather than let it expire.
            self.abort(&session, &mut state);
            return Err(fault);
        }
        drop(state);
        self.sessions.insert(session.clone());
        Ok(self.issuer.status(&session))
    }

    /// Appends `body` at offset `at`, locally and on every replica.
    ///
    /// # Errors
    /// See [`Fault`]. Data received before an interruption is kept.
    pub async fn append(
        &self,
        repo: &RepoName,
        ticket: &Ticket,
        at: Option<u64>,
        body: ByteStream,
    ) -> Result<UploadStatus, Fault> {
        let (session, mut state) = self.lock(repo, ticket, false).await?;
        let Content::Open { staged, .. } = &state.content else { return Err(Fault::Unknown) };
        let have = staged.len();
        if at.unwrap_or(ticket.length) != have {
            return Err(Fault::OutOfOrder { have });
        }
        self.receive(&session, &mut state, body, 0).await?;
        failpoint::reached(Point::ChunkWritten).await;
        Ok(self.issuer.status(&session))
    }

    /// Returns the length that the coordinator and all replicas have, with a ticket for the next request.
    ///
    /// # Errors
    /// See [`Fault`].
    pub async fn progress(&self, repo: &RepoName, ticket: &Ticket) -> Result<UploadStatus, Fault> {
        let (session, mut state) = self.lock(repo, ticket, false).await?;
        if !matches!(state.content, Content::Open { .. }) {
            return Err(Fault::Unknown);
        }
        // Confirmations from an earlier request may no longer be true.
        state.acked.clear();
        self.replicas.catch_up(&session, &mut state).await?;
        session.extend_expiry(self.issuer.expiry());
        Ok(self.issuer.status(&session))
    }

    /// Appends the rest, and has this node and every replica verify and persist the blob. A retry, with or without
    /// the rest, returns fresh evidence. The node that the client contacted commits the blob.
    ///
    /// # Errors
    /// See [`Fault`]. [`Fault::DigestMismatch`] ends the session.
    pub async fn finish(
        self: &Arc<Self>,
        repo: &RepoName,
        ticket: &Ticket,
        digest: &Digest,
        at: Option<u64>,
        body: ByteStream,
    ) -> Result<StoredBlob, Fault> {
        let (session, mut state) = self.lock(repo, ticket, true).await?;
        if let Content::Persisted { digest: held, size } = state.content {
            body::drain(body).await;
            if held != *digest {
                return Err(Fault::DigestMismatch);
            }
            let (here, mut evidence) =
                tokio::join!(self.store.confirm(digest), self.replicas.confirm(&session, digest));
            evidence.extend(here.map_err(store_fault)?.map(|held| held.evidence(self.me)));
            return Ok(StoredBlob { size, evidence });
        }
        let Content::Open { staged, .. } = &state.content else { return Err(Fault::Unknown) };
        let have = staged.len();
        // A retried final request resends its chunk. Skip the part that was already received. The digest shows
        // whether it was identical.
        let begin = at.unwrap_or(ticket.length);
        if begin > have {
            return Err(Fault::OutOfOrder { have });
        }
        let short = match begin == have && fast_path::is_possible(&session, &state) {
            true => fast_path::read_short(body).await,
            false => Err(body),
        };
        let (this, digest) = (Arc::clone(self), *digest);
        let body = match short {
            Ok(rest) => {
                let held = async move { this.finish_fast(&session, &mut state, &digest, rest).await };
                return task::run_to_completion(held, Fault::unavailable).await;
            }
            Err(body) => body,
        };
        self.receive(&session, &mut state, body, have - begin).await?;
        failpoint::reached(Point::WholeWritten).await;
        let held = async move { this.persist(&session, &mut state, &digest).await };
        task::run_to_completion(held, Fault::unavailable).await
    }

    /// Has this node and every replica verify and persist the data. A replica that fails is omitted from the
    /// evidence. The call fails if this node's own replica does.
    async fn persist(
        &self,
        session: &Session,
        state: &mut SessionState,
        digest: &Digest,
    ) -> Result<StoredBlob, Fault> {
        let Content::Open { staged, reservation: _until_held } =
            std::mem::replace(&mut state.content, Content::Gone)
        else {
            return Err(Fault::Unknown);
        };
        let size = staged.len();
        let (here, at_mirrors) =
            tokio::join!(staged.persist(digest), self.replicas.persist(session, digest, size, None));
        self.close(session, state, digest, here, at_mirrors)
    }

    /// Closes the session according to the results of persisting it, and returns the evidence.
    fn close(
        &self,
        session: &Session,
        state: &mut SessionState,
        digest: &Digest,
        here: Result<PersistedBlob, PersistError>,
        at_mirrors: Vec<(NodeId, Result<StoredBlob, PeerError>)>,
    ) -> Result<StoredBlob, Fault> {
        let held = match here {
            Ok(held) => held,
            Err(error) => {
                self.abort(session, state);
                return Err(persist_fault(error));
            }
        };
        let size = held.size;
        state.content = Content::Persisted { digest: *digest, size };
        session.update(|status| (status.length, status.closed) = (size, true));
        self.sessions.record_closed(session.id);
        self.replicas.discard_leftovers(session, state);
        let mut evidence = vec![held.evidence(self.me)];
        for (mirror, answer) in at_mirrors {
            match answer {
                Ok(finished) => evidence.extend(finished.evidence.into_iter().filter(|e| e.node == mirror)),
                Err(error) => {
                    warn!(%mirror, %error, upload = %session.id, "upload replica failed, continuing with the others")
                }
            }
        }
        Ok(StoredBlob { size, evidence })
    }

    /// Cancels a session on this node and its replicas.
    ///
    /// # Errors
    /// [`Fault::Unknown`] if it is missing or closed. [`Fault::Stale`] if it was taken over.
    pub async fn cancel(&self, repo: &RepoName, ticket: &Ticket) -> Result<(), Fault> {
        let (session, mut state) = self.lock(repo, ticket, false).await?;
        if !matches!(state.content, Content::Open { .. }) {
            return Err(Fault::Unknown);
        }
        self.replicas.cancel(&session, &mut state).await?;
        self.abort(&session, &mut state);
        Ok(())
    }

    /// Ends a session without a blob. Its replicas are notified in the background.
    fn abort(&self, session: &Session, state: &mut SessionState) {
        self.sessions.end(session, state);
        state.leftovers.extend(session.status().replicas);
        self.replicas.discard_leftovers(session, state);
    }

    /// Writes `body`, except its first `skip` bytes, locally and on every replica.
    async fn receive(
        &self,
        session: &Session,
        state: &mut SessionState,
        body: ByteStream,
        skip: u64,
    ) -> Result<(), Fault> {
        if state.acked.is_empty() {
            // After a takeover or an interrupted body, no replica would receive the data.
            self.replicas.catch_up(session, state).await?;
        }
        let before = state.len();
        // A guard, because this future may be dropped when the client disconnects.
        let mut unfinished = scopeguard::guard(state, |state| self.replicas.mark_interrupted(session, state));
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
            // Nothing was sent to the replicas, so none has confirmed anything in this request.
            state.acked.clear();
        }
        self.replicas.catch_up(session, state).await?;
        session.extend_expiry(self.issuer.expiry());
        Ok(())
    }

    /// Locks the session, if this node is its coordinator according to `ticket`.
    async fn lock(
        &self,
        repo: &RepoName,
        ticket: &Ticket,
        closing: bool,
    ) -> Result<(Arc<Session>, OwnedMutexGuard<SessionState>), Fault> {
        let session = self.sessions.get(ticket.id, repo)?;
        session.status().check_coordinator(self.me, ticket, closing)?;
        let mut state = session.lock().await?;
        // It may have been taken over, or have expired, while we waited.
        session.status().check_coordinator(self.me, ticket, closing)?;
        if !self.sessions.contains(&session) {
            return Err(Fault::Unknown);
        }
        session.touch();
        state.failed.clear();
        Ok((session, state))
    }
}
