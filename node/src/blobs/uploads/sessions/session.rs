//! One upload session: its bytes, its place in the cluster, and its lock.
//!
//! One request works on a session at a time. One that does not end is interrupted rather than waited for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedMutexGuard, watch};
use trow_raft_types::{Algorithm, Digest, NodeId, RepoName};

use super::abandoned::Activity;
use super::{Reservation, lock};
use crate::blobs::fault::store_fault;
use crate::blobs::peers::wire::Fault;
use crate::blobs::store::Staged;
use crate::blobs::uploads::ticket::{Ticket, UploadId};

/// A request waits this long for another one of the same session, then interrupts its body.
const POLITE: Duration = Duration::from_secs(2);
/// The longest wait after that: the other one may be flushing a big blob to a slow disk.
const PATIENT: Duration = Duration::from_secs(120);

/// One session as this node has it.
pub struct Session {
    /// Which.
    pub id: UploadId,
    /// The repository that it is for.
    pub repo: RepoName,
    /// The algorithm of the digest that will close it, when the client said so.
    pub hint: Option<Algorithm>,
    pub(super) state: Arc<tokio::sync::Mutex<State>>,
    pub(super) activity: Mutex<Activity>,
    /// Claims are answered from this, without waiting for a body in progress.
    status: Mutex<SessionStatus>,
    /// Counts the requests that interrupt the body in progress.
    interrupts: watch::Sender<u64>,
    /// Seconds since 1970.
    pub(super) expiry: AtomicU64,
}

/// The session's place in the cluster. Changes only under the session's lock, but for `former_home`.
#[derive(Clone, Debug)]
pub struct SessionStatus {
    /// Rises with each takeover.
    pub term: u64,
    /// The node that takes the client's bytes.
    pub home: NodeId,
    /// The home before the last takeover, while its tickets are still accepted here. That ends when the
    /// client comes with a ticket of this term, or when the former home is heard of again.
    pub former_home: Option<NodeId>,
    /// The nodes that must have each byte before it is acknowledged; empty on a mirror.
    pub mirrors: Vec<NodeId>,
    /// Bytes here.
    pub length: u64,
    /// The bytes are held as a blob; nothing can be appended.
    pub closed: bool,
    /// It was cancelled, or its content did not have the digest: nobody may take it over.
    pub ended: bool,
    /// This node is about to end, and answers no more claims so that a mirror takes the session over.
    pub handed_over: bool,
}

/// What the session's lock guards.
pub struct State {
    /// The bytes.
    pub content: Content,
    /// How much each mirror has, as it said after the last body; at the home only.
    pub acked: BTreeMap<NodeId, u64>,
    /// Mirrors that failed during the request under way: others are asked before them.
    pub failed: Vec<NodeId>,
    /// Nodes that have no part in the session any more but may still have bytes of it.
    pub leftovers: BTreeSet<NodeId>,
}

/// The bytes of a session.
pub enum Content {
    /// Still arriving.
    Open {
        /// The file.
        staged: Box<Staged>,
        /// Its share of the node's limits.
        reservation: Reservation,
    },
    /// Verified and held under its digest.
    Held {
        /// The digest that it was closed with.
        digest: Digest,
        /// Its size in bytes.
        size: u64,
    },
    /// The bytes are gone: cancelled, failed, or not what their digest said.
    Gone,
}

impl State {
    fn new(content: Content) -> State {
        State { content, acked: BTreeMap::new(), failed: Vec::new(), leftovers: BTreeSet::new() }
    }

    /// Bytes that are staged.
    pub fn len(&self) -> u64 {
        match &self.content {
            Content::Open { staged, .. } => staged.len(),
            Content::Held { .. } | Content::Gone => 0,
        }
    }
}

