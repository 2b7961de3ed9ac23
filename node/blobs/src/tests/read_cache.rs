//! Pulls of pushed blobs through the read cache.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::join_all;
use trow_api_oci::{Blobs as _, ByteStream};
use trow_raft_types::{Digest, Planted};

use crate::read::ReplicaSources;
use crate::read_cache::FillKey;
use crate::store::Store;
use crate::testing::harness::*;

const MIB: usize = 1 << 20;

async fn open(nodes: &Nodes, node: u64, bytes: &Bytes, range: Range<usize>) -> ByteStream {
    let (digest, range) = (Digest::sha256(bytes), range.start as u64..range.end as u64);
    soon(nodes.blobs(node).open(&digest, bytes.len() as u64, range)).await.unwrap()
}

async fn pull_range(nodes: &Nodes, node: u64, bytes: &Bytes, range: Range<usize>) {
    let (got, error) = read(open(nodes, node, bytes, range.clone()).await).await;
    assert!(
        error.is_none() && got == bytes[range],
        "through node {node}: {error:?} after {} bytes",
        got.len()
    );
}

/// Pulls the whole blob, and waits for the node's fill to end.
async fn pull(nodes: &Nodes, node: u64, bytes: &Bytes) {
    pull_range(nodes, node, bytes, 0..bytes.len()).await;
    soon(nodes.blobs(node).read_cache().wait_for_fills(&Digest::sha256(bytes))).await;
}

/// The receiver and the sender of each request for blob data so far.
fn transfers(nodes: &Nodes) -> Vec<(u64, u64)> {
    let number =
        |name: &str| *nodes.nodes.keys().find(|node| node.to_string() == name).map(|node| &node.0).unwrap();
    let requests = nodes.net.requests.lock();
    let gets = requests.iter().filter(|line| line.contains(" GET /blob/"));
    gets.map(|line| line.split(' ').collect::<Vec<_>>())
        .map(|words| (number(words[0]), number(words[1])))
        .collect()
}

