//! What can be done with a store before it is completely open.

use std::fs;
use std::time::Duration;

use bytes::Bytes;
use trow_raft_types::{Digest, Planted};

use super::{content, open, path, put, read};
use crate::store::{Store, blocking};

#[tokio::test]
async fn a_store_is_read_before_it_is_finished_and_promises_nothing_until_then() {
    let dir = tempfile::tempdir().unwrap();
    let (bytes, other) = (content(5000), content(300));
    let (digest, new) = (Digest::sha256(&bytes), Digest::sha256(&other));
    let _ = put(&open(dir.path()), &bytes).await;
    fs::write(dir.path().join("staging/7"), b"left by an earlier process").unwrap();

    let store = Store::begin_opening(dir.path(), Planted::NONE).unwrap();
    assert!((0..=u8::MAX).all(|bucket| !store.is_counted(bucket)), "the start looked at the files");
    assert_eq!(store.size_of(&digest), Some(5000));
    assert_eq!(read(&store, &digest, None).await.0, bytes);
    let mut staged = store.stage(None).unwrap();
    staged.write(other.clone()).await.unwrap();
    let confirmed = tokio::spawn({
        let store = store.clone();
        async move { store.confirm(&digest).await.unwrap() }
    });
    let held = tokio::spawn(async move { staged.persist(&new).await.unwrap() });
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(!confirmed.is_finished() && !held.is_finished(), "a promise before the disk was synced");

    let rest = store.clone();
    blocking(move || rest.finish_opening()).await;
    assert_eq!(confirmed.await.unwrap().unwrap().size, 5000);
    assert_eq!(held.await.unwrap().size, 300);
    assert_eq!(fs::read(path(dir.path(), &new)).unwrap(), other);
    assert_eq!(fs::read_dir(dir.path().join("staging")).unwrap().count(), 0);
    // A blob that came before the counting is counted once.
    for bucket in 0..=u8::MAX {
        store.count_bytes(bucket, |_| None).unwrap();
    }
    assert_eq!(store.disk().blobs, 5300);
}

#[tokio::test]
async fn what_is_cached_is_not_judged_by_before_the_index_was_read() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = Bytes::from_static(b"cached");
    let digest = Digest::sha256(&bytes);
    let store = open(dir.path());
    let mut staged = store.stage(None).unwrap();
    staged.write(bytes).await.unwrap();
    staged.cache(&digest).await.unwrap();
    drop(store);

    let store = Store::begin_opening(dir.path(), Planted::NONE).unwrap();
    assert!(!store.cached().is_complete(), "removal would take it for garbage");
    let rest = store.clone();
    blocking(move || rest.finish_opening()).await;
    store.indexed().await;
    assert!(store.cached().is_complete() && store.cached().contains(&digest));
}
