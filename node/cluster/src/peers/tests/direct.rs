//! Direct connections, from a node that is no member of consensus: what it asks is refused, and that is an answer.

use prost::Message as _;
use tonic::Code;
use tonic::metadata::MetadataMap;
use trow_raft_consensus::metadata::DirectConnection;
use trow_raft_consensus::proto::raft::direct_call::Call;
use trow_raft_consensus::proto::raft::direct_reply::Reply;
use trow_raft_consensus::proto::raft::{DirectCall, Failure, ReadIndexRequest};

use super::super::direct::PREFACE;
use super::forged::{BOUND, Scene};
use super::*;

async fn until<T>(mut look: impl FnMut() -> Option<T>) -> T {
    let found = async {
        loop {
            match look() {
                Some(found) => return found,
                None => tokio::time::sleep(Duration::from_millis(2)).await,
            }
        }
    };
    tokio::time::timeout(BOUND, found).await.expect("it happens")
}

fn take(from: &Node, to: &Node) -> Option<DirectConnection> {
    from.peers.direct()(to.member.id)
}

fn read() -> Call {
    Call::ReadIndex(ReadIndexRequest::default())
}

async fn rejection(connection: DirectConnection) -> String {
    let Reply::Failure(Failure { code, message }) = connection(read(), MetadataMap::new()).await.unwrap()
    else {
        panic!("a read is confirmed to a node that is no member");
    };
    assert_eq!(Code::from(code), Code::PermissionDenied, "{message}");
    message
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_is_opened_in_the_background_and_then_used_again_and_again() {
    let Scene { member, victim, .. } = &Scene::new().await;
    assert!(take(member, victim).is_none(), "the first call does not wait");
    assert_eq!(rejection(until(|| take(member, victim)).await).await, "not a member");
    let sent = || member.peers.traffic().bytes(Kind::Raft, Direction::Out);
    let before = sent();
    for _ in 0..20 {
        rejection(take(member, victim).expect("it is free again")).await;
    }
    assert!(sent() > before, "they count as consensus");
    assert_eq!(victim.peers.traffic().bytes(Kind::Raft, Direction::In), sent());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_removed_is_refused_on_a_connection_that_is_open() {
    let Scene { member, victim, .. } = &Scene::new().await;
    let connection = until(|| take(member, victim)).await;
    victim.peers.0.local.table.set_members(&[], &BTreeSet::new(), |_| true);
    assert!(rejection(connection).await.contains("removed"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_call_without_its_reply_no_connection_is_given() {
    let Scene { member, victim, .. } = &Scene::new().await;
    let (one, other) = (until(|| take(member, victim)).await, until(|| take(member, victim)).await);
    rejection(other).await;
    drop(one(read(), MetadataMap::new()));
    assert!(take(member, victim).is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_to_a_peer_that_has_stopped_fail_as_unavailable() {
    let Scene { member, victim, .. } = &Scene::new().await;
    let mut connection = Some(until(|| take(member, victim)).await);
    victim.closing.cancel();
    let stopped = Instant::now();
    // It may answer a last one.
    while let Some(call) = connection {
        assert!(stopped.elapsed() < BOUND, "it goes on answering");
        if let Err(failed) = call(read(), MetadataMap::new()).await {
            assert_eq!(failed.code(), Code::Unavailable);
        }
        connection = take(member, victim);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_earlier_version_gets_no_direct_call_and_is_not_asked_each_time() {
    let world = World::new();
    let (node, earlier) = (world.node("a", Some(ONE)).await, world.node("b", Some(ONE)).await);
    node.knows(&earlier);
    earlier.knows(&node);
    let began = Instant::now();
    let bytes = |direction| node.peers.traffic().bytes(Kind::Raft, direction);
    until(|| {
        assert!(take(&node, &earlier).is_none());
        (bytes(Direction::In) > 0).then_some(())
    })
    .await;
    for _ in 0..20 {
        assert!(take(&node, &earlier).is_none());
        assert_eq!(node.get(&earlier, "/who").await.unwrap().0, StatusCode::OK);
    }
    let asked = bytes(Direction::Out) / PREFACE.len() as u64;
    assert!(asked <= 1 + began.elapsed().as_secs() / 5, "{asked} times");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bytes_that_are_no_call_end_the_connection_alone() {
    let scene = Scene::new().await;
    let frame = |claimed: usize, bytes: &[u8]| [PREFACE, &(claimed as u32).to_be_bytes()[..], bytes].concat();
    assert_eq!(scene.say(b"direct/2").await, b"");
    for bytes in [
        frame(u32::MAX as usize, b"x"),
        frame((16 << 20) + 1, b"x"),
        frame(2, &[0x0f, 0]),
        frame(4000, &[0x0b; 4000]),
    ] {
        assert_eq!(scene.say(&bytes).await, PREFACE);
    }
    // A call of a later version is answered, and so is what comes before bytes that make no sense.
    let later = DirectCall::default().encode_to_vec();
    let answer = scene.say(&[frame(later.len(), &later), vec![0xff; 4]].concat()).await;
    assert!(String::from_utf8_lossy(&answer).contains("does not support the call"), "{answer:?}");
    scene.goes_on().await;
}
