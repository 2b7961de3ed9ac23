//! Synchronizes between nodes the list of repositories that have ever had credentials, whose content is private.
//!
//! A node with an incomplete history treats everything as private. It polls until a node with the complete
//! history has responded, or all nodes have. After that, it polls less often to pick up changes.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_blobs::ClusterState;
use trow_blobs::peers::wire::{Fault, KnownCredentials};
use trow_blobs::peers::{PeerBlobs, PeerError};
use trow_raft_state::StateError;
use trow_raft_types::NodeId;

use super::errors;
use crate::upstream::Registries;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The polling interval while the history is incomplete.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The task that polls other members for their credential history.
#[derive(Clone)]
pub struct CredentialSync {
    pub(super) me: NodeId,
    pub(super) cluster_state: ClusterState,
    pub(super) peers: PeerBlobs,
    pub(super) registries: Registries,
}

impl CredentialSync {
    /// Polls the other members. Never returns.
    pub async fn run(self) {
        loop {
            if let Err(error) = self.poll_all().await {
                tracing::debug!(cause = %error, "failed to read cluster members");
            }
            sleep(if self.registries.credential_history().is_complete() {
                POLL_INTERVAL
            } else {
                INITIAL_POLL_INTERVAL
            })
            .await;
        }
    }

    /// Polls the other members once. Returns whether this node now has the history of all of them.
    pub(super) async fn poll_all(&self) -> Result<bool, StateError> {
        let Some(others) = self.read_metadata()? else { return Ok(false) };
        let answers = join_all(others.into_iter().map(|node| self.peers.credential_history(node))).await;
        let mut all = true;
        let mut said = Vec::new();
        for answer in answers {
            match answer {
                Ok(places) => said.push(places),
                // An older version does not have this request, and has no history.
                Err(PeerError::Fault(Fault::Unknown)) => {
                    said.push(KnownCredentials { is_known: false, places: Default::default() })
                }
                Err(error) => {
                    tracing::debug!(cause = %error, "failed to get the list of private upstreams from peer");
                    all = false;
                }
            }
        }
        self.registries.credential_history().merge(said, all);
        Ok(all && self.registries.credential_history().is_complete())
    }

    /// Adds the history in the metadata. Returns the other members, or `None` while this node is not a member.
    fn read_metadata(&self) -> Result<Option<Vec<NodeId>>, StateError> {
        let view = self.cluster_state.view()?;
        self.registries.credential_history().add_recorded(&view, self.me)?;
        let members = view.members()?;
        let others = members.iter().map(|member| member.id).filter(|id| *id != self.me).collect();
        Ok(members.iter().any(|member| member.id == self.me).then_some(others))
    }
}

/// Checks that content of this repository may be sent to another node. `for_user` means that the other node
/// knows that the repository is private, and has authenticated its client.
pub fn check_peer_access(registries: &Registries, name: &UpstreamName, for_user: bool) -> Result<(), Fault> {
    if for_user || !registries.is_private(name) {
        return Ok(());
    }
    if !registries.credential_history().is_complete() {
        // This node still treats everything as private. The caller should try another node.
        return Err(Fault::unavailable("the node has not yet learned which upstreams are private"));
    }
    Err(errors::to_peer(PullError::LoginNeeded))
}
