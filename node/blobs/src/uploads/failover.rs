//! Upload failover: a replica takes over when the coordinator is unresponsive or shutting down.
//!
//! A takeover first increments the term. From then on, this node rejects the former coordinator, which therefore
//! cannot acknowledge anything if it resumes. Only a node with every acknowledged byte takes over. A claim never
//! waits for data to be copied. Without a takeover, it does not even wait for a body in progress, because a busy
//! coordinator is alive.
//!
//! This node accepts a ticket from before the takeover until the client presents a newer one, which the client
//! may not have received. Once the former coordinator makes contact again, that ticket is accepted nowhere.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::{Instant, timeout_at};
use tracing::{debug, info};
use trow_raft_types::{NodeId, RepoName};

use super::coordinator::ReplicaManager;
use super::issuer::TicketIssuer;
use super::sessions::{Content, Session, SessionStatus, Sessions};
use super::ticket::Ticket;
use crate::peers::wire::{Fault, UploadStatus};

/// The number of sessions handed off concurrently. Most only wait for a request or query a replica once.
const HANDOFF_CONCURRENCY: usize = 64;

/// Confirms and changes which uploads this node coordinates.
pub struct Failover {
    me: NodeId,
    sessions: Arc<Sessions>,
    issuer: TicketIssuer,
    replicas: Arc<ReplicaManager>,
    /// Whether this node is shutting down.
    shutting_down: AtomicBool,
}

impl Failover {
    /// Creates the failover handler of the node `me`.
    pub fn new(
        me: NodeId,
        sessions: Arc<Sessions>,
        issuer: TicketIssuer,
        mirrors: Arc<ReplicaManager>,
    ) -> Failover {
        Failover { me, sessions, issuer, replicas: mirrors, shutting_down: AtomicBool::new(false) }
    }

    /// Returns the session's status if this node is its coordinator according to `ticket`, or takes over if
    /// `takeover` is set. `closing` marks the final request, see [`SessionStatus::check_coordinator`].
    ///
    /// # Errors
    /// [`Fault::Unknown`] if the session is missing or lacks acknowledged data. [`Fault::Stale`] if it has a newer
    /// coordinator. [`Fault::Unavailable`] if a replica should take over.
    pub async fn claim(
        &self,
        repo: &RepoName,
        ticket: &Ticket,
        takeover: bool,
        closing: bool,
    ) -> Result<UploadStatus, Fault> {
        let session = self.sessions.get(ticket.id, repo)?;
        if takeover {
            return self.take_over(&session, ticket, closing).await;
        }
        let status = session.status();
        status.check_coordinator(self.me, ticket, closing)?;
        if status.handed_over {
            return Err(Fault::unavailable("this node is shutting down and has handed over the upload"));
        }
        if status.term == ticket.term {
            session.update(|status| status.former_coordinator = None);
        }
        Ok(self.issuer.status(&session))
    }

    /// Promotes this node from replica to coordinator of the session. The next request syncs the replicas.
    async fn take_over(
        &self,
        session: &Arc<Session>,
        ticket: &Ticket,
        closing: bool,
    ) -> Result<UploadStatus, Fault> {
        let has_moved =
            |status: &SessionStatus| status.term != ticket.term || status.coordinator != ticket.coordinator;
        let status = session.status();
        if has_moved(&status) {
            return self.already_taken_over(session, &status, ticket, closing);
        }
        // Interrupt any body that the former coordinator is sending.
        let mut state = session.interrupt().await?;
        let status = session.status();
        if has_moved(&status) {
            return self.already_taken_over(session, &status, ticket, closing);
        }
        match &state.content {
            Content::Open { staged, .. } if staged.len() < ticket.length => return Err(Fault::Unknown),
            Content::Gone => return Err(Fault::Unknown),
            Content::Open { .. } | Content::Persisted { .. } => {}
        }
        // Data from an interrupted body counts from now on.
        let flushed = session.flush(&mut state).await;
        self.sessions.drop_if_gone(session, &mut state, flushed)?;
        let me = self.me;
        let mirrors =
            ticket.replicas.iter().copied().filter(|node| *node != me && *node != ticket.coordinator);
        session.update(|status| {
            status.term = ticket.term + 1;
            status.coordinator = me;
            status.former_coordinator = Some(ticket.coordinator);
            status.replicas = mirrors.collect();
        });
        session.extend_expiry(self.issuer.expiry());
        state.acked = BTreeMap::new();
        state.failed = Vec::new();
        state.leftovers.insert(ticket.coordinator);
        info!(upload = %session.id, term = ticket.term + 1, from = %ticket.coordinator, "took over upload");
        Ok(self.issuer.status(session))
    }

    /// Handles a takeover with an outdated ticket: another request won, the response to the first takeover was
    /// lost, or the client still uses an old ticket.
    fn already_taken_over(
        &self,
        session: &Session,
        status: &SessionStatus,
        ticket: &Ticket,
        closing: bool,
    ) -> Result<UploadStatus, Fault> {
        let here = status.coordinator == self.me && status.term > ticket.term && !status.ended;
        let accepted =
            status.former_coordinator == Some(ticket.coordinator) && status.term == ticket.term + 1;
        if here && (closing || accepted) {
            Ok(self.issuer.status(session))
        } else {
            Err(Fault::Stale { term: status.term })
        }
    }

    /// Returns whether this node is shutting down, so that uploads should start elsewhere.
    pub fn is_shutting_down(&self) -> bool {
        self.shutting_down.load(Ordering::Relaxed)
    }

    /// Prepares for shutdown. New uploads start on other members if possible. Open uploads are handed off within
    /// `limit`, each after its running request. This node keeps serving those that cannot be handed off.
    pub async fn hand_off_all(&self, limit: Duration) {
        self.shutting_down.store(true, Ordering::Relaxed);
        let until = Instant::now() + limit;
        let open = self.sessions.coordinated_by(self.me);
        let all = open.len();
        let handed = stream::iter(open)
            .map(|session| async move { timeout_at(until, self.hand_off(&session)).await.unwrap_or(false) });
        let handed =
            handed.buffer_unordered(HANDOFF_CONCURRENCY).filter(|handed| ready(*handed)).count().await;
        if all > 0 {
            info!(open = all, handed, "handed over open uploads");
        }
    }

    /// Lets a replica take over on the next request, wherever it arrives. Returns `false` if none can. The replicas
    /// in the client's ticket must confirm now that they have all the data.
    async fn hand_off(&self, session: &Arc<Session>) -> bool {
        let mut state = session.wait().await;
        let status = session.status();
        let here = status.coordinator == self.me && !status.ended && self.sessions.contains(session);
        if !here || !matches!(state.content, Content::Open { .. }) || status.replicas.is_empty() {
            return false;
        }
        // A replica may have restarted and lost its data since it last responded.
        state.acked.clear();
        if let Err(fault) = self.replicas.catch_up(session, &mut state).await {
            debug!(upload = %session.id, %fault, "failed to hand over upload");
            return false;
        }
        // The client's ticket names only the previous replicas, so the upload is not looked for elsewhere.
        session.update(|now| {
            now.handed_over = now.replicas == status.replicas;
            now.handed_over
        })
    }
}
