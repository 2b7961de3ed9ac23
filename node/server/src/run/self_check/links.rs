//! Detects broken links between nodes that are both up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use trow_api_admin::types::node::NodeProblem;
use trow_cluster::peers::{PeerStatus, Peers};
use trow_cluster::problems::member_name;
use trow_raft_consensus::Metadata;
use trow_raft_types::{Member, NodeId};

/// A link counts as broken after this long. Nodes notice at different times that a peer has stopped or started.
const BROKEN_AFTER: Duration = Duration::from_secs(5);

/// The kind of warning about a broken link.
const PEER_UNREACHABLE: &str = "peer_unreachable";

/// The links that currently appear to be broken.
#[derive(Default)]
pub(super) struct Links {
    /// The running members that this node cannot reach, and since when.
    outgoing: BTreeMap<NodeId, Instant>,
    /// Since when this node's links have made it unfit to be the leader.
    unfit_leader: Option<Instant>,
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
            statuses.contains_key(*member)
                || peers.only_sends_requests(**member)
                || statuses
                    .iter()
                    .any(|(peer, status)| peer != *member && status.reaches(**member) == Some(true))
        };
        let since =
            |member: &NodeId| (*member, self.outgoing.get(member).copied().unwrap_or_else(Instant::now));
        self.outgoing = peers.unreachable().iter().filter(is_up).map(since).collect();
        let warning = |member| {
            let name = member_name(metadata, member);
            let (text, remedy) = match peers.drops_large_packets(member) {
                true => (
                    format!("cannot exchange large packets with {name}, although small ones arrive"),
                    "check the MTU and the load of the network between them",
                ),
                false => (
                    format!("cannot reach {name}, although that node is running"),
                    "check the network, firewalls and NetworkPolicies between their peer ports",
                ),
            };
            NodeProblem { kind: PEER_UNREACHABLE.to_owned(), text, remedy: remedy.to_owned() }
        };
        self.broken().map(warning).collect()
    }

    fn broken(&self) -> impl Iterator<Item = NodeId> {
        self.outgoing.iter().filter(|(_, since)| since.elapsed() >= BROKEN_AFTER).map(|(member, _)| *member)
    }

    /// Returns whether this node may reach no replica of a blob or an upload, while a ready peer does.
    pub(super) fn is_isolated(&self, metadata: &Metadata, statuses: &BTreeMap<NodeId, PeerStatus>) -> bool {
        let broken: Vec<NodeId> = self.broken().collect();
        if broken.is_empty() {
            return false;
        }
        let view = metadata.local();
        let (Ok(members), Ok(write_quorum)) = (view.members(), view.write_quorum()) else { return false };
        may_have_all_replicas(&broken, &members, write_quorum)
            && statuses.values().any(|peer| peer.is_ready() && is_connected(peer, write_quorum))
    }

    /// Transfers the leadership if most voters cannot reach this node. Its heartbeats would prevent an election, while
    /// they could neither read nor write. An isolated leader also does, because the nodes that it cannot reach are
    /// cut off.
    pub(super) async fn shed_leadership(
        &mut self,
        metadata: &Metadata,
        statuses: &BTreeMap<NodeId, PeerStatus>,
        is_isolated: bool,
    ) {
        let voters = metadata.voters();
        // Another leader helps only a voter that reaches a majority without this node.
        let is_cut = |voter: &&NodeId| {
            statuses.get(voter).is_some_and(|it| {
                let reached = voters.iter().filter(|other| it.reaches(**other) == Some(true)).count();
                it.reaches(metadata.id()) == Some(false) && reached > voters.len() / 2
            })
        };
        let is_unreachable = voters.iter().filter(is_cut).count() > voters.len() / 2;
        // Two isolated nodes must not pass the leadership back and forth.
        let is_worst = is_isolated && statuses.values().all(PeerStatus::is_ready);
        let is_unfit = metadata.is_leader() && (is_unreachable || is_worst);
        self.unfit_leader = is_unfit.then(|| self.unfit_leader.unwrap_or_else(Instant::now));
        if self.unfit_leader.take_if(|since| since.elapsed() >= BROKEN_AFTER).is_some() {
            tracing::warn!("transferring leadership because links to other nodes are broken");
            metadata.transfer_leadership().await;
        }
    }
}

/// Returns whether `peer` has a quorum, and too few broken links to be isolated.
fn is_connected(peer: &PeerStatus, write_quorum: usize) -> bool {
    let warnings = peer.health.iter().flat_map(|health| &health.warnings);
    peer.has_quorum() && warnings.filter(|it| it.kind == PEER_UNREACHABLE).count() < write_quorum
}

/// Returns whether `nodes` may have all replicas of a new blob, or are all the other members. A write spans two zones
/// if there are two.
fn may_have_all_replicas(nodes: &[NodeId], members: &[Member], write_quorum: usize) -> bool {
    let (these, others): (Vec<_>, Vec<_>) = members.iter().partition(|member| nodes.contains(&member.id));
    let is_zone_safe = |zone: &String| {
        !zone.is_empty()
            && these.iter().all(|it| it.zone == *zone)
            && others.iter().any(|it| it.zone != *zone)
    };
    let has_replica_elsewhere =
        write_quorum > 1 && others.len() > 1 && these.first().is_some_and(|it| is_zone_safe(&it.zone));
    these.len() >= write_quorum && !has_replica_elsewhere
}

#[cfg(test)]
mod tests {
    use trow_raft_types::{Generation, MemberState};

    use super::*;

    #[test]
    fn broken_links_isolate_a_node_only_if_a_write_quorum_may_be_behind_them() {
        for (zones, broken, write_quorum, expected) in [
            (&["", "", "", "", ""][..], &[1][..], 2, false),
            (&["", "", "", "", ""], &[1, 2], 2, true),
            (&["a", "a", "a", "a", "a"], &[1, 2], 2, true),
            (&["a", "b", "b", "c", "c"], &[1, 2], 2, false),
            (&["a", "b", "b", "c", "c"], &[2, 3], 2, true),
            (&["a", "b", "b"], &[1, 2], 2, true),
            (&["a", "b", "c"], &[1], 1, true),
        ] {
            let member = |(id, zone): (u64, &&str)| Member {
                id: NodeId(id),
                name: format!("n{id}"),
                zone: (*zone).to_owned(),
                state: MemberState::Active,
                generation: Generation(1),
                max_level: 1,
                weight: 1,
                client: String::new(),
                peer: String::new(),
            };
            let members: Vec<_> = (0..).zip(zones).map(member).collect();
            let nodes: Vec<_> = broken.iter().copied().map(NodeId).collect();
            assert_eq!(
                may_have_all_replicas(&nodes, &members, write_quorum),
                expected,
                "{zones:?} {broken:?}"
            );
        }
    }
}
