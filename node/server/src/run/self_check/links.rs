//! Detects broken links between nodes that are both up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use trow_api_admin::types::node::NodeProblem;
use trow_cluster::peers::{PeerStatus, Peers};
use trow_cluster::problems::member_name;
use trow_raft_consensus::Metadata;
use trow_raft_types::NodeId;

/// A link counts as broken after this long. Nodes notice at different times that a peer has stopped or started.
const BROKEN_AFTER: Duration = Duration::from_secs(5);

/// The links that currently appear to be broken.
#[derive(Default)]
pub(super) struct Links {
    /// The running members that this node cannot reach, and since when.
    outgoing: BTreeMap<NodeId, Instant>,
    /// Since when a majority of the voters has been unable to reach this node as their leader.
    incoming: Option<Instant>,
}

impl Links {
    /// Warns about each unreachable member that is running: another peer reaches it, or it reaches this node.
    pub(super) fn warnings(
        &mut self,
        metadata: &Metadata,
        peers: &Peers,
        statuses: &BTreeMap<NodeId, PeerStatus>,
    ) -> Vec<NodeProblem> {
        let is_up = |member: &&NodeId| {
            peers.only_sends_requests(**member)
                || statuses
                    .iter()
                    .any(|(peer, status)| peer != *member && status.reaches(**member) == Some(true))
        };
        let since =
            |member: &NodeId| (*member, self.outgoing.get(member).copied().unwrap_or_else(Instant::now));
        self.outgoing = peers.unreachable().iter().filter(is_up).map(since).collect();
        let warning = |(member, _): (&NodeId, _)| NodeProblem {
            kind: "peer_unreachable".to_owned(),
            text: format!("cannot reach {}, although that node is running", member_name(metadata, *member)),
            remedy: "check the network, firewalls and NetworkPolicies between their peer ports".to_owned(),
        };
        self.outgoing.iter().filter(|(_, since)| since.elapsed() >= BROKEN_AFTER).map(warning).collect()
    }

    /// Transfers the leadership if most voters cannot reach this node. Its heartbeats would prevent an election, while
    /// they could neither read nor write.
    pub(super) async fn shed_leadership(
        &mut self,
        metadata: &Metadata,
        statuses: &BTreeMap<NodeId, PeerStatus>,
    ) {
        let voters = metadata.voters();
        let is_cut =
            |voter: &&NodeId| statuses.get(voter).is_some_and(|it| it.reaches(metadata.id()) == Some(false));
        let is_unreachable = metadata.is_leader() && voters.iter().filter(is_cut).count() > voters.len() / 2;
        self.incoming = is_unreachable.then(|| self.incoming.unwrap_or_else(Instant::now));
        if self.incoming.take_if(|since| since.elapsed() >= BROKEN_AFTER).is_some() {
            tracing::warn!("transferring leadership because most voters cannot reach this node");
            metadata.transfer_leadership().await;
        }
    }
}
