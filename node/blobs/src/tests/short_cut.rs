//! The last request of a small upload, which takes one round trip to the mirror if all goes well.

use futures::{StreamExt as _, stream};
use trow_api_oci::{Blobs as _, UploadError, UploadToken};
use trow_raft_types::Digest;

use crate::testing::harness::*;

/// The paths that were asked for since the last call.
fn asked(nodes: &Nodes) -> Vec<String> {
    let requests = std::mem::take(&mut *nodes.net.requests.lock());
    requests.iter().map(|request| request.split([' ', '?']).nth(3).unwrap().to_owned()).collect()
}

async fn finish(
    nodes: &Nodes,
    token: &UploadToken,
    whole: &bytes::Bytes,
    from: usize,
) -> Result<Digest, UploadError> {
    let digest = Digest::sha256(whole);
    soon(nodes.blobs(1).finish(&repo(), token, &digest, None, body(&whole.slice(from..)), "test")).await?;
    assert!(nodes.is_linked(&digest));
    for holder in nodes.holders(&digest) {
        assert_eq!(std::fs::read(nodes.file(holder, &digest)).unwrap(), *whole);
    }
    Ok(digest)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_blob_is_on_two_disks_after_one_request_to_its_mirror() {
    let nodes = Nodes::new(3).await;
    for (length, patched) in [(0, 0), (4096, 0), (4097, 4097), (5000, 100), (64 << 10, 0)] {
        let bytes = content(length as u64, length);
        let mut token = nodes.blobs(1).start(&repo(), None).await.unwrap();
        if patched > 0 {
            (token, _) =
                nodes.blobs(1).append(&repo(), &token, None, body(&bytes.slice(..patched))).await.unwrap();
        }
        asked(&nodes);
        let digest = finish(&nodes, &token, &bytes, patched).await.unwrap();
        assert_eq!(asked(&nodes), ["/mirror/hold"], "{length} bytes");
        assert_eq!(nodes.holders(&digest), nodes.where_is(&token));
        finish(&nodes, &token, &bytes, patched).await.expect("the last request may come again");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_that_is_gone_is_replaced() {
    let nodes = Nodes::new(3).await;
    let token = nodes.blobs(1).start(&repo(), None).await.unwrap();
    let mirror = nodes.where_is(&token)[1];
    nodes.net.down(mirror);
    let digest = finish(&nodes, &token, &content(1, 4096), 0).await.unwrap();
    assert_eq!(nodes.holders(&digest), [1, 5 - mirror]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_mirror_is_asked_again_if_its_reply_is_lost() {
    let nodes = Nodes::new(2).await;
    let token = nodes.blobs(1).start(&repo(), None).await.unwrap();
    nodes.net.lose_next_reply(2);
    let digest = finish(&nodes, &token, &content(6, 4096), 0).await.unwrap();
    assert_eq!(nodes.holders(&digest), [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_any_mirror_nothing_is_acknowledged_and_the_upload_stays_open() {
    let (nodes, bytes) = (Nodes::new(3).await, content(2, 4096));
    let token = nodes.blobs(1).start(&repo(), None).await.unwrap();
    (2..=3).for_each(|node| nodes.net.down(node));
    let refused = finish(&nodes, &token, &bytes, 0).await;
    assert!(matches!(refused, Err(UploadError::Unavailable(_))), "{refused:?}");
    assert!(!nodes.is_linked(&Digest::sha256(&bytes)));
    assert!(nodes.blobs(1).progress(&repo(), &token).await.is_err(), "no mirror has the bytes");
    (2..=3).for_each(|node| nodes.net.up(node));
    assert_eq!(nodes.blobs(1).progress(&repo(), &token).await.unwrap().1, 4096);
    assert_eq!(nodes.holders(&finish(&nodes, &token, &bytes, 0).await.unwrap()).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_bytes_than_the_digest_says_are_held_nowhere() {
    let nodes = Nodes::new(3).await;
    let token = nodes.blobs(1).start(&repo(), None).await.unwrap();
    let digest = Digest::sha256(&content(3, 4096));
    let refused =
        nodes.blobs(1).finish(&repo(), &token, &digest, None, body(&content(4, 4096)), "test").await;
    assert!(matches!(refused, Err(UploadError::DigestMismatch)), "{refused:?}");
    assert!(nodes.holders(&digest).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_came_before_a_short_body_broke_off_is_kept() {
    let (nodes, bytes) = (Nodes::new(3).await, content(5, 4096));
    let token = nodes.blobs(1).start(&repo(), None).await.unwrap();
    let broken = body(&bytes.slice(..1000)).chain(stream::iter([Err(std::io::Error::other("gone"))]));
    let digest = Digest::sha256(&bytes);
    nodes.blobs(1).finish(&repo(), &token, &digest, None, Box::pin(broken), "test").await.unwrap_err();
    let (token, length) = nodes.blobs(2).progress(&repo(), &token).await.unwrap();
    assert_eq!(length, 1000);
    finish(&nodes, &token, &bytes, 1000).await.unwrap();
}
