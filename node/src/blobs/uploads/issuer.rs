//! Gives out the tickets of this node's upload sessions, and reads those that come back.

use std::time::Duration;

use trow_api_oci::{UploadError, UploadToken};
use trow_raft_types::RepoName;

use super::sessions::Session;
use super::ticket::{InvalidTicket, Seal, Ticket, now};
use crate::blobs::fault::upload_error;
use crate::blobs::peers::wire::{Claimed, Fault};

const INVALID: &str = "the upload coordinator issued a ticket that is not valid on this node; check that their clocks are synchronized";

/// Makes and reads sealed tickets.
#[derive(Clone)]
pub struct TicketIssuer {
    seal: Seal,
    /// How long an upload lives after its last acknowledgement, and its ticket with it.
    lifetime: Duration,
}

impl TicketIssuer {
    /// `secret` is what all nodes of the cluster derived for uploads.
    pub fn new(secret: &[u8], lifetime: Duration) -> TicketIssuer {
        TicketIssuer { seal: Seal::new(secret), lifetime }
    }

    /// When an upload expires that is acknowledged now, in seconds since 1970.
    pub fn expiry(&self) -> u64 {
        now().saturating_add(self.lifetime.as_secs().max(1))
    }

    /// The sealed ticket of a session as it is now.
    pub fn issue(&self, session: &Session) -> String {
        let status = session.status();
        let ticket = Ticket {
            id: session.id,
            term: status.term,
            home: status.home,
            mirrors: status.mirrors,
            length: status.length,
            expiry: self.expiry(),
            hint: session.hint,
        };
        self.seal(&session.repo, &ticket)
    }

    /// What other nodes are told of a session.
    pub fn claimed(&self, session: &Session) -> Claimed {
        let status = session.status();
        Claimed { ticket: self.issue(session), length: status.length, closed: status.closed }
    }

    /// Seals a ticket that was read before, to pass it on.
    pub fn seal(&self, repo: &RepoName, ticket: &Ticket) -> String {
        self.seal.seal(repo, ticket)
    }

    /// The ticket in `text`.
    ///
    /// # Errors
    /// It is not one of this cluster for `repo`, or has expired.
    pub fn open(&self, repo: &RepoName, text: &str) -> Result<Ticket, InvalidTicket> {
        self.seal.open(repo, text, now())
    }

    /// The ticket in a client's token.
    ///
    /// # Errors
    /// [`UploadError::Unknown`] when it is not valid.
    pub fn read_token(&self, repo: &RepoName, token: &UploadToken) -> Result<Ticket, UploadError> {
        let ticket = self.open(repo, token.state()).map_err(|_| UploadError::Unknown)?;
        if ticket.id.to_string() == token.id() { Ok(ticket) } else { Err(UploadError::Unknown) }
    }

    /// The ticket that an upload's home gave out.
    ///
    /// # Errors
    /// [`Fault::Unavailable`] when it is not valid here, as when the nodes' clocks are further apart than an
    /// upload lives.
    pub fn read_claimed(&self, repo: &RepoName, claimed: &Claimed) -> Result<Ticket, Fault> {
        self.open(repo, &claimed.ticket).map_err(|_| Fault::unavailable(INVALID))
    }

    /// The token that the client goes on with, and the length that it is told.
    ///
    /// # Errors
    /// As [`TicketIssuer::read_claimed`].
    pub fn token(&self, repo: &RepoName, claimed: &Claimed) -> Result<(UploadToken, u64), UploadError> {
        let ticket = self.read_claimed(repo, claimed).map_err(upload_error)?;
        let token = UploadToken::new(ticket.id.to_string(), claimed.ticket.clone());
        let token = token.ok_or_else(|| UploadError::Unavailable(INVALID.to_owned()))?;
        Ok((token, claimed.length))
    }
}
