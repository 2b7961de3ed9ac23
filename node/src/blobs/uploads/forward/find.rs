//! Finds the home of an upload.
//!
//! The ticket's home is asked first. Its mirrors are asked only when it does not answer, or has lost the
//! session in a restart; the one that has every byte takes the session over then.

use tracing::info;
use trow_raft_types::{NodeId, RepoName};

use super::home_client::{HomeClient, Place};
use crate::blobs::fault::peer_fault;
use crate::blobs::peers::PeerError;
use crate::blobs::peers::wire::Fault;
use crate::blobs::uploads::ticket::Ticket;

/// The upload's home, which a mirror becomes if need be.
///
/// `closing` is said for the last request of an upload, which may come with a ticket from before a takeover.
/// A home that says it is none any more is not the last one to be asked then.
pub async fn find(
    homes: &HomeClient,
    repo: &RepoName,
    ticket: &Ticket,
    closing: bool,
) -> Result<Place, Fault> {
    ask(homes, repo, ticket, closing, Some(ticket.home), None).await
}

/// As [`find`], after the ticket's home failed a request with `fault`: it is not asked once more, which would
/// take as long again.
pub async fn find_without_home(
    homes: &HomeClient,
    repo: &RepoName,
    ticket: &Ticket,
    closing: bool,
    fault: Fault,
) -> Result<Place, Fault> {
    ask(homes, repo, ticket, closing, None, Some(fault)).await
}

/// Asks `home`, then the ticket's mirrors. `failed` is the answer when nobody has the session.
async fn ask(
    homes: &HomeClient,
    repo: &RepoName,
    ticket: &Ticket,
    closing: bool,
    home: Option<NodeId>,
    mut failed: Option<Fault>,
) -> Result<Place, Fault> {
    let home = home.map(|home| (home, false));
    let mirrors = ticket.mirrors.iter().map(|mirror| (*mirror, true));
    for (node, takeover) in home.into_iter().chain(mirrors) {
        match homes.claim(node, repo, ticket, takeover, closing).await {
            Ok(claimed) => {
                if takeover {
                    let from = ticket.home;
                    info!(upload = %ticket.id, %from, to = %node, "upload coordinator changed");
                }
                return Ok(Place { home: node, claimed });
            }
            Err(PeerError::Fault(Fault::Unknown)) => {}
            Err(PeerError::Fault(Fault::Stale { .. })) if closing => {}
            Err(PeerError::Fault(fault)) if !matches!(fault, Fault::Unavailable { .. }) => {
                return Err(fault);
            }
            Err(error) => failed = Some(peer_fault(error)),
        }
    }
    Err(failed.unwrap_or(Fault::Unknown))
}
