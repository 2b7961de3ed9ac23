//! How an upload gets another home: a mirror takes it over when the home does not answer, or is about to end.
//!
//! A takeover raises the term before anything else. From then on this node refuses the former home, so that
//! it cannot acknowledge anything should it wake up. Only a node with every acknowledged byte takes over. No
//! claim waits for bytes to be copied, and one without takeover not even for a body in progress: a busy home
//! is a living one.
//!
//! A ticket from before the takeover is still accepted here until the client comes with a newer one, since it
//! may not have been told. It is no longer accepted anywhere once the former home has been heard of again.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};
use tracing::{debug, info};
use trow_raft_types::{NodeId, RepoName};

use super::home::Mirrors;
use super::issuer::TicketIssuer;
use super::sessions::{Content, Session, SessionStatus, Sessions};
use super::ticket::Ticket;
use crate::blobs::peers::wire::{Claimed, Fault};

/// Sessions that are handed over at the same time. Most wait for a request, or ask their mirror one question.
const AT_ONCE: usize = 64;

/// Says which uploads this node is the home of, and changes that.
pub struct HandOver {
    me: NodeId,
    sessions: Arc<Sessions>,
    issuer: TicketIssuer,
    mirrors: Arc<Mirrors>,
    /// This node is about to end.
    leaving: AtomicBool,
}

impl HandOver {
    /// Of the node `me`.
    pub fn new(me: NodeId, sessions: Arc<Sessions>, issuer: TicketIssuer, mirrors: Arc<Mirrors>) -> HandOver {
        HandOver { me, sessions, issuer, mirrors, leaving: AtomicBool::new(false) }
    }

    /// Says how far the session is, if this node is its home by `ticket`, or becomes so when `takeover` asks
    /// for that. `closing` is said for the last request of an upload, see [`SessionStatus::check_home`].
    ///
    /// # Errors
    /// [`Fault::Unknown`] when there is no such session, or not every acknowledged byte of it;
    /// [`Fault::Stale`] when it has moved on; [`Fault::Unavailable`] when a mirror is to take it over.
    pub async fn claim(
        &self,
        repo: &RepoName,
        ticket: &Ticket,
        takeover: bool,
        closing: bool,
    ) -> Result<Claimed, Fault> {
        let session = self.sessions.get(ticket.id, repo)?;
        if takeover {
            return self.take_over(&session, ticket, closing).await;
        }
        let status = session.status();
        status.check_home(self.me, ticket, closing)?;
        if status.handed_over {
            return Err(Fault::unavailable("this node is shutting down and has handed over the upload"));
        }
        if status.term == ticket.term {
            session.update(|status| status.former_home = None);
        }
        Ok(self.issuer.claimed(&session))
    }

    /// Makes this node the home of a session that it mirrors by `ticket`. The request that follows brings the
    /// mirrors level.
    async fn take_over(
        &self,
        session: &Arc<Session>,
        ticket: &Ticket,
        closing: bool,
    ) -> Result<Claimed, Fault> {
        let has_moved = |status: &SessionStatus| status.term != ticket.term || status.home != ticket.home;
        let status = session.status();
        if has_moved(&status) {
            return self.taken_already(session, &status, ticket, closing);
        }
        // This ends what the former home is sending.
        let mut state = session.interrupt().await?;
        let status = session.status();
        if has_moved(&status) {
            return self.taken_already(session, &status, ticket, closing);
        }
        match &state.content {
            Content::Open { staged, .. } if staged.len() < ticket.length => return Err(Fault::Unknown),
            Content::Gone => return Err(Fault::Unknown),
            Content::Open { .. } | Content::Held { .. } => {}
        }
        // What came in a body that broke off counts from now on.
        let flushed = session.flush(&mut state).await;
        self.sessions.drop_if_gone(session, &mut state, flushed)?;
        let me = self.me;
        let mirrors = ticket.mirrors.iter().copied().filter(|node| *node != me && *node != ticket.home);
        session.update(|status| {
            status.term = ticket.term + 1;
            status.home = me;
            status.former_home = Some(ticket.home);
            status.mirrors = mirrors.collect();
        });
        session.prolong(self.issuer.expiry());
        state.acked = BTreeMap::new();
        state.failed = Vec::new();
        state.leftovers.insert(ticket.home);
        info!(upload = %session.id, term = ticket.term + 1, from = %ticket.home, "took over upload");
        Ok(self.issuer.claimed(session))
    }

    /// Answers a takeover when the session has moved on since the ticket: another request was faster, or the
    /// reply to the first takeover was lost, or the client goes on with an old ticket.
    fn taken_already(
        &self,
        session: &Session,
        status: &SessionStatus,
        ticket: &Ticket,
        closing: bool,
    ) -> Result<Claimed, Fault> {
        let here = status.home == self.me && status.term > ticket.term && !status.ended;
        let accepted = status.former_home == Some(ticket.home) && status.term == ticket.term + 1;
        if here && (closing || accepted) {
            Ok(self.issuer.claimed(session))
        } else {
            Err(Fault::Stale { term: status.term })
        }
    }

    /// Whether this node is about to end, so that no upload should begin here.
    pub fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed)
    }

    /// This node is about to end. From now on no upload begins here if another member can be its home. Those
    /// that are open are handed over in at most `limit`, the ones with a request under way once that is done.
    /// What cannot be handed over is served here to the end.
    pub async fn leave(&self, limit: Duration) {
        self.leaving.store(true, Ordering::Relaxed);
        let until = Instant::now() + limit;
        let open = self.sessions.open_at(self.me);
        let all = open.len();
        let handed = stream::iter(open)
            .map(|session| async move { timeout_at(until, self.give_up(&session)).await.unwrap_or(false) });
        let handed = handed.buffer_unordered(AT_ONCE).filter(|handed| ready(*handed)).count().await;
        if all > 0 {
            info!(open = all, handed, "handed over open uploads");
        }
    }

    /// Lets a mirror take the session over with the next request, wherever that arrives; `false` when none
    /// could. The mirrors that the client was told of must have every byte, as they say just now.
    async fn give_up(&self, session: &Arc<Session>) -> bool {
        let mut state = session.wait().await;
        let status = session.status();
        let here = status.home == self.me && !status.ended && self.sessions.has(session);
        if !here || !matches!(state.content, Content::Open { .. }) || status.mirrors.is_empty() {
            return false;
        }
        // A mirror may have restarted since it was last heard, and have nothing any more.
        state.acked.clear();
        if let Err(fault) = self.mirrors.catch_up(session, &mut state).await {
            debug!(upload = %session.id, %fault, "failed to hand over upload");
            return false;
        }
        // The client knows the mirrors from before, and looks for the upload nowhere else.
        session.update(|now| {
            now.handed_over = now.mirrors == status.mirrors;
            now.handed_over
        })
    }
}
