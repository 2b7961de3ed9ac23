//! Issues and verifies the tickets of upload sessions.

use std::time::Duration;

use trow_api_oci::{UploadError, UploadToken};
use trow_raft_types::{RepoName, clock};

use super::sessions::Session;
use super::ticket::{InvalidTicket, Ticket, TicketSealer};
use crate::fault::upload_error;
use crate::peers::wire::{Fault, UploadStatus};

const INVALID: &str = "the upload coordinator issued a ticket that is not valid on this node; check that their clocks are synchronized";

/// Issues and opens sealed tickets.
#[derive(Clone)]
pub struct TicketIssuer {
    seal: TicketSealer,
    /// The lifetime of an upload and its ticket after the last acknowledgement.
    lifetime: Duration,
}

impl TicketIssuer {
    /// Creates an issuer. `secret` is the upload key, which all nodes of the cluster derive.
    pub fn new(secret: &[u8], lifetime: Duration) -> TicketIssuer {
        TicketIssuer { seal: TicketSealer::new(secret), lifetime }
    }

    /// Returns the expiry time of an upload that is acknowledged now, in seconds since the Unix epoch.
    pub fn expiry(&self) -> u64 {
        clock::now_seconds().saturating_add(self.lifetime.as_secs().max(1))
    }

    /// Issues a sealed ticket for the session's current state.
    pub fn issue(&self, session: &Session) -> String {
        let status = session.status();
        let ticket = Ticket {
            id: session.id,
            term: status.term,
            coordinator: status.coordinator,
            replicas: status.replicas,
            length: status.length,
            expiry: self.expiry(),
            hint: session.hint,
        };
        self.seal(&session.repo, &ticket)
    }

    /// Returns the session's status for other nodes, with a new ticket.
    pub fn status(&self, session: &Session) -> UploadStatus {
        let status = session.status();
        UploadStatus { ticket: self.issue(session), length: status.length, closed: status.closed }
    }

    /// Seals an existing ticket, to forward it.
    pub fn seal(&self, repo: &RepoName, ticket: &Ticket) -> String {
        self.seal.seal(repo, ticket)
    }

    /// Opens the ticket in `text`.
    ///
    /// # Errors
    /// The ticket was not issued by this cluster for `repo`, or has expired.
    pub fn open(&self, repo: &RepoName, text: &str) -> Result<Ticket, InvalidTicket> {
        self.seal.open(repo, text, clock::now_seconds())
    }

    /// Opens the ticket in a client's token.
    ///
    /// # Errors
    /// [`UploadError::Unknown`] if it is invalid.
    pub fn read_token(&self, repo: &RepoName, token: &UploadToken) -> Result<Ticket, UploadError> {
        let ticket = self.open(repo, token.state()).map_err(|_| UploadError::Unknown)?;
        if ticket.id.to_string() == token.id() { Ok(ticket) } else { Err(UploadError::Unknown) }
    }

    /// Opens the ticket in a coordinator's response.
    ///
    /// # Errors
    /// [`Fault::Unavailable`] if it is invalid on this node, for example because the clock skew between the nodes
    /// exceeds an upload's lifetime.
    pub fn read_status(&self, repo: &RepoName, claimed: &UploadStatus) -> Result<Ticket, Fault> {
        self.open(repo, &claimed.ticket).map_err(|_| Fault::unavailable(INVALID))
    }

    /// Returns the token for the client's next request, and the length to report to it.
    ///
    /// # Errors
    /// See [`TicketIssuer::read_status`].
    pub fn token(&self, repo: &RepoName, claimed: &UploadStatus) -> Result<(UploadToken, u64), UploadError> {
        let ticket = self.read_status(repo, claimed).map_err(upload_error)?;
        let token = UploadToken::new(ticket.id.to_string(), claimed.ticket.clone());
        let token = token.ok_or_else(|| UploadError::Unavailable(INVALID.to_owned()))?;
        Ok((token, claimed.length))
    }
}
