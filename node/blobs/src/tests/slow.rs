//! A mirror with a slow disk is given up, but only for one that can take its place.

use trow_api_admin::types::node::PeerSpeed;
use trow_api_oci::Blobs as _;
use trow_raft_types::Digest;

use crate::testing::harness::{Nodes, body, content, id, repo, soon};

/// Pushes a blob through the first of three nodes. Its mirror turns slow after the upload began; if `is_full`, the
/// third node has no room. Returns whether the slow one and whether the third is among those that hold the blob.
async fn push_beside_a_slow_mirror(is_full: bool) -> (bool, bool) {
    let (nodes, bytes) = (Nodes::new(3).await, content(1, 20_000));
    let (home, digest) = (nodes.blobs(1), Digest::sha256(&bytes));
    let token = home.start(&repo(), None).await.unwrap();
    let mirror = nodes.where_is(&token)[1];
    let third = 5 - mirror;
    nodes.net.slow(mirror);
    nodes.store(third).space().set_full(is_full);
    home.inner
        .local
        .peers
        .disks()
        .set([(id(mirror), PeerSpeed { behind: true, ..PeerSpeed::default() })].into());
    soon(home.finish(&repo(), &token, &digest, None, body(&bytes), "test")).await.unwrap();
    let holders = nodes.holders(&digest);
    assert!(nodes.is_linked(&digest) && holders.contains(&1));
    (holders.contains(&mirror), holders.contains(&third))
}

#[tokio::test]
async fn another_member_takes_the_place_of_a_mirror_that_turns_slow() {
    assert_eq!(push_beside_a_slow_mirror(false).await, (false, true));
}

#[tokio::test]
async fn a_slow_mirror_is_waited_for_if_no_other_member_has_room() {
    assert_eq!(push_beside_a_slow_mirror(true).await, (true, false));
}
