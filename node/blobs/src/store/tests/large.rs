//! A blob that is longer than what stays in the kernel's memory.

use std::fs::File;
use std::path::Path;

use futures::TryStreamExt as _;
use rustix::fs::{Advice, fadvise};
use trow_raft_types::Digest;

use super::super::nonblocking;
use super::super::page_cache::RETAINED_PREFIX;
use super::{content, open, path, read};

/// About how many bytes of a file are in memory, by one byte of each MiB.
fn in_memory(path: &Path) -> u64 {
    let file = File::open(path).unwrap();
    fadvise(&file, 0, None, Advice::Random).unwrap();
    let mebibytes = 0..file.metadata().unwrap().len() >> 20;
    // A read that may not wait still asks the disk, and succeeds if the disk is quick.
    let was_there = |at: &u64| {
        let before = asked_of_the_disk();
        nonblocking::read(&file, &mut [0], at << 20).is_some() && asked_of_the_disk() == before
    };
    (mebibytes.filter(was_there).count() as u64) << 20
}

/// How much this thread has had read from disks, if the kernel counts that.
fn asked_of_the_disk() -> Option<String> {
    let counts = std::fs::read_to_string("/proc/thread-self/io").ok()?;
    counts.lines().find(|line| line.starts_with("read_bytes")).map(str::to_owned)
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_its_push_nor_a_copy_fills_the_memory_and_it_is_whole() {
    // Not in the usual place, which may be a file system in memory.
    let dir = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
    let (store, piece) = (open(dir.path()), content(1_000_003));
    let bytes = piece.repeat(200);
    let (digest, length) = (Digest::sha256(&bytes), bytes.len() as u64);
    let mut staged = store.stage(None).unwrap();
    for written in 1..=200 {
        staged.write(piece.clone()).await.unwrap();
        if written % 20 == 0 {
            staged.wait_for_write_back().await;
        }
    }
    staged.persist(&digest).await.unwrap();
    let file = path(dir.path(), &digest);
    let most = RETAINED_PREFIX + (length - RETAINED_PREFIX) / 2;
    let after_push = in_memory(&file);
    assert!(after_push < most, "{after_push} bytes in the page cache after the push");

    fadvise(File::open(&file).unwrap(), 0, None, Advice::DontNeed).unwrap();
    let body = store.open_for_replication(&digest).await.unwrap();
    nonblocking::BLOCK_NEXT.set(true);
    let copied = body.try_fold(0, async |at, chunk| {
        assert!(chunk == bytes[at..at + chunk.len()], "at {at}");
        Ok(at + chunk.len())
    });
    assert_eq!(copied.await.unwrap(), bytes.len());
    let after_copy = in_memory(&file);
    assert!(after_copy < most, "{after_copy} bytes in the page cache after the copy");
    assert!(read(&store, &digest, None).await.0 == bytes);
}
