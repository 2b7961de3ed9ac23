//! Schedules of `docs/development/protocol.md` that need several nodes: a read that joins a round too late to see
//! a write (H3), an entry that cannot travel (C7), a retry that arrives after its successor (H10).
//!
//! Each must hold under our rules, and be violated under the naive rule that is planted.

use std::time::Duration;

use tokio::task::JoinHandle;
use trow_raft_consensus::proto::raft as pb;
use trow_raft_consensus::proto::raft::raft_client::RaftClient;
use trow_raft_consensus::{ProposeError, Settings};

use crate::common::net::Fault;
use crate::common::{Cluster, Node, eventually, long_timers, push, repo, tick};
#[cfg(debug_assertions)]
use trow_raft_types::Variant;
use trow_raft_types::{Digest, NodeId, Planted};

const LONG: Duration = Duration::from_secs(10);
/// How long a follower may take to receive and apply 24 MiB.
const CATCH_UP: Duration = Duration::from_secs(30);

fn tagged(node: &Node) -> Option<Digest> {
    let view = node.metadata.local();
    view.tag(&repo("r"), &"t".parse().expect("a tag")).expect("readable").map(|row| row.digest)
}

/// Lets a follower begin a read whose reply is held back. Returns the leader, the follower and the read.
async fn read_with_held_reply(cluster: &Cluster) -> (NodeId, &Node, JoinHandle<bool>) {
    for _ in 0..10 {
        let leader = cluster.leader().await;
        let follower = cluster.nodes.iter().find(|node| node.id != leader).expect("a follower");
        for other in &cluster.nodes {
            cluster.net.fault(follower.id, other.id, "ReadIndex", Fault::ReplyHeld);
        }
        let (metadata, hits) = (follower.metadata.clone(), cluster.net.hits());
        let read = tokio::spawn(async move { metadata.read(LONG).await.is_ok() });
        eventually("a round is under way", || cluster.net.hits() > hits || read.is_finished()).await;
        if !read.is_finished() {
            return (leader, follower, read);
        }
        // It was elected meanwhile, and had nobody to ask.
        cluster.net.heal();
    }
    panic!("no node stays a follower");
}

/// A follower's read is sent at t1; its reply is late. A write is acknowledged meanwhile, which
/// the follower does not get. A read at t2 must see the write or fail.
async fn h3(planted: Planted) -> Result<(), String> {
    let cluster = Cluster::planted(3, planted).await;
    let (first, command) = push(1, 10);
    cluster.nodes[0].metadata.propose("test", command).await.expect("applied");
    eventually("all have the first", || cluster.nodes.iter().all(|node| tagged(node) == Some(first))).await;

    // A follower that is cut off from entries before it has asked stands for election on a busy machine, and asks nobody.
    let (leader, follower, early) = read_with_held_reply(&cluster).await;
    let others = || cluster.nodes.iter().filter(|node| node.id != follower.id);
    others().for_each(|other| cluster.net.fault(other.id, follower.id, "Append", Fault::Refused));
    let (second, command) = push(2, 10);
    cluster.node(leader).metadata.propose("test", command).await.expect("applied by the others");
    let metadata = follower.metadata.clone();
    let late = tokio::spawn(async move { metadata.read(Duration::from_millis(800)).await });
    tokio::time::sleep(Duration::from_millis(50)).await;
    cluster.net.lift("ReadIndex");
    let late = late.await.expect("no panic");
    let seen = late.ok().map(|view| view.tag(&repo("r"), &"t".parse().expect("a tag")).expect("readable"));
    cluster.net.heal();
    early.await.expect("no panic");
    cluster.stop().await;
    match seen {
        None => Ok(()),
        Some(Some(row)) if row.digest == second => Ok(()),
        Some(row) => Err(format!("a read after the acknowledged write of {second} saw {row:?}")),
    }
}

/// A follower misses more bytes than one message may have, and an entry above every limit is
/// proposed. Writes must go on, and the follower must catch up.
async fn c7(planted: Planted) -> Result<(), String> {
    let configure = |settings: &mut Settings| {
        settings.planted = planted;
        long_timers(settings);
    };
    let mut cluster = Cluster::with(3, configure).await;
    let leader = cluster.leader().await;
    let position = cluster.nodes.iter().position(|node| node.id != leader).expect("a follower");
    let away = cluster.nodes.remove(position).stop_and_return().await;
    let metadata = cluster.node(leader).metadata.clone();
    for fill in 0..6 {
        metadata.propose("test", push(fill, 4 << 20).1).await.expect("within the limits");
    }
    let back = Node::start_with(&cluster.net, away.0, &cluster.dir(away.0), planted, configure).await;
    let target = *metadata.applied().borrow();
    let mut applied = back.metadata.applied();
    let caught_up = tokio::time::timeout(CATCH_UP, applied.wait_for(|applied| *applied >= target)).await;
    if !caught_up.is_ok_and(|applied| applied.is_ok()) {
        back.stop().await;
        cluster.stop().await;
        return Err("a follower that missed 24 MiB never catches up".into());
    }
    let large = tokio::time::timeout(LONG, metadata.propose("test", push(9, 17 << 20).1)).await;
    let after = tokio::time::timeout(LONG, metadata.propose("test", tick(1))).await;
    back.stop().await;
    cluster.stop().await;
    match (large, after) {
        (Ok(Err(ProposeError::TooLarge(_))), Ok(Ok(_))) => Ok(()),
        (large, after) => Err(format!("the large entry: {large:?}; the write after it: {after:?}")),
    }
}

