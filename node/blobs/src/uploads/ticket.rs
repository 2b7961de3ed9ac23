//! The upload ticket, which is part of the client's `Location` and locates the upload's session.
//!
//! A [`Ticket`] returned by [`TicketSealer::open`] was sealed by a node of this cluster for this repository, and
//! has not expired. Only the nodes that it names know whether the session still exists.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use trow_raft_types::{Algorithm, NodeId, RepoName};

/// The payload version. A ticket of another version is rejected.
const VERSION: u8 = 1;
/// More replicas than any write quorum needs. A ticket with a longer list is invalid.
const REPLICAS_MAX: usize = 16;
pub(super) const MAC_LEN: usize = 32;

/// The id of an upload session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UploadId(pub u128);

impl UploadId {
    /// Generates a random ID.
    pub fn random() -> Self {
        UploadId(rand::random())
    }
}

impl std::fmt::Display for UploadId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl std::str::FromStr for UploadId {
    type Err = InvalidTicket;

    fn from_str(text: &str) -> Result<Self, InvalidTicket> {
        if text.len() != 32 || !text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')) {
            return Err(InvalidTicket);
        }
        u128::from_str_radix(text, 16).map(UploadId).map_err(|_| InvalidTicket)
    }
}

/// An upload's location and length, as last reported to the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// The session ID.
    pub id: UploadId,
    /// The term, incremented by each takeover. Replicas reject a coordinator with a lower term.
    pub term: u64,
    /// The node that receives the client's data.
    pub coordinator: NodeId,
    /// The nodes that must have written every byte before it is acknowledged.
    pub replicas: Vec<NodeId>,
    /// Bytes acknowledged with this ticket.
    pub length: u64,
    /// The session's expiry time, in seconds since the Unix epoch.
    pub expiry: u64,
    /// The algorithm of the final digest, if the client announced it.
    pub hint: Option<Algorithm>,
}

/// The ticket has expired, or was not issued by this cluster for this repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the upload state has expired or is not valid for this repository")]
pub struct InvalidTicket;

/// Seals and opens tickets with a key that all nodes of the cluster derive.
#[derive(Clone)]
pub struct TicketSealer {
    keyed: Hmac<Sha256>,
}

impl TicketSealer {
    /// Creates a sealer. The key is derived from `secret`, the cluster's upload secret, and used only for tickets.
    pub fn new(secret: &[u8]) -> TicketSealer {
        let mut derive = keyed(secret);
        derive.update(b"trow upload ticket 1");
        TicketSealer { keyed: keyed(&derive.finalize().into_bytes()) }
    }

    /// Seals a ticket as URL-safe text.
    pub fn seal(&self, repo: &RepoName, ticket: &Ticket) -> String {
        let mut bytes = encode(ticket);
        let mac = self.mac(repo, &bytes).finalize().into_bytes();
        bytes.extend_from_slice(&mac);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Opens the ticket in `text`, if it was sealed for `repo` and is valid at `now` (Unix time in seconds).
    ///
    /// # Errors
    /// The ticket is invalid. The error gives no reason, so that clients cannot probe for it.
    pub fn open(&self, repo: &RepoName, text: &str, now: u64) -> Result<Ticket, InvalidTicket> {
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| InvalidTicket)?;
        let (payload, mac) = bytes.split_last_chunk::<MAC_LEN>().ok_or(InvalidTicket)?;
        self.mac(repo, payload).verify_slice(mac).map_err(|_| InvalidTicket)?;
        let ticket = decode(payload).ok_or(InvalidTicket)?;
        if now < ticket.expiry { Ok(ticket) } else { Err(InvalidTicket) }
    }

    fn mac(&self, repo: &RepoName, payload: &[u8]) -> Hmac<Sha256> {
        let mut mac = self.keyed.clone();
        // Without the length, bytes could move from the payload's end to the repository's beginning.
        mac.update(&(payload.len() as u64).to_be_bytes());
        mac.update(payload);
        mac.update(repo.as_str().as_bytes());
        mac
    }
}

fn keyed(key: &[u8]) -> Hmac<Sha256> {
    match Hmac::new_from_slice(key) {
        Ok(mac) => mac,
        Err(_) => unreachable!("HMAC takes keys of any length"),
    }
}

pub(super) fn encode(ticket: &Ticket) -> Vec<u8> {
    let mut out = vec![VERSION];
    out.extend_from_slice(&ticket.id.0.to_be_bytes());
    out.extend_from_slice(&ticket.term.to_be_bytes());
    out.extend_from_slice(&ticket.coordinator.0.to_be_bytes());
    out.extend_from_slice(&ticket.length.to_be_bytes());
    out.extend_from_slice(&ticket.expiry.to_be_bytes());
    out.push(match ticket.hint {
        None => 0,
        Some(Algorithm::Sha256) => 1,
        Some(Algorithm::Sha512) => 2,
    });
    for mirror in ticket.replicas.iter().take(REPLICAS_MAX) {
        out.extend_from_slice(&mirror.0.to_be_bytes());
    }
    out
}

pub(super) fn decode(payload: &[u8]) -> Option<Ticket> {
    let (form, rest) = payload.split_first()?;
    let (id, rest) = rest.split_first_chunk::<16>()?;
    let (term, rest) = rest.split_first_chunk::<8>()?;
    let (home, rest) = rest.split_first_chunk::<8>()?;
    let (length, rest) = rest.split_first_chunk::<8>()?;
    let (expiry, rest) = rest.split_first_chunk::<8>()?;
    let (hint, mut rest) = rest.split_first()?;
    let hint = match hint {
        0 => None,
        1 => Some(Algorithm::Sha256),
        2 => Some(Algorithm::Sha512),
        _ => return None,
    };
    let mut mirrors = Vec::new();
    while let Some((mirror, more)) = rest.split_first_chunk::<8>() {
        mirrors.push(NodeId(u64::from_be_bytes(*mirror)));
        rest = more;
    }
    (*form == VERSION && rest.is_empty() && mirrors.len() <= REPLICAS_MAX).then_some(Ticket {
        id: UploadId(u128::from_be_bytes(*id)),
        term: u64::from_be_bytes(*term),
        coordinator: NodeId(u64::from_be_bytes(*home)),
        replicas: mirrors,
        length: u64::from_be_bytes(*length),
        expiry: u64::from_be_bytes(*expiry),
        hint,
    })
}

#[cfg(test)]
mod tests;
