//! Nodes that come back to a cluster that went on without them: one that takes long to catch up, and one
//! whose state on disk ends before its log begins.

use std::path::{Path, PathBuf};
use std::time::Duration;

use trow_raft_consensus::{Metadata, OpenError, Settings, Unconfirmed};
use trow_raft_types::{Command, NodeId, Planted};

use crate::common::net::Fault;
use crate::common::{Cluster, Node, eventually, push, repo, tick};

const LONG: Duration = Duration::from_secs(20);
/// A log that is cut after a few pushes.
const SHORT: u64 = 256 << 10;

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("make");
    for entry in std::fs::read_dir(from).expect("list") {
        let entry = entry.expect("entry");
        std::fs::copy(entry.path(), to.join(entry.file_name())).expect("copy");
    }
}

/// Pushes through `node` until each of `cut` has cut its log beyond what `node` had applied before.
async fn until_cut(node: &Metadata, cut: &[&Metadata]) {
    let (before, began) = (*node.applied().borrow(), std::time::Instant::now());
    let mut fill = 100;
    while cut.iter().any(|other| other.metrics().purged <= before) {
        assert!(began.elapsed() < LONG, "the log is not cut");
        fill = if fill == 200 { 100 } else { fill + 1 };
        node.propose("test", push(fill, 100_000).1).await.expect("applied");
    }
}

/// Stops the node `id`, and returns the directory of its files.
async fn stop(cluster: &mut Cluster, id: NodeId) -> PathBuf {
    let position = cluster.nodes.iter().position(|node| node.id == id).expect("it is one of them");
    cluster.nodes.remove(position).stop().await;
    cluster.dir(id.0)
}

/// Rule H3 of `docs/development/protocol.md`: a node returns, and the state that it is sent does not arrive for longer
/// than it takes to find out that there is no quorum. What was deleted meanwhile must not be served.
async fn h3(planted: Planted) -> Result<(), String> {
    let mut cluster = Cluster::with(3, |settings| settings.log_limit = SHORT).await;
    let leader = cluster.leader().await;
    let id = cluster.nodes.iter().map(|node| node.id).find(|id| *id != leader).expect("a follower");
    let lead = cluster.node(leader).metadata.clone();
    let (digest, command) = push(1, 10);
    let index = lead.propose("test", command).await.expect("applied").index;
    let follower = cluster.node(id).metadata.clone();
    eventually("the follower has it", || *follower.applied().borrow() >= index).await;
    drop(follower);
    let dir = stop(&mut cluster, id).await;
    let delete = Command::DeleteManifest { repo: repo("r"), digest };
    lead.propose("test", delete).await.expect("applied by the others");
    let others: Vec<&Metadata> = cluster.nodes.iter().map(|node| &node.metadata).collect();
    until_cut(&lead, &others).await;

    cluster.nodes.iter().for_each(|other| cluster.net.fault(other.id, id, "Snapshot", Fault::Refused));
    let back = Node::start(&cluster.net, id.0, &dir, planted).await;
    let is_there = || back.metadata.local().manifest(&repo("r"), &digest).expect("readable").is_some();
    let seen = back.metadata.digest_view(Duration::from_secs(5)).await;
    let result = match seen {
        Ok(_) if is_there() => Err("deleted content is served by a node that is behind".to_owned()),
        Ok(_) => Err("it has caught up without the state".to_owned()),
        Err(Unconfirmed::Behind) => Ok(()),
        Err(error) => Err(format!("{error}, and there is one")),
    };
    if result.is_ok() {
        assert!(!back.metadata.is_caught_up());
        assert_eq!(back.metadata.read(Duration::from_secs(1)).await.map(drop), Err(Unconfirmed::Behind));
        cluster.net.lift("Snapshot");
        back.metadata.digest_view(LONG).await.expect("it catches up");
        assert!(!is_there());
    }
    back.stop().await;
    drop((others, lead));
    cluster.stop().await;
    result
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn h3_a_node_that_takes_long_to_catch_up_serves_nothing_from_before() {
    h3(Planted::NONE).await.unwrap();
}

#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn h3_taking_long_for_the_loss_of_the_quorum_is_caught() {
    h3(Planted::new(trow_raft_types::Variant::H3SlowIsLost)).await.unwrap_err();
}

/// Leaves the node `id` as earlier versions could, which cut the log up to a state that was not on disk yet:
/// its state is older than the cut.
async fn cut_too_far(cluster: &mut Cluster, id: NodeId) -> PathBuf {
    let dir = stop(cluster, id).await;
    let (state, aside) = (dir.join("state"), dir.join("aside"));
    copy(&state, &aside);
    let short = |settings: &mut Settings| settings.log_limit = SHORT;
    cluster.nodes.push(Node::start_with(&cluster.net, id.0, &dir, Planted::NONE, short).await);
    let node = cluster.node(id).metadata.clone();
    node.read(LONG).await.expect("a quorum");
    until_cut(&node, &[&node]).await;
    drop(node);
    stop(cluster, id).await;
    std::fs::remove_dir_all(&state).expect("removed");
    std::fs::rename(&aside, &state).expect("put back");
    dir
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_log_was_cut_too_far_starts_with_the_state_of_another() {
    let mut cluster = Cluster::with(3, |settings| settings.log_limit = SHORT).await;
    let leader = cluster.leader().await;
    let id = cluster.nodes.iter().map(|node| node.id).find(|id| *id != leader).expect("a follower");
    let dir = cut_too_far(&mut cluster, id).await;
    let back = Node::start(&cluster.net, id.0, &dir, Planted::NONE).await;
    let index = back.metadata.propose("test", tick(7)).await.expect("it is a member as before").index;
    let other = cluster.nodes[0].metadata.clone();
    eventually("both have it", || *other.applied().borrow() >= index).await;
    let (ours, theirs) = (back.metadata.read(LONG).await, other.read(LONG).await);
    let hash =
        |view: &trow_raft_state::View| (view.state_hash().expect("readable"), view.time().expect("readable"));
    assert_eq!(hash(&ours.expect("a quorum")), hash(&theirs.expect("a quorum")));
    back.stop().await;
    drop(other);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_whose_log_was_cut_too_far_says_what_to_do() {
    let mut cluster = Cluster::with(1, |settings| settings.log_limit = SHORT).await;
    let dir = cut_too_far(&mut cluster, NodeId(1)).await;
    let Err(error) = Metadata::open(Settings::single_node(NodeId(1), &dir)).await else {
        panic!("it started")
    };
    assert!(matches!(error, OpenError::LogGap { .. }), "{error}");
    assert!(error.to_string().contains("keep the data directory, and restore a backup"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_log_is_cut_in_steps_so_that_consensus_goes_on_between_them() {
    let cluster = Cluster::new(1).await;
    let node = &cluster.nodes[0].metadata;
    for _ in 0..50 {
        let ticks = (0..200).map(|_| node.propose("test", tick(1)));
        futures::future::try_join_all(ticks).await.expect("applied");
    }
    let last = *node.applied().borrow();
    let mut ends = std::collections::BTreeSet::new();
    let watch = async {
        while ends.last().is_none_or(|end| *end < last) {
            ends.insert(node.metrics().purged);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let cut = tokio::time::timeout(LONG, async { tokio::join!(watch, node.purge_history_through(last)).1 });
    cut.await.expect("it ends").expect("the log is cut");
    assert!(ends.range(1..last).next().is_some(), "it began at {ends:?}");
    cluster.stop().await;
}