/// D1 is applied and the reply lost; D2 is acknowledged; the retry of D1 arrives.
async fn h10(planted: Planted) -> Result<(), String> {
    let cluster = Cluster::planted(3, planted).await;
    let leader = cluster.leader().await;
    let follower = cluster.nodes.iter().find(|node| node.id != leader).expect("a follower");
    cluster.net.fault(follower.id, leader, "Propose", Fault::ReplyHeld);
    let ((one, first), (two, second)) = (push(1, 10), push(2, 10));
    let metadata = follower.metadata.clone();
    let retried = tokio::spawn(async move { metadata.propose("test", first).await });
    eventually("D1 is applied", || tagged(cluster.node(leader)) == Some(one)).await;
    let acknowledged =
        cluster.node(leader).metadata.propose("test", second).await.expect("D2 is acknowledged");
    // The held reply is lost for good; the follower tries again under the same number.
    cluster.net.lose_held();
    retried.await.expect("no panic").expect("the retry has an outcome");
    let view = cluster.node(leader).metadata.read(LONG).await.expect("a quorum");
    let row = view.tag(&repo("r"), &"t".parse().expect("a tag")).expect("readable").expect("it is there");
    drop(view);
    cluster.stop().await;
    if row.digest != two {
        return Err(format!("D2 was acknowledged at {}, the tag is back on D1", acknowledged.index));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn h3_a_read_joins_only_a_round_that_starts_after_it() {
    h3(Planted::NONE).await.unwrap();
}

/// Whether the leader of `count` nodes confirms a follower's read while no heartbeat gets through, if the follower says
/// that its vote is `terms_ahead` of the leader's. An earlier version says nothing.
async fn is_confirmed_without_heartbeats(count: u64, terms_ahead: Option<u64>) -> bool {
    let cluster = Cluster::new(count).await;
    let leader = cluster.leader().await;
    let follower = cluster.nodes.iter().find(|node| node.id != leader).expect("a follower");
    // From now on the lease runs, on which nothing may rest.
    cluster.node(leader).metadata.read(LONG).await.expect("a quorum");
    for (from, to) in cluster.nodes.iter().flat_map(|from| cluster.nodes.iter().map(|to| (from.id, to.id))) {
        // Nobody else can lead either.
        cluster.net.fault(from, to, "Append", Fault::Refused);
        cluster.net.fault(from, to, "PreVote", Fault::Refused);
    }
    let confirmed = match terms_ahead {
        Some(0) => follower.metadata.read(Duration::from_millis(250)).await.is_ok(),
        ahead => {
            let term = cluster.node(leader).metadata.leadership().term;
            let vote = ahead.map(|ahead| pb::Vote { term: term + ahead, node: leader.0, committed: true });
            let mut client =
                RaftClient::new(cluster.net.connect(follower.id)(leader).await.expect("it is up"));
            let reply = client.read_index(pb::ReadIndexRequest { vote }).await.expect("an answer");
            matches!(reply.into_inner().result, Some(pb::read_index_reply::Result::Index(_)))
        }
    };
    cluster.net.heal();
    cluster.stop().await;
    confirmed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn h3_a_follower_and_its_leader_confirm_a_read_among_three() {
    // On a busy machine the lease may be over before the read arrives, and then a round is needed.
    for _ in 0..8 {
        if is_confirmed_without_heartbeats(3, Some(0)).await {
            return;
        }
    }
    panic!("the leader always waits for a heartbeat");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn h3_they_do_not_among_five_or_without_the_same_vote() {
    for (count, terms_ahead) in [(5, Some(0)), (3, Some(1)), (3, None)] {
        assert!(!is_confirmed_without_heartbeats(count, terms_ahead).await, "{count} nodes, {terms_ahead:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c7_what_is_committed_can_always_travel() {
    c7(Planted::NONE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn h10_a_retry_is_applied_once() {
    h10(Planted::NONE).await.unwrap();
}

#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn h3_joining_a_sent_round_is_caught() {
    // On a busy machine the held round may time out before the write is acknowledged.
    for _ in 0..8 {
        if h3(Planted::new(Variant::H3JoinSentRound)).await.is_err() {
            return;
        }
    }
    panic!("the naive rule was not caught");
}

#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c7_unbounded_entries_are_caught() {
    c7(Planted::new(Variant::C7Unbounded)).await.unwrap_err();
}

#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn h10_a_retry_without_the_table_is_caught() {
    h10(Planted::new(Variant::H10NoOutcomeTable)).await.unwrap_err();
}
