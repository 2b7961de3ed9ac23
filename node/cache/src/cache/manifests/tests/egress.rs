//! An upstream that one node cannot reach, or that no node can use.

use std::net::SocketAddr;
use std::time::Instant;

use serde_json::json;
use tokio::net::{TcpSocket, TcpStream};
use trow_api_oci::upstreams::PullError;
use trow_raft_types::{Digest, NodeId};

use super::fake::{Mood, image};
use super::world::{World, name, soon, until};
use crate::cache::egress_watch::EgressWatch;

/// Restarts the nodes, and gives `node` a route to the upstream that rejects connections until it is repaired.
fn break_egress(world: &mut World, node: u64) -> TcpSocket {
    let route = TcpSocket::new_v4().unwrap();
    route.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let endpoint = format!("http://{}", route.local_addr().unwrap()).parse().ok();
    world.roll_out(&[node], |settings| {
        settings.hosts.values_mut().for_each(|host| host.endpoint.clone_from(&endpoint))
    });
    route
}

fn repair(route: TcpSocket, upstream: SocketAddr) {
    let listener = route.listen(16).unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(upstream).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
}

fn watch(world: &World, node: u64) -> EgressWatch {
    let node = world.node(node);
    EgressWatch { registries: node.registries.clone(), ring: node.ring.clone(), peers: node.peers.clone() }
}

fn defers(world: &World, node: u64) -> bool {
    world.nodes[&NodeId(node)].registries.defers_to_peers(name("app").host())
}

#[tokio::test]
async fn one_other_node_fetches_what_the_fetcher_cannot_reach() {
    let mut world = World::new().await;
    let (made, (fetcher, _)) = (image(&["config"]), world.fetcher("app"));
    world.upstream.has("app", "1", &made);
    world.upstream.lists("app/tags/list", &json!({ "name": "app", "tags": ["1", "2"] }));
    let _route = break_egress(&mut world, fetcher);
    for node in [1, 2, 3] {
        assert_eq!(world.get(node, "app", "1").await.unwrap().bytes, Some(made.bytes.clone()));
    }
    assert_eq!(world.upstream.asked().len(), 2, "one HEAD and one GET: {:?}", world.upstream.asked());

    world.recorded("app", "1", &made).await;
    for node in [1, 2, 3] {
        let tags = soon(world.lists(node).tags(&name("app"), None, None)).await.unwrap();
        assert_eq!(tags.stale, None, "the cached list is incomplete");
    }
}

#[tokio::test]
async fn a_cached_tag_follows_the_upstream_although_its_fetcher_cannot_reach_it() {
    let mut world = World::new().await;
    let (old, new, (fetcher, other)) = (image(&["old"]), image(&["new"]), world.fetcher("app"));
    world.upstream.has("app", "1", &old);
    world.get(other, "app", "1").await.unwrap();
    world.recorded("app", "1", &old).await;
    let _route = break_egress(&mut world, fetcher);
    world.upstream.has("app", "1", &new);

    world.get(other, "app", "1").await.unwrap();
    world.recorded("app", "1", &new).await;
    assert_eq!(world.get(other, "app", "1").await.unwrap().digest, new.digest);
}

#[tokio::test]
async fn a_node_defers_to_its_peers_until_a_probe_reaches_the_upstream() {
    let mut world = World::new().await;
    let (fetcher, other) = world.fetcher("app");
    world.upstream.has("app", "1", &image(&["config"]));
    let route = break_egress(&mut world, fetcher);
    tokio::spawn(watch(&world, fetcher).run());
    world.get(other, "app", "1").await.unwrap();
    until(|| defers(&world, fetcher)).await;
    world.passes(300);
    for node in [1, 2, 3] {
        assert_eq!(world.get(node, "app", "1").await.unwrap().stale, None);
    }

    repair(route, world.upstream.address);
    until(|| !defers(&world, fetcher)).await;
    assert_eq!(world.nodes[&NodeId(fetcher)].registries.egress().problems(), []);
}

#[tokio::test]
async fn an_upstream_that_limits_all_nodes_gets_one_more_request_and_no_fetcher_moves() {
    let world = World::new().await;
    for repo in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        assert!(matches!(world.head(1, repo, "1").await, Err(PullError::NotFound)));
    }
    let before = world.upstream.asked().len();
    world.upstream.mood(Mood::Fails(429));
    for node in [1, 2, 3, 1] {
        let pulled = world.get(node, "app", "1").await;
        assert!(matches!(pulled, Err(PullError::Unavailable { .. })), "{pulled:?}");
    }
    for node in [1, 2, 3] {
        watch(&world, node).compare_with_peers().await;
        assert!(!defers(&world, node));
    }
    assert_eq!(world.upstream.asked().len() - before, 2);
}

#[tokio::test]
async fn a_failed_download_is_local_only_once_another_node_has_downloaded_the_same_blob() {
    let world = World::new().await;
    let ((fetcher, other), app) = (world.fetcher("app"), name("app"));
    let (egress, blob) = (|node| world.node(node).registries.egress(), Digest::sha256(b"layer"));
    egress(other).record_stall(app.host(), "stalled".into(), Instant::now());
    egress(other).record_failed_download(app.host(), blob);
    assert!(matches!(world.head(1, "app", "1").await, Err(PullError::NotFound)));

    for (downloaded, is_local) in [(Digest::sha256(b"another layer"), false), (blob, true)] {
        egress(fetcher).record_download(app.host(), downloaded, 1 << 20);
        watch(&world, other).compare_with_peers().await;
        assert_eq!(defers(&world, other), is_local);
    }
}
