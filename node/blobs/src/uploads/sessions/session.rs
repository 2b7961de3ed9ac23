//! One upload session: its data, its replication status and its lock.
//!
//! One request at a time works on a session. A request that does not finish is interrupted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, watch};
use trow_raft_types::{Algorithm, Digest, NodeId, RepoName};

use super::Reservation;
use super::abandoned::Activity;
use crate::fault::store_fault;
use crate::peers::wire::Fault;
use crate::store::Staged;
use crate::uploads::ticket::{Ticket, UploadId};

/// How long a request waits for another request of the same session before interrupting its body.
const INTERRUPT_AFTER: Duration = Duration::from_secs(2);
/// The timeout after the interruption. The other request may be flushing a large blob to a slow disk.
const LOCK_TIMEOUT: Duration = Duration::from_secs(120);

/// An upload session on this node.
pub struct Session {
    /// The session ID.
    pub id: UploadId,
    /// The upload's repository.
    pub repo: RepoName,
    /// The algorithm of the final digest, if the client announced it.
    pub hint: Option<Algorithm>,
    pub(super) state: Arc<tokio::sync::Mutex<SessionState>>,
    pub(super) activity: Mutex<Activity>,
    /// Claims are served from this, without waiting for a body in progress.
    status: Mutex<SessionStatus>,
    /// Counts the requests that interrupt the body in progress.
    interrupts: watch::Sender<u64>,
    /// The expiry time, in seconds since the Unix epoch.
    pub(super) expiry: AtomicU64,
}

/// A session's replication status. Except for `former_coordinator`, it changes only under the session's lock.
#[derive(Clone, Debug)]
pub struct SessionStatus {
    /// The term, incremented by each takeover.
    pub term: u64,
    /// The node that receives the client's data.
    pub coordinator: NodeId,
    /// The coordinator before the last takeover, while this node still accepts its tickets. Cleared when the client
    /// presents a ticket of this term, or when the former coordinator makes contact again.
    pub former_coordinator: Option<NodeId>,
    /// The nodes that must have each byte before it is acknowledged. Empty on a replica.
    pub replicas: Vec<NodeId>,
    /// The number of bytes on this node.
    pub length: u64,
    /// Whether the data is persisted as a blob, so that nothing can be appended.
    pub closed: bool,
    /// Whether the upload was cancelled or failed its digest check, so that no node may take it over.
    pub ended: bool,
    /// Whether this node is shutting down and rejects claims, so that a replica takes over.
    pub handed_over: bool,
}

/// The state guarded by the session's lock.
pub struct SessionState {
    /// The session's data.
    pub content: Content,
    /// The length that each replica confirmed after the last body. Used only on the coordinator.
    pub acked: BTreeMap<NodeId, u64>,
    /// Replicas that failed during the current request. Other nodes are tried before them.
    pub failed: Vec<NodeId>,
    /// Former participants that may still have data of the session.
    pub leftovers: BTreeSet<NodeId>,
}

/// The data of a session.
pub enum Content {
    /// The data is still arriving.
    Open {
        /// The file.
        staged: Box<Staged>,
        /// Its share of the node's limits.
        reservation: Reservation,
    },
    /// The data is verified and persisted under its digest.
    Persisted {
        /// The digest that it was closed with.
        digest: Digest,
        /// Its size in bytes.
        size: u64,
    },
    /// The data was discarded after a cancellation, a failure or a digest mismatch.
    Gone,
}

impl SessionState {
    fn new(content: Content) -> SessionState {
        SessionState { content, acked: BTreeMap::new(), failed: Vec::new(), leftovers: BTreeSet::new() }
    }

    /// Returns the number of staged bytes.
    pub fn len(&self) -> u64 {
        match &self.content {
            Content::Open { staged, .. } => staged.len(),
            Content::Persisted { .. } | Content::Gone => 0,
        }
    }
}

impl SessionStatus {
    /// Creates the status of a new session.
    pub fn new(term: u64, home: NodeId) -> SessionStatus {
        SessionStatus {
            term,
            coordinator: home,
            former_coordinator: None,
            replicas: Vec::new(),
            length: 0,
            closed: false,
            ended: false,
            handed_over: false,
        }
    }

