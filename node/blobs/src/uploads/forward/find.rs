//! Finds the coordinator of an upload.
//!
//! The ticket's coordinator is tried first. Its replicas are tried only if it is unresponsive, lost the
//! session in a restart, or is behind a link that drops large packets. A replica that has all the data then takes over.

use tracing::info;
use trow_raft_types::{NodeId, RepoName};

use super::coordinator_client::{CoordinatorClient, UploadLocation};
use crate::fault::peer_fault;
use crate::peers::PeerError;
use crate::peers::wire::Fault;
use crate::uploads::ticket::Ticket;

/// Finds the upload's coordinator, promoting a replica if necessary.
///
/// `closing` marks the final request of an upload, whose ticket may predate a takeover. The search then
/// continues past a node that reports that it is no longer the coordinator.
pub async fn find(
    homes: &CoordinatorClient,
    repo: &RepoName,
    ticket: &Ticket,
    closing: bool,
) -> Result<UploadLocation, Fault> {
    if homes.peers.drops_large_packets(ticket.coordinator) && !ticket.replicas.is_empty() {
        let fault = Fault::unavailable("the link to the upload's coordinator drops large packets");
        return find_successor(homes, repo, ticket, closing, fault).await;
    }
    try_nodes(homes, repo, ticket, closing, Some(ticket.coordinator), None).await
}

/// Like [`find`], after the ticket's coordinator failed a request with `fault`. That node is skipped, to avoid
/// a second timeout.
pub async fn find_successor(
    homes: &CoordinatorClient,
    repo: &RepoName,
    ticket: &Ticket,
    closing: bool,
    fault: Fault,
) -> Result<UploadLocation, Fault> {
    try_nodes(homes, repo, ticket, closing, None, Some(fault)).await
}

/// Tries `home`, then the ticket's replicas. Returns `failed` if none has the session.
async fn try_nodes(
    homes: &CoordinatorClient,
    repo: &RepoName,
    ticket: &Ticket,
    closing: bool,
    home: Option<NodeId>,
    mut failed: Option<Fault>,
) -> Result<UploadLocation, Fault> {
    let home = home.map(|home| (home, false));
    let mirrors = ticket.replicas.iter().map(|mirror| (*mirror, true));
    for (node, takeover) in home.into_iter().chain(mirrors) {
        match homes.claim(node, repo, ticket, takeover, closing).await {
            Ok(claimed) => {
                if takeover {
                    let from = ticket.coordinator;
                    info!(upload = %ticket.id, %from, to = %node, "upload coordinator changed");
                }
                return Ok(UploadLocation { coordinator: node, status: claimed });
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