impl SessionStatus {
    /// Of a session that begins.
    pub fn new(term: u64, home: NodeId) -> SessionStatus {
        SessionStatus {
            term,
            home,
            former_home: None,
            mirrors: Vec::new(),
            length: 0,
            closed: false,
            ended: false,
            handed_over: false,
        }
    }

    /// Checks that the node `me` is the session's home and that `ticket` may be used there.
    ///
    /// `closing` is said for the last request of an upload. That one may come with a ticket from before this
    /// node took the session over: the reply with the newer ticket may have been lost.
    ///
    /// # Errors
    /// [`Fault::Stale`].
    pub fn check_home(&self, me: NodeId, ticket: &Ticket, closing: bool) -> Result<(), Fault> {
        let here = self.home == me && !self.ended;
        let current = self.term == ticket.term && ticket.home == me;
        if here && (current || (closing && self.term > ticket.term)) {
            Ok(())
        } else {
            Err(Fault::Stale { term: self.term })
        }
    }
}

/// A request that waits for the session's lock, counted as long as this lives.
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
    /// A session that expires at `expiry`, in seconds since 1970.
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
            state: Arc::new(tokio::sync::Mutex::new(State::new(content))),
            activity: Mutex::new(Activity::Request(Instant::now())),
            status: Mutex::new(status),
            interrupts: watch::Sender::new(0),
            expiry: AtomicU64::new(expiry),
        })
    }

    /// Locks the session for one request. When another one has a body in progress, that is interrupted after
    /// a short wait: its sender may be a node or client that is gone without a word.
    ///
    /// # Errors
    /// [`Fault::Unavailable`] when the other request does not end.
    pub async fn lock(&self) -> Result<OwnedMutexGuard<State>, Fault> {
        match tokio::time::timeout(POLITE, self.state.clone().lock_owned()).await {
            Ok(state) => Ok(state),
            Err(_) => self.interrupt().await,
        }
    }

    /// As [`Session::lock`], but interrupts a body in progress at once.
    ///
    /// # Errors
    /// As [`Session::lock`].
    pub async fn interrupt(&self) -> Result<OwnedMutexGuard<State>, Fault> {
        let _waiting = Waiting::for_lock(&self.interrupts);
        let wait = tokio::time::timeout(PATIENT, self.state.clone().lock_owned());
        wait.await.map_err(|_| Fault::unavailable("another request for this upload is still running"))
    }

    /// Locks the session once nothing works on it, however long that takes.
    pub async fn wait(&self) -> OwnedMutexGuard<State> {
        self.state.clone().lock_owned().await
    }

    /// Whether a request works on it just now.
    pub(super) fn is_busy(&self) -> bool {
        self.state.try_lock().is_err()
    }

    /// How many requests wait in [`Session::interrupt`]. While there are any, nobody goes on reading a body.
    pub fn interrupts(&self) -> watch::Receiver<u64> {
        self.interrupts.subscribe()
    }

    /// A copy of the session's status.
    pub fn status(&self) -> SessionStatus {
        lock(&self.status).clone()
    }

    /// Changes the session's status; the caller has its lock.
    pub fn update<T>(&self, change: impl FnOnce(&mut SessionStatus) -> T) -> T {
        change(&mut lock(&self.status))
    }

    /// Waits until all bytes that arrived are sure to stay, and notes how many there are.
    ///
    /// # Errors
    /// The file failed; the content is [`Content::Gone`] then.
    pub async fn flush(&self, state: &mut State) -> Result<(), Fault> {
        let Content::Open { staged, .. } = &mut state.content else { return Ok(()) };
        if let Err(error) = staged.secure().await {
            state.content = Content::Gone;
            return Err(store_fault(error));
        }
        let length = staged.len();
        self.update(|status| status.length = length);
        Ok(())
    }

    /// Records a request, and postpones the expiry to `expiry`, in seconds since 1970.
    pub fn prolong(&self, expiry: u64) {
        self.touch();
        self.expiry.fetch_max(expiry, Ordering::Relaxed);
    }
}