    /// Checks that the node `me` is the session's coordinator and that `ticket` is valid for it.
    ///
    /// `closing` marks the final request of an upload. Its ticket may predate this node's takeover, because the
    /// response with the newer ticket may have been lost.
    ///
    /// # Errors
    /// [`Fault::Stale`].
    pub fn check_coordinator(&self, me: NodeId, ticket: &Ticket, closing: bool) -> Result<(), Fault> {
        let here = self.coordinator == me && !self.ended;
        let current = self.term == ticket.term && ticket.coordinator == me;
        if here && (current || (closing && self.term > ticket.term)) {
            Ok(())
        } else {
            Err(Fault::Stale { term: self.term })
        }
    }
}

/// A guard that counts a request as waiting for the session's lock.
struct Waiting<'a>(&'a watch::Sender<u64>);

impl Waiting<'_> {
    fn for_lock(interrupts: &watch::Sender<u64>) -> Waiting<'_> {
        interrupts.send_modify(|waiting| *waiting += 1);
        Waiting(interrupts)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|waiting| *waiting -= 1);
    }
}

impl Session {
    /// Creates a session that expires at `expiry`, in seconds since the Unix epoch.
    pub fn new(
        (id, repo, hint): (UploadId, RepoName, Option<Algorithm>),
        status: SessionStatus,
        content: Content,
        expiry: u64,
    ) -> Arc<Session> {
        Arc::new(Session {
            id,
            repo,
            hint,
            state: Arc::new(tokio::sync::Mutex::new(SessionState::new(content))),
            activity: Mutex::new(Activity::Request(Instant::now())),
            status: Mutex::new(status),
            interrupts: watch::Sender::new(0),
            expiry: AtomicU64::new(expiry),
        })
    }

    /// Locks the session for one request. Another request's body is interrupted after a short wait, because its
    /// sender may have disappeared without closing the connection.
    ///
    /// # Errors
    /// [`Fault::Unavailable`] if the other request does not finish.
    pub async fn lock(&self) -> Result<OwnedMutexGuard<SessionState>, Fault> {
        match tokio::time::timeout(INTERRUPT_AFTER, self.state.clone().lock_owned()).await {
            Ok(state) => Ok(state),
            Err(_) => self.interrupt().await,
        }
    }

    /// Like [`Session::lock`], but interrupts a body in progress immediately.
    ///
    /// # Errors
    /// See [`Session::lock`].
    pub async fn interrupt(&self) -> Result<OwnedMutexGuard<SessionState>, Fault> {
        let _waiting = Waiting::for_lock(&self.interrupts);
        let wait = tokio::time::timeout(LOCK_TIMEOUT, self.state.clone().lock_owned());
        wait.await.map_err(|_| Fault::unavailable("another request for this upload is still running"))
    }

    /// Locks the session without a timeout, and without interrupting other requests.
    pub async fn wait(&self) -> OwnedMutexGuard<SessionState> {
        self.state.clone().lock_owned().await
    }

    /// Returns whether a request holds the lock.
    pub(super) fn is_busy(&self) -> bool {
        self.state.try_lock().is_err()
    }

    /// Subscribes to the number of requests waiting in [`Session::interrupt`]. Body reads stop while it is nonzero.
    pub fn interrupts(&self) -> watch::Receiver<u64> {
        self.interrupts.subscribe()
    }

    /// A copy of the session's status.
    pub fn status(&self) -> SessionStatus {
        self.status.lock().clone()
    }

    /// Updates the session's status. The caller holds the session's lock.
    pub fn update<T>(&self, change: impl FnOnce(&mut SessionStatus) -> T) -> T {
        change(&mut self.status.lock())
    }

    /// Waits until all received data is retained, and records its length.
    ///
    /// # Errors
    /// The file failed. The content becomes [`Content::Gone`].
    pub async fn flush(&self, state: &mut SessionState) -> Result<(), Fault> {
        let Content::Open { staged, .. } = &mut state.content else { return Ok(()) };
        if let Err(error) = staged.retain().await {
            state.content = Content::Gone;
            return Err(store_fault(error));
        }
        let length = staged.len();
        self.update(|status| status.length = length);
        Ok(())
    }

    /// Records a request, and extends the expiry to `expiry`, in seconds since the Unix epoch.
    pub fn extend_expiry(&self, expiry: u64) {
        self.touch();
        self.expiry.fetch_max(expiry, Ordering::Relaxed);
    }
}
