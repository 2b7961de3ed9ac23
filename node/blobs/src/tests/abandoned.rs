//! Uploads whose client has disconnected.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use trow_api_oci::Blobs as _;
use trow_raft_types::Digest;

use super::super::UploadLimits;
use crate::testing::harness::*;

const SIZE: usize = 400_000;

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    soon(poll).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_displaces_a_cut_off_upload_on_every_replica_but_not_a_paused_one() {
    let nodes = Nodes::with_limits(2, UploadLimits { max_bytes: 5 * SIZE as u64 / 2, ..LIMITS }).await;
    let (blobs, bytes) = (nodes.blobs(1), content(1, SIZE));
    let paused = blobs.start(&repo(), None).await.unwrap();
    let (paused, _) = blobs.append(&repo(), &paused, None, body(&bytes)).await.unwrap();
    let token = blobs.start(&repo(), None).await.unwrap();
    let broken = body(&bytes).chain(stream::once(async { Err(std::io::Error::other("gone")) }));
    assert!(blobs.append(&repo(), &token, None, Box::pin(broken)).await.is_err());

    // The replica is notified in the background.
    until(async || nodes.push(2, &content(2, SIZE)).await.is_ok()).await;
    assert!(blobs.progress(&repo(), &token).await.is_err());
    blobs.finish(&repo(), &paused, &Digest::sha256(&bytes), None, empty(), "test").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_drops_an_upload_whose_request_was_dropped() {
    let (nodes, repo) = (Nodes::new(2).await, repo());
    let token = nodes.blobs(1).start(&repo, None).await.unwrap();
    let endless = Box::pin(body(&content(1, SIZE)).chain(stream::pending()));
    tokio::select! {
        ended = nodes.blobs(1).append(&repo, &token, None, endless) => panic!("{ended:?}"),
        () = until(async || nodes.blobs(2).stats().bytes > 0) => {}
    }
    for node in [1, 2] {
        nodes.store(node).space().set_full(true);
        until(async || nodes.store(node).stage(None).is_err() && nodes.blobs(node).stats().bytes == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_was_told_to_retry_is_kept_unless_it_can_never_fit() {
    let nodes = Nodes::with_limits(1, UploadLimits { max_bytes: SIZE as u64, ..LIMITS }).await;
    let blobs = nodes.blobs(1);
    let upload = async |size| {
        let token = blobs.start(&repo(), None).await.unwrap();
        blobs.append(&repo(), &token, None, body(&content(1, size))).await.is_ok()
    };
    assert_eq!([upload(2 * SIZE).await, upload(SIZE / 2).await, upload(SIZE).await], [false, true, false]);
    assert_eq!(nodes.store(1).space().drop_abandoned_uploads(&|| true).files, 0);
}
