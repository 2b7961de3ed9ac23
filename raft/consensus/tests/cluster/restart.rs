//! A node restarts while the other members are down, or after they have changed.

use std::time::Duration;

use trow_raft_consensus::Settings;
use trow_raft_consensus::metadata::LogProblem;
use trow_raft_types::{Command, NodeId, Planted};

use crate::common::net::Fault;
use crate::common::{Cluster, Node, eventually, tick};

async fn stopped_cluster() -> Cluster {
    let mut cluster = Cluster::new(3).await;
    for node in cluster.nodes.drain(..) {
        node.stop().await;
    }
    cluster
}

// On a single thread, openraft's task cannot run unless `open` waits for it.
#[tokio::test]
async fn a_node_knows_the_voters_as_soon_as_it_is_open() {
    let cluster = stopped_cluster().await;
    let node = Node::start(&cluster.net, 1, &cluster.dir(1), Planted::NONE).await;
    assert_eq!(node.metadata.voters(), [1, 2, 3].map(NodeId).into());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_rebuilt_log_abstains_while_the_other_voters_are_down() {
    let cluster = stopped_cluster().await;
    let dir = cluster.dir(1);
    std::fs::remove_file(dir.join("log.redb")).expect("delete the log");
    let waiting = Some(LogProblem::Abstaining { waits_for: vec![NodeId(2), NodeId(3)] });
    // The abstention must survive restarts, in whichever order the node's tasks start.
    for start in 0..50 {
        let repair = |settings: &mut Settings| settings.repair_log = true;
        let node = Node::start_with(&cluster.net, 1, &dir, Planted::NONE, repair).await;
        eventually("it waits for the other voters", || {
            assert!(node.metadata.is_abstaining(), "start {start} ended the abstention");
            node.metadata.log_problem() == waiting
        })
        .await;
        node.stop().await;
    }
}

/// Stops node 3 of three, and replaces the other voters in `replaced` with the nodes 4 and up.
async fn cluster_that_changed_without_node_3(replaced: &[u64]) -> Cluster {
    let mut cluster = Cluster::new(3).await;
    cluster.nodes.pop().expect("node 3").stop().await;
    for (old, new) in replaced.iter().map(|id| NodeId(*id)).zip(4..) {
        cluster.leader().await;
        cluster.join(new).await;
        let joined = cluster.node(NodeId(new)).metadata.clone();
        eventually("the new node is a voter", || joined.voters().contains(&NodeId(new))).await;
        // As the admin API requires: with node 3 down, the others could not elect a successor to a removed leader.
        let transfer = async { while !cluster.node(old).metadata.transfer_leadership().await {} };
        tokio::time::timeout(Duration::from_secs(20), transfer).await.expect("another node leads");
        joined.propose("test", Command::RemoveMember { node: old }).await.expect("applied");
        eventually("the old node is no voter", || !joined.voters().contains(&old)).await;
        joined.propose("test", tick(1)).await.expect("applied");
        let position = cluster.nodes.iter().position(|node| node.id == old).expect("the old node");
        cluster.nodes.remove(position).stop().await;
    }
    cluster
}

async fn start_with_rebuilt_log(cluster: &Cluster, id: u64) -> Node {
    let dir = cluster.dir(id);
    std::fs::remove_file(dir.join("log.redb")).expect("delete the log");
    Node::start_with(&cluster.net, id, &dir, Planted::NONE, |settings| settings.repair_log = true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_rebuilt_log_catches_up_although_the_voters_that_it_knows_were_replaced() {
    for replaced in [&[1][..], &[1, 2]] {
        let cluster = cluster_that_changed_without_node_3(replaced).await;
        let node = start_with_rebuilt_log(&cluster, 3).await;
        eventually("the abstention ends", || !node.metadata.is_abstaining()).await;
        node.metadata.confirm(Duration::from_secs(10)).await.expect("it has caught up");
        assert_eq!(node.metadata.voters(), cluster.nodes[0].metadata.voters());
        node.stop().await;
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_rebuilt_log_does_not_follow_a_leader_that_no_quorum_confirms() {
    let mut cluster = Cluster::new(3).await;
    let leader = cluster.leader().await;
    let at = cluster.nodes.iter().position(|node| node.id != leader).expect("a follower");
    let id = cluster.nodes.remove(at).stop_and_return().await;
    let other = cluster.nodes.iter().map(|node| node.id).find(|id| *id != leader).expect("a follower");
    cluster.net.cut(other, leader);
    cluster.net.fault(id, other, "PreVote", Fault::ReplyLost);
    let node = start_with_rebuilt_log(&cluster, id.0).await;
    eventually("it has tried several times", || cluster.net.hits() >= 5).await;
    assert_eq!(node.metadata.log_problem(), Some(LogProblem::Abstaining { waits_for: vec![other] }));
    cluster.net.heal();
    eventually("the abstention ends", || !node.metadata.is_abstaining()).await;
    node.stop().await;
    cluster.stop().await;
}
