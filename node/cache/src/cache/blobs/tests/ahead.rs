//! Ranges that are far ahead of a download.

use std::ops::Range;

use bytes::Bytes;
use tokio::sync::watch;
use trow_blobs::testing::harness::{content, read, soon};
use trow_raft_types::Digest;

use super::cluster::*;

const SIZE: u64 = 12 * MIB as u64;

/// Adds a blob whose whole download stops after `sent` bytes.
fn held(cluster: &Cluster, seed: u64, sent: usize, ranges: bool) -> (Bytes, Digest, watch::Sender<usize>) {
    let bytes = content(seed, SIZE as usize);
    let gate = cluster.upstream.has(&bytes, |given| (given.ranges, given.holds_ranges) = (ranges, false));
    gate.send(sent).unwrap();
    (bytes.clone(), cluster.list(&bytes, bytes.len()), gate)
}

fn part(bytes: &Bytes, range: Range<u64>) -> &[u8] {
    &bytes[range.start as usize..range.end as usize]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_footer_and_an_index_are_served_by_every_node_while_the_download_waits() {
    let cluster = Cluster::new(3).await;
    // Nothing at all has arrived of the second blob, as if its download were queued.
    for (seed, sent) in [(1, MIB), (2, 0)] {
        let (bytes, digest, gate) = held(&cluster, seed, sent, true);
        for range in [SIZE - 51..SIZE, SIZE - 300_000..SIZE - 51] {
            let through = async |node| read(cluster.part(node, &digest, range.clone()).await).await.0;
            for got in soon(futures::future::join_all((1..=3).map(through))).await {
                assert!(got == part(&bytes, range.clone()), "{range:?}");
            }
        }
        gate.send(usize::MAX).unwrap();
        cluster.until_held_by(&digest, 2).await;
        assert_eq!(cluster.upstream.gets(&bytes).iter().filter(|from| **from == 0).count(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_ranges_continue_from_the_download_once_their_share_is_used() {
    let cluster = Cluster::new(1).await;
    let (bytes, digest, gate) = held(&cluster, 3, MIB, true);
    let (range, share) = (SIZE / 3..SIZE, SIZE / 100 * 40);
    let mut first = cluster.part(1, &digest, range.clone()).await;
    let mut got = take(&mut first, share as usize).await;
    let second = cluster.part(1, &digest, range.clone()).await;
    let footer = soon(read(cluster.part(1, &digest, SIZE - 51..SIZE).await)).await.0;
    assert!(footer == part(&bytes, SIZE - 51..SIZE));
    gate.send(usize::MAX).unwrap();
    got.extend(read(first).await.0);
    assert!(got == part(&bytes, range.clone()) && read(second).await.0 == got);
    assert_eq!(cluster.upstream.gets(&bytes), [0, range.start, range.start + (4 << 20), SIZE - 51]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upstream_that_ignores_ranges_gets_only_one_request_for_a_range() {
    let cluster = Cluster::new(1).await;
    let (bytes, digest, gate) = held(&cluster, 4, MIB, false);
    let footers =
        [cluster.part(1, &digest, SIZE - 51..SIZE).await, cluster.part(1, &digest, SIZE - 51..SIZE).await];
    gate.send(usize::MAX).unwrap();
    for footer in footers {
        assert!(read(footer).await.0 == part(&bytes, SIZE - 51..SIZE));
    }
    assert_eq!(cluster.upstream.gets(&bytes), [0, SIZE - 51]);
}

#[tokio::test(flavor = "multi_thread")]
async fn small_ranges_wait_for_the_download_after_64_requests() {
    let cluster = Cluster::new(1).await;
    let (bytes, digest, gate) = held(&cluster, 5, MIB, true);
    let mut parts = Vec::new();
    for start in (SIZE / 2..).step_by(10_000).take(70) {
        parts.push((cluster.part(1, &digest, start..start + 100).await, start..start + 100));
    }
    gate.send(usize::MAX).unwrap();
    for (body, range) in parts {
        assert!(read(body).await.0 == part(&bytes, range));
    }
    assert_eq!(cluster.upstream.gets(&bytes).len(), 1 + 64);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_ranges_leave_the_upstreams_connections_to_other_blobs() {
    let cluster = Cluster::new(1).await;
    let bytes = content(6, SIZE as usize);
    let gate = cluster.upstream.has(&bytes, |_| ());
    gate.send(MIB).unwrap();
    let digest = cluster.list(&bytes, bytes.len());
    let _whole = cluster.open(1, &digest).await.unwrap();
    let ranges = futures::future::join_all((0..40).map(|_| cluster.part(1, &digest, SIZE - 100_000..SIZE)));
    let other = async {
        while cluster.upstream.gets(&bytes).len() < 1 + 3 {
            tokio::task::yield_now().await;
        }
        let other = content(7, 1000);
        assert!(read(cluster.open(1, &cluster.has(&other)).await.unwrap()).await.0 == other);
        assert_eq!(cluster.upstream.gets(&bytes).len(), 1 + 3);
        gate.send(usize::MAX).unwrap();
    };
    tokio::join!(ranges, soon(other));
}
