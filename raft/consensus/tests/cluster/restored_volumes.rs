//! Nodes 1 and 2 are restored from older copies, and elect a leader without node 3.

use std::time::Duration;

use trow_raft_types::{NodeId, Planted};

use crate::common::{Cluster, Node, eventually, push, tick};

async fn stop_all(cluster: &mut Cluster) {
    for node in cluster.nodes.drain(..) {
        node.stop().await;
    }
}

async fn start(cluster: &mut Cluster, ids: &[u64]) {
    for id in ids {
        cluster.nodes.push(Node::start(&cluster.net, *id, &cluster.dir(*id), Planted::NONE).await);
    }
}

async fn the_node_that_is_ahead_keeps_its_state(is_compacted: bool) {
    let mut cluster = Cluster::new(3).await;
    let leader = &cluster.node(cluster.leader().await).metadata;
    let common = leader.propose("test", tick(1)).await.expect("applied").index;
    leader.wait_applied_everywhere(common, Duration::from_secs(10)).await;
    // Idle nodes write nothing that a copy could tear.
    for id in [1, 2] {
        let mut copy = std::process::Command::new("cp");
        assert!(
            copy.arg("-a").arg(cluster.dir(id)).arg(cluster.dir(id + 10)).status().expect("cp").success()
        );
    }
    for fill in 0..5 {
        cluster.node(NodeId(3)).metadata.propose("test", push(fill, 100).1).await.expect("applied");
    }
    stop_all(&mut cluster).await;
    for id in [1, 2] {
        std::fs::remove_dir_all(cluster.dir(id)).expect("delete");
        std::fs::rename(cluster.dir(id + 10), cluster.dir(id)).expect("restore");
    }
    // Several terms, so that theirs is the later one even if the shutdown handed the leadership over.
    for _ in 0..4 {
        stop_all(&mut cluster).await;
        start(&mut cluster, &[1, 2]).await;
        let leader = &cluster.node(cluster.leader().await).metadata;
        let index = leader.propose("test", tick(1)).await.expect("applied").index;
        for node in cluster.nodes.iter().filter(|_| is_compacted) {
            node.metadata.purge_history_through(index).await.expect("compacted");
        }
    }

    start(&mut cluster, &[3]).await;
    let ahead = cluster.node(NodeId(3)).metadata.clone();
    eventually("it finds the fork", || ahead.fork().is_some()).await;
    assert!(ahead.read(Duration::from_millis(500)).await.is_err());
    assert_eq!(*ahead.snapshot_installs().borrow(), 0);
    drop(ahead);
    stop_all(&mut cluster).await;
    start(&mut cluster, &[3]).await;
    let ahead = &cluster.nodes[0].metadata;
    assert!(ahead.fork().is_some(), "a restart forgets the fork");
    assert!(ahead.local().has_manifest(&push(4, 100).0).expect("readable"));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fork_is_found_in_the_leaders_entries() {
    the_node_that_is_ahead_keeps_its_state(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fork_is_found_in_the_leaders_snapshot() {
    the_node_that_is_ahead_keeps_its_state(true).await;
}
