//! The table of this node's upload sessions, as coordinator or replica, with limits and expiry.
//!
//! The limits cover both kinds of session. An idle session is removed when it expires, which frees its file. A
//! closed session keeps only its digest and size, because its final request may be retried.

mod abandoned;
mod limits;
mod session;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use tracing::debug;
use trow_raft_types::{Algorithm, NodeId, RepoName};

use super::ticket::UploadId;
use crate::fault::store_fault;
use crate::peers::wire::Fault;
use crate::store::Store;
use limits::Usage;
pub use limits::{Reservation, UploadLimits};
pub use session::{Content, Session, SessionState, SessionStatus};

/// The number of closed sessions that are kept, evicted oldest first. A retried final request of an evicted
/// session is answered from the metadata.
const CLOSED_MAX: usize = 10_000;

/// The table of upload sessions.
pub struct Sessions {
    usage: Arc<Usage>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    sessions: HashMap<UploadId, Arc<Session>>,
    closed: VecDeque<UploadId>,
}

/// The open sessions and staged bytes on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UploadStats {
    /// The number of open sessions that this node coordinates.
    pub coordinated: u64,
    /// The number of open sessions for which it is a replica.
    pub replicated: u64,
    /// Bytes staged for both.
    pub bytes: u64,
}

impl Sessions {
    /// Creates an empty table.
    pub fn new(limits: UploadLimits) -> Sessions {
        Sessions { usage: Usage::new(limits), table: Mutex::default() }
    }

    /// Creates a session that stages its data in `store`, without inserting it into the table.
    ///
    /// # Errors
    /// A limit is reached, or the disk failed.
    pub fn stage(
        &self,
        store: &Store,
        (id, repo, hint): (UploadId, &RepoName, Option<Algorithm>),
        status: SessionStatus,
        expiry: u64,
    ) -> Result<Arc<Session>, Fault> {
        let reservation = self.usage.reserve().or_else(|_| {
            self.drop_abandoned(Instant::now(), &|| self.usage.is_exhausted());
            self.usage.reserve()
        })?;
        let staged = store.stage(hint).map_err(store_fault)?;
        let content = Content::Open { staged: Box::new(staged), reservation };
        Ok(Session::new((id, repo.clone(), hint), status, content, expiry))
    }

    /// Appends `bytes` to the staged data.
    ///
    /// # Errors
    /// [`Fault::TooLarge`] if this upload alone exceeds the limit, and [`Fault::TooMany`] if all uploads do. If the
    /// file fails, the content becomes [`Content::Gone`].
    pub async fn write(&self, state: &mut SessionState, bytes: Bytes) -> Result<(), Fault> {
        let Content::Open { staged, reservation } = &mut state.content else { return Err(Fault::Unknown) };
        let size = bytes.len() as u64;
        reservation.check_size(size)?;
        reservation.charge(size).or_else(|_| {
            self.drop_abandoned(Instant::now(), &|| self.usage.is_full(size));
            reservation.charge(size)
        })?;
        if let Err(error) = staged.write(bytes).await {
            state.content = Content::Gone;
            return Err(store_fault(error));
        }
        Ok(())
    }

    /// Inserts a session, replacing any with the same ID.
    pub fn insert(&self, session: Arc<Session>) {
        self.table.lock().sessions.insert(session.id, session);
    }

    /// Inserts a replica's session, unless a newer coordinator has opened one with a later term in the meantime.
    ///
    /// # Errors
    /// [`Fault::Stale`].
    pub fn insert_replica(&self, session: Arc<Session>) -> Result<(), Fault> {
        let mut table = self.table.lock();
        let there = table.sessions.get(&session.id).map(|there| there.status().term);
        if let Some(term) = there.filter(|term| *term > session.status().term) {
            return Err(Fault::Stale { term });
        }
        table.sessions.insert(session.id, session);
        Ok(())
    }

    /// Returns the session `id` of `repo`.
    ///
    /// # Errors
    /// [`Fault::Unknown`].
    pub fn get(&self, id: UploadId, repo: &RepoName) -> Result<Arc<Session>, Fault> {
        let found = self.table.lock().sessions.get(&id).cloned();
        found.filter(|session| session.repo == *repo).ok_or(Fault::Unknown)
    }

    /// Returns whether this exact session is still in the table. It may have expired or been replaced.
    pub fn contains(&self, session: &Arc<Session>) -> bool {
        self.table.lock().sessions.get(&session.id).is_some_and(|there| Arc::ptr_eq(there, session))
    }

    /// Removes a session, unless another session has replaced it.
    pub fn remove(&self, session: &Session) {
        let mut table = self.table.lock();
        if table.sessions.get(&session.id).is_some_and(|there| std::ptr::eq(&**there, session)) {
            table.sessions.remove(&session.id);
        }
    }

    /// Returns the open sessions that the node `me` coordinates.
    pub fn coordinated_by(&self, me: NodeId) -> Vec<Arc<Session>> {
        let table = self.table.lock();
        let open = |session: &&Arc<Session>| {
            let status = session.status();
            status.coordinator == me && !status.closed && !status.ended && !status.handed_over
        };
        table.sessions.values().filter(open).cloned().collect()
    }

    /// Returns the open sessions and staged bytes. `me` is this node.
    pub fn stats(&self, me: NodeId) -> UploadStats {
        let mut stats = UploadStats { bytes: self.usage.bytes(), ..UploadStats::default() };
        for session in self.table.lock().sessions.values() {
            match session.status() {
                SessionStatus { closed: true, .. } | SessionStatus { ended: true, .. } => {}
                SessionStatus { coordinator: home, .. } if home == me => stats.coordinated += 1,
                _ => stats.replicated += 1,
            }
        }
        stats
    }

    /// Returns `result`, and drops the session if another node has taken it over or its file has failed.
    pub fn drop_if_gone<T>(
        &self,
        session: &Session,
        state: &mut SessionState,
        result: Result<T, Fault>,
    ) -> Result<T, Fault> {
        if let Err(Fault::Stale { term }) = &result {
            debug!(upload = %session.id, term, "the upload was taken over");
            state.content = Content::Gone;
        }
        if matches!(state.content, Content::Gone) {
            self.remove(session);
        }
        result
    }

    /// Ends a session without a blob. It is kept as ended, so that no node takes it over.
    pub fn end(&self, session: &Session, state: &mut SessionState) {
        state.content = Content::Gone;
        session.update(|status| status.ended = true);
        self.record_closed(session.id);
    }

    /// Records that a session was closed or ended, and evicts the oldest ones beyond [`CLOSED_MAX`].
    pub fn record_closed(&self, id: UploadId) {
        let mut table = self.table.lock();
        table.closed.push_back(id);
        while table.closed.len() > CLOSED_MAX
            && let Some(oldest) = table.closed.pop_front()
        {
            // It may have been reopened as the replica of another coordinator.
            let over = |session: &Arc<Session>| session.status().closed || session.status().ended;
            if table.sessions.get(&oldest).is_some_and(over) {
                table.sessions.remove(&oldest);
            }
        }
    }

    /// Removes the idle sessions that expired before `now`, in seconds since the Unix epoch. Returns their number.
    pub fn expire(&self, now: u64) -> usize {
        let mut table = self.table.lock();
        let before = table.sessions.len();
        table.sessions.retain(|_, session| now < session.expiry.load(Ordering::Relaxed) || session.is_busy());
        let Table { sessions, closed } = &mut *table;
        closed.retain(|id| sessions.contains_key(id));
        before - sessions.len()
    }
}
