//! A node restarts while the other members are down.

use trow_raft_consensus::Settings;
use trow_raft_consensus::metadata::LogProblem;
use trow_raft_types::{NodeId, Planted};

use crate::common::{Cluster, Node, eventually};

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
