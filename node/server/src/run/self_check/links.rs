//! Detects broken links between nodes that are both up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use trow_api_admin::types::node::NodeProblem;
use trow_cluster::peers::{PeerStatus, Peers};
use trow_cluster::problems::{Problems, member_name};
use trow_raft_consensus::Metadata;
use trow_raft_types::{Member, NodeId};

use super::clock::CLOCK_SKEW;

/// A link counts as broken after this long. Nodes notice at different times that a peer has stopped or started.
const BROKEN_AFTER: Duration = Duration::from_secs(5);

/// The kind of problem of a node with too many broken links.
const LINKS_BROKEN: &str = "links_broken";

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
            let (text, remedy) = match peers.drops_large_packets(member) && statuses.contains_key(&member) {
                true => (
                    format!("cannot exchange large packets with {name}, although small ones arrive"),
                    "check the MTU and the load of the network between them",
                ),
                false => (
                    format!("cannot reach {name}, although that node is running"),
                    "check the network, firewalls and NetworkPolicies between their peer ports",
                ),
            };
            NodeProblem { kind: "peer_unreachable".to_owned(), text, remedy: remedy.to_owned() }
        };
        self.broken().map(warning).collect()
    }

    fn broken(&self) -> impl Iterator<Item = NodeId> {
        self.outgoing.iter().filter(|(_, since)| since.elapsed() >= BROKEN_AFTER).map(|(member, _)| *member)
    }

    /// Reports a problem while this node may reach no replica of a blob or an upload. Returns whether it is also
    /// isolated: a ready peer has fewer broken links.
    pub(super) fn check_isolation(
        &self,
        metadata: &Metadata,
        statuses: &BTreeMap<NodeId, PeerStatus>,
        problems: &Problems,
    ) -> bool {
        let broken: Vec<NodeId> = self.broken().collect();
        let may_miss_blobs = !broken.is_empty() && {
            let view = metadata.local();
            let cluster = view.members().ok().zip(view.write_quorum().ok());
            cluster
                .is_some_and(|(members, write_quorum)| may_have_all_replicas(&broken, &members, write_quorum))
        };
        if !may_miss_blobs {
            problems.clear(LINKS_BROKEN);
            return false;
        }
        let names: Vec<String> = broken.iter().map(|member| member_name(metadata, *member)).collect();
        problems.set(
            LINKS_BROKEN,
            format!("has broken links to {}, so pushes and pulls through it may fail", names.join(", ")),
            "check the network between their peer ports, including its MTU".to_owned(),
        );
        let suspected: Vec<NodeId> = self.outgoing.keys().copied().collect();
        statuses.iter().any(|(peer, status)| {
            can_take_over(status)
                && broken_links_of(*peer, metadata.id(), &suspected, statuses) < broken.len()
        })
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

/// Returns whether `peer` can serve this node's clients.
fn can_take_over(peer: &PeerStatus) -> bool {
    let mut warnings = peer.health.iter().flat_map(|health| &health.warnings);
    peer.is_ready() && peer.has_quorum() && !warnings.any(|it| it.kind == CLOCK_SKEW)
}

/// Counts the links between `peer` and running nodes that either end reports as broken. `unreachable` has the running
/// nodes that `me` cannot reach.
///
/// A node that has just started reports none. The reports are not delayed by [`BROKEN_AFTER`], unlike a node's own
/// count, so that nodes whose links break together do not each take another for the better one.
fn broken_links_of(
    peer: NodeId,
    me: NodeId,
    unreachable: &[NodeId],
    statuses: &BTreeMap<NodeId, PeerStatus>,
) -> usize {
    let reports = |from: NodeId, to: NodeId| match from == me {
        true => unreachable.contains(&to),
        false => statuses.get(&from).is_some_and(|it| it.reaches(to) == Some(false)),
    };
    let running: BTreeSet<NodeId> = statuses.keys().chain(unreachable).copied().chain([me]).collect();
    running.into_iter().filter(|other| reports(peer, *other) || reports(*other, peer)).count()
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
    use trow_cluster::peers::PeerHealth;
    use trow_raft_types::{Generation, MemberState};

    use super::*;

    #[test]
    fn a_link_counts_as_broken_if_either_running_end_reports_it() {
        let status = |unreachable: &[u64]| {
            let unreachable = unreachable.iter().copied().map(NodeId).collect();
            let health = PeerHealth { has_quorum: Some(true), unreachable, ..PeerHealth::default() };
            PeerStatus { health: Some(health), ..PeerStatus::default() }
        };
        // Node 1 has just restarted, and node 9 is down.
        let statuses = [(1, status(&[])), (2, status(&[1, 9])), (3, status(&[1, 2])), (4, status(&[9]))];
        let statuses = statuses.into_iter().map(|(id, status)| (NodeId(id), status)).collect();
        let count = |peer| broken_links_of(NodeId(peer), NodeId(0), &[NodeId(1)], &statuses);
        assert_eq!([1, 2, 3, 4].map(count), [3, 2, 2, 0]);
    }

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
