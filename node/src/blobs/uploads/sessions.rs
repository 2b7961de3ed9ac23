//! The upload sessions of this node, as their home or as a mirror: a table with limits and expiry.
//!
//! The limits count sessions of both kinds. A session that nobody works on ends at its expiry, which frees
//! its file. Of a closed one only digest and size are remembered, since its last request may be repeated.

mod abandoned;
mod limits;
mod session;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use tracing::debug;
use trow_raft_types::{Algorithm, NodeId, RepoName};

use super::ticket::UploadId;
use crate::blobs::fault::store_fault;
use crate::blobs::peers::wire::Fault;
use crate::blobs::store::Store;
use limits::Usage;
pub use limits::{Limits, Reservation};
pub use session::{Content, Session, SessionStatus, State};

/// How many closed sessions are remembered; the oldest goes first. When the last request of a forgotten one
/// is repeated, it is answered from the agreed state.
const CLOSED_MAX: usize = 10_000;

/// The table.
pub struct Sessions {
    usage: Arc<Usage>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    sessions: HashMap<UploadId, Arc<Session>>,
    closed: VecDeque<UploadId>,
}

/// What is open and staged on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UploadStats {
    /// Open sessions that this node is the home of.
    pub home: u64,
    /// Open sessions that it mirrors for others.
    pub mirror: u64,
    /// Bytes staged for both.
    pub bytes: u64,
}

impl Sessions {
    /// An empty table.
    pub fn new(limits: Limits) -> Sessions {
        Sessions { usage: Usage::new(limits), table: Mutex::default() }
    }

    /// A new session whose bytes go to `store`. It is not in the table yet.
    ///
    /// # Errors
    /// The limits or the disk.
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

    /// Writes `bytes` behind what is staged.
    ///
    /// # Errors
    /// [`Fault::TooMany`] beyond the limit. When the file fails, the content is [`Content::Gone`].
    pub async fn write(&self, state: &mut State, bytes: Bytes) -> Result<(), Fault> {
        let Content::Open { staged, reservation } = &mut state.content else { return Err(Fault::Unknown) };
        let size = bytes.len() as u64;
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

    /// Enters a session, replacing one of the same id.
    pub fn insert(&self, session: Arc<Session>) {
        lock(&self.table).sessions.insert(session.id, session);
    }

    /// Enters a mirror's session, unless there is one of a later term: another home may have come first
    /// meanwhile.
    ///
    /// # Errors
    /// [`Fault::Stale`].
    pub fn insert_mirror(&self, session: Arc<Session>) -> Result<(), Fault> {
        let mut table = lock(&self.table);
        let there = table.sessions.get(&session.id).map(|there| there.status().term);
        if let Some(term) = there.filter(|term| *term > session.status().term) {
            return Err(Fault::Stale { term });
        }
        table.sessions.insert(session.id, session);
        Ok(())
    }

    /// The session `id` of `repo`, if it is here.
    ///
    /// # Errors
    /// [`Fault::Unknown`].
    pub fn get(&self, id: UploadId, repo: &RepoName) -> Result<Arc<Session>, Fault> {
        let found = lock(&self.table).sessions.get(&id).cloned();
        found.filter(|session| session.repo == *repo).ok_or(Fault::Unknown)
    }

    /// Whether this very session is still in the table: it may have expired or been replaced.
    pub fn has(&self, session: &Arc<Session>) -> bool {
        lock(&self.table).sessions.get(&session.id).is_some_and(|there| Arc::ptr_eq(there, session))
    }

    /// Forgets a session, unless another one has its id by now.
    pub fn remove(&self, session: &Session) {
        let mut table = lock(&self.table);
        if table.sessions.get(&session.id).is_some_and(|there| std::ptr::eq(&**there, session)) {
            table.sessions.remove(&session.id);
        }
    }

    /// The open sessions that the node `me` is home of.
    pub fn open_at(&self, me: NodeId) -> Vec<Arc<Session>> {
        let table = lock(&self.table);
        let open = |session: &&Arc<Session>| {
            let status = session.status();
            status.home == me && !status.closed && !status.ended && !status.handed_over
        };
        table.sessions.values().filter(open).cloned().collect()
    }

    /// What is open and staged here, on the node `me`.
    pub fn stats(&self, me: NodeId) -> UploadStats {
        let mut stats = UploadStats { bytes: self.usage.bytes(), ..UploadStats::default() };
        for session in lock(&self.table).sessions.values() {
            match session.status() {
                SessionStatus { closed: true, .. } | SessionStatus { ended: true, .. } => {}
                SessionStatus { home, .. } if home == me => stats.home += 1,
                _ => stats.mirror += 1,
            }
        }
        stats
    }

    /// Passes `result` on. When it says that another node took the session over, or when the session's file
    /// has failed, the session is dropped here.
    pub fn drop_if_gone<T>(
        &self,
        session: &Session,
        state: &mut State,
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

    /// Ends a session that no blob comes of. It is remembered as ended, so that nobody takes it over
    /// meanwhile.
    pub fn end(&self, session: &Session, state: &mut State) {
        state.content = Content::Gone;
        session.update(|status| status.ended = true);
        self.note_closed(session.id);
    }

    /// Notes that a session was closed or has ended, and forgets the oldest of these beyond [`CLOSED_MAX`].
    pub fn note_closed(&self, id: UploadId) {
        let mut table = lock(&self.table);
        table.closed.push_back(id);
        while table.closed.len() > CLOSED_MAX
            && let Some(oldest) = table.closed.pop_front()
        {
            // It may be open again by now, as the mirror of another home.
            let over = |session: &Arc<Session>| session.status().closed || session.status().ended;
            if table.sessions.get(&oldest).is_some_and(over) {
                table.sessions.remove(&oldest);
            }
        }
    }

    /// Drops what expired before `now` (seconds since 1970) and is not in use; says how many.
    pub fn expire(&self, now: u64) -> usize {
        let mut table = lock(&self.table);
        let before = table.sessions.len();
        table.sessions.retain(|_, session| now < session.expiry.load(Ordering::Relaxed) || session.is_busy());
        let Table { sessions, closed } = &mut *table;
        closed.retain(|id| sessions.contains_key(id));
        before - sessions.len()
    }
}

/// A panic elsewhere ends the process, so that a poisoned lock is never one of broken data.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