/// Starts a cluster whose nodes 1 and 2 store a blob of `len` bytes.
async fn with_blob(count: u64, len: usize) -> (Nodes, Bytes, Digest) {
    let (nodes, bytes) = (Nodes::new(count).await, content(count, len));
    let digest = nodes.place(&bytes, &[1, 2]).await;
    (nodes, bytes, digest)
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_pulls_and_ranges_share_one_transfer_and_later_ones_need_none() {
    let (nodes, bytes, _) = with_blob(3, 3 * MIB + 17).await;
    let ranges = [0..bytes.len(), 0..bytes.len(), 5..MIB, 2 * MIB..bytes.len()];
    join_all(ranges.clone().map(|range| pull_range(&nodes, 3, &bytes, range))).await;
    pull(&nodes, 3, &bytes).await;
    nodes.net.down(1);
    nodes.net.down(2);
    join_all(ranges.map(|range| pull_range(&nodes, 3, &bytes, range))).await;
    assert_eq!(transfers(&nodes).len(), 1);
    let stats = nodes.blobs(3).read_cache().stats();
    assert_eq!((stats.misses, stats.hits + stats.shared, stats.bypassed), (1, 8, 0));
    assert_eq!(stats.copies.bytes, bytes.len() as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_just_missed_the_copy_of_a_finishing_fill_starts_no_second_transfer() {
    let (nodes, bytes, digest) = with_blob(3, MIB).await;
    let (cache, size) = (nodes.blobs(3).read_cache(), MIB as u64);
    let key = FillKey::pushed(digest, size);
    assert!(cache.open_complete(&key, 0..size).await.is_none());
    pull(&nodes, 3, &bytes).await;
    let sources = || ReplicaSources::new(nodes.blobs(3), digest, size);
    let opened = soon(cache.open_fill(&key, 0..size, sources)).await.unwrap().unwrap();
    assert!(read(opened.body).await.0 == bytes);
    assert_eq!((transfers(&nodes).len(), cache.stats().hits), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_a_rollout_each_node_receives_a_blob_once_and_sends_it_at_most_once() {
    let (nodes, bytes, _) = with_blob(9, 2 * MIB).await;
    // No transfer can finish before every node has a source.
    nodes.net.hold_blobs(true);
    let pulls = join_all((3..=9).chain(3..=9).map(|node| pull(&nodes, node, &bytes)));
    let release = async {
        until(|| transfers(&nodes).len() >= 7).await;
        nodes.net.hold_blobs(false);
    };
    tokio::join!(pulls, release);
    let (mut receivers, mut senders): (Vec<_>, Vec<_>) = transfers(&nodes).into_iter().unzip();
    receivers.sort_unstable();
    assert_eq!(receivers, [3, 4, 5, 6, 7, 8, 9]);
    senders.sort_unstable();
    assert!(senders.windows(2).all(|pair| pair[0] != pair[1]), "{senders:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blob_enters_a_zone_once() {
    let (nodes, bytes, _) = with_blob(6, MIB).await;
    (3..=6).for_each(|node| nodes.set_zone(node, "b"));
    join_all((3..=5).map(|node| pull(&nodes, node, &bytes))).await;
    pull(&nodes, 6, &bytes).await;
    let transfers = transfers(&nodes);
    assert_eq!(transfers.iter().filter(|(_, sender)| *sender <= 2).count(), 1, "{transfers:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_a_node_in_the_middle_of_a_chain_fails_no_pull_elsewhere() {
    let (nodes, bytes, _) = with_blob(6, 4 * MIB).await;
    nodes.net.hold_blobs(true);
    let pulls = [3, 4, 5, 6].map(|node| {
        let (blobs, digest, size) = (nodes.blobs(node).clone(), Digest::sha256(&bytes), bytes.len() as u64);
        tokio::spawn(async move { Some(read(blobs.open(&digest, size, 0..size).await.ok()?).await) })
    });
    until(|| transfers(&nodes).len() >= 4).await;
    let lost = transfers(&nodes).into_iter().map(|(_, sender)| sender).find(|sender| *sender > 2).unwrap();
    nodes.net.down_after(lost, MIB as u64);
    nodes.net.hold_blobs(false);
    for (node, pull) in (3..).zip(pulls).filter(|(node, _)| *node != lost) {
        let (got, error) = soon(pull).await.unwrap().unwrap();
        assert!(error.is_none() && got == bytes, "through node {node}: {error:?}");
    }
    assert!(transfers(&nodes).len() > 4, "no transfer was resumed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_fails_if_a_fill_served_wrong_bytes_and_ended_before_verifying_them() {
    let (nodes, bytes, digest) = with_blob(3, 4 * MIB).await;
    nodes.net.lies(1);
    nodes.net.down_after(1, 2 * MIB as u64);
    nodes.net.hang(2);
    let mut body = open(&nodes, 3, &bytes, 0..bytes.len()).await;
    let first = body.next().await.unwrap().unwrap();
    assert_ne!(first, bytes[..first.len()]);
    nodes.store(3).copies().remove(&digest);
    nodes.net.up(2);
    let (rest, error) = read(body).await;
    assert!(error.is_some() && first.len() + rest.len() < bytes.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_does_not_wait_for_a_fill_that_never_starts() {
    let (nodes, bytes, _) = with_blob(3, MIB).await;
    nodes.store(3).space().set_reserve_space(std::sync::Arc::new(|_, _| Box::pin(std::future::pending())));
    pull_range(&nodes, 3, &bytes, 0..bytes.len()).await;
    assert_eq!(nodes.blobs(3).read_cache().stats().bypassed, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_not_a_replica() {
    let (nodes, bytes, digest) = with_blob(3, MIB).await;
    pull(&nodes, 3, &bytes).await;
    assert!(nodes.store(3).copies().contains(&digest));
    assert_eq!(nodes.store(3).confirm(&digest).await.unwrap(), None);
    assert_eq!(nodes.blobs(1).locate(&digest).await.unwrap().0.len(), 2);
    assert_eq!(nodes.store(3).disk().blobs, 0);
}

#[tokio::test]
async fn opening_a_store_deletes_its_copies() {
    let (dir, bytes) = (tempfile::tempdir().unwrap(), content(1, MIB));
    let files = || std::fs::read_dir(dir.path().join("staging")).unwrap().count();
    let store = Store::open(dir.path(), Planted::NONE).unwrap();
    store.copies().set_capacity(1 << 30);
    let mut staged = store.stage_copy(&Digest::sha256(&bytes), MIB as u64).await.unwrap();
    staged.write(bytes).await.unwrap();
    staged.flush().await.unwrap();
    staged.keep_copy();
    drop(store);
    assert_eq!(files(), 1);
    let store = Store::open(dir.path(), Planted::NONE).unwrap();
    assert_eq!((files(), store.copies().stats().blobs), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_to_a_full_disk_evicts_a_copy_in_use_and_its_pull_continues() {
    let (nodes, bytes, _) = with_blob(3, 2 * MIB).await;
    pull(&nodes, 3, &bytes).await;
    let mut body = open(&nodes, 3, &bytes, 0..bytes.len()).await;
    let first = body.next().await.unwrap().unwrap();
    let file = std::fs::File::open(&nodes.copy_files(3)[0]).unwrap();
    nodes.store(3).space().set_full(true);
    assert!(nodes.store(3).stage(None).is_err());
    assert_eq!((file.metadata().unwrap().len(), nodes.copy_files(3).len()), (0, 0));
    let (rest, error) = read(body).await;
    assert!(error.is_none() && [&first[..], &rest].concat() == bytes, "{error:?}");
    pull(&nodes, 3, &bytes).await;
    assert_eq!(nodes.blobs(3).read_cache().stats().bypassed, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_deletes_complete_and_incomplete_copies() {
    let (nodes, bytes, digest) = with_blob(4, 2 * MIB).await;
    pull(&nodes, 3, &bytes).await;
    nodes.net.hold_blobs(true);
    let purge = async {
        until(|| nodes.copy_files(4).len() == 1).await;
        for node in [3, 4] {
            assert!(nodes.store(node).finish_purge(&digest).await.unwrap());
            assert!(nodes.copy_files(node).is_empty());
        }
        nodes.net.hold_blobs(false);
    };
    tokio::join!(pull(&nodes, 4, &bytes), purge);
    assert!(!nodes.store(4).copies().contains(&digest) && nodes.copy_files(4).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_or_a_scrub_deletes_a_corrupt_copy() {
    let (nodes, bytes, digest) = with_blob(4, 2 * MIB).await;
    for node in [3, 4] {
        pull(&nodes, node, &bytes).await;
    }
    for node in [3, 4] {
        let mut wrong = bytes.to_vec();
        wrong[MIB + 5] ^= 1;
        std::fs::write(&nodes.copy_files(node)[0], wrong).unwrap();
    }
    pull(&nodes, 3, &bytes).await;
    nodes.store(4).verify_copy(&digest, |_| async {}).await;
    for node in [3, 4] {
        assert_eq!((nodes.store(node).copies().stats().corrupt, nodes.copy_files(node).len()), (1, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sweep_deletes_copies_of_unlisted_blobs_and_of_local_replicas() {
    let (nodes, kept, _) = with_blob(3, MIB).await;
    let (unlisted, replicated) = (content(100, MIB), content(101, MIB));
    let mut staged = nodes.store(1).stage(None).unwrap();
    staged.write(unlisted.clone()).await.unwrap();
    staged.persist(&Digest::sha256(&unlisted)).await.unwrap();
    nodes.place(&replicated, &[1, 2]).await;
    for bytes in [&kept, &unlisted, &replicated] {
        pull(&nodes, 3, bytes).await;
    }
    nodes.place(&replicated, &[1, 3]).await;
    let copies = nodes.store(3).copies();
    assert_eq!(copies.all().len(), 3);
    nodes.blobs(3).read_cache().sweep(&copies.all()).unwrap();
    assert_eq!((copies.all(), nodes.copy_files(3).len()), (vec![Digest::sha256(&kept)], 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_small_range_does_not_transfer_the_whole_blob() {
    let (nodes, bytes, digest) = with_blob(3, 2 * MIB).await;
    pull_range(&nodes, 3, &bytes, MIB..MIB + 100).await;
    assert_eq!(nodes.blobs(3).read_cache().stats().bypassed, 1);
    pull_range(&nodes, 3, &bytes, MIB..2 * MIB).await;
    until(|| nodes.store(3).copies().contains(&digest)).await;
}

async fn until(condition: impl Fn() -> bool) {
    soon(async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}
