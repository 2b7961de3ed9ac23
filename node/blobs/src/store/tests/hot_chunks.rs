//! Chunks of blobs of a few MiB in memory.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use futures::TryStreamExt as _;
use trow_raft_types::Digest;

use super::super::hot_chunks::{BLOB_SIZE_MAX, FileVersion};
use super::super::{CHUNK, ReadError};
use super::{content, open, path, put, read};

#[tokio::test]
async fn a_blob_that_is_pulled_again_comes_from_memory_in_any_range_and_goes_with_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let (store, bytes) = (open(dir.path()), content(BLOB_SIZE_MAX as usize - 7));
    let (digest, chunks) = (Digest::sha256(&bytes), BLOB_SIZE_MAX / CHUNK as u64);
    put(&store, &bytes).await;
    // A part of a chunk is read first, and all of that chunk is kept.
    for range in [5..6, 0..bytes.len(), CHUNK - 1..2 * CHUNK + 1, bytes.len() - 1..bytes.len()] {
        let (got, error) = read(&store, &digest, Some(range.start as u64..range.end as u64)).await;
        assert!(error.is_none() && got == bytes[range.clone()], "{range:?}: {error:?}");
    }
    let stats = store.hot_chunks().stats();
    assert_eq!((stats.misses, stats.hits), (chunks, 5));
    assert!(store.unlink(&digest, |_| true).await.unwrap());
    assert_eq!(store.hot_chunks().stats().bytes, 0);
    assert!(matches!(read(&store, &digest, None).await.1, Some(ReadError::NotFound)));
}

#[tokio::test]
async fn a_download_that_outlasts_its_file_leaves_nothing_in_memory() {
    let dir = tempfile::tempdir().unwrap();
    let (store, bytes) = (open(dir.path()), content(3 * CHUNK));
    let digest = Digest::sha256(&bytes);
    put(&store, &bytes).await;
    let body = store.open_blob(&digest, None).await.unwrap();
    assert!(store.unlink(&digest, |_| true).await.unwrap());
    assert!(body.try_collect::<Vec<_>>().await.unwrap().concat() == bytes);
    assert_eq!(store.hot_chunks().stats().bytes, 0);
}

#[tokio::test]
async fn damage_to_the_file_is_noticed_although_its_chunks_are_in_memory() {
    let dir = tempfile::tempdir().unwrap();
    let (store, bytes) = (open(dir.path()), content(3 * CHUNK));
    let digest = Digest::sha256(&bytes);
    put(&store, &bytes).await;
    read(&store, &digest, None).await;
    assert!(store.hot_chunks().stats().bytes >= bytes.len() as u64);
    let path = path(dir.path(), &digest);
    let version = || FileVersion::of(&fs::metadata(&path).unwrap());
    let (sound, file) = (version(), File::options().write(true).open(&path).unwrap());
    // The clock of a file system may stand still for some milliseconds.
    let damage = |_| file.write_all_at(&[!bytes[CHUNK]], CHUNK as u64).is_ok() && version() != sound;
    assert!((0..1_000_000).any(damage));
    let (got, error) = read(&store, &digest, None).await;
    assert!(got == bytes[..CHUNK] && matches!(error, Some(ReadError::Corrupt { .. })), "{error:?}");
    assert_eq!((store.quarantined(), store.hot_chunks().stats().bytes), (1, 0));
}

#[tokio::test]
async fn neither_a_long_blob_nor_a_copy_for_another_node_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let (long, copied) = (content(BLOB_SIZE_MAX as usize + 1), content(2 * CHUNK));
    for bytes in [&long, &copied] {
        put(&store, bytes).await;
    }
    for _ in 0..2 {
        assert!(read(&store, &Digest::sha256(&long), None).await.0 == long);
        let body = store.open_for_replication(&Digest::sha256(&copied)).await.unwrap();
        assert!(body.try_collect::<Vec<_>>().await.unwrap().concat() == copied);
    }
    assert_eq!(store.hot_chunks().stats().bytes, 0);
}
