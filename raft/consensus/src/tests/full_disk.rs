//! On a full disk the log grows from the reserve. Needs the right to mount.

use std::path::Path;
use std::process::Command as Process;
use std::sync::Arc;

use openraft::RaftLogReader;
use sha2::Digest as _;
use tempfile::TempDir;
use trow_raft_types::command::NewManifest;
use trow_raft_types::{Algorithm, Digest};

use super::*;

fn put_manifest(fill: u8, size: usize) -> Command {
    let bytes = Bytes::from(vec![fill; size]);
    let digest = Digest::new(Algorithm::Sha256, &sha2::Sha256::digest(&bytes)).unwrap();
    let manifest = NewManifest {
        digest,
        media_type: "a/b".into(),
        artifact_type: None,
        bytes,
        blobs: vec![],
        children: vec![],
        subject: None,
        descriptor: None,
        foreign_layers: None,
        source_order: None,
        marks: Default::default(),
    };
    let repo = "r".parse().unwrap();
    Command::PutManifest { repo, manifest, tags: vec![], condition: None, sparse: false }
}

struct Mounted<'a>(&'a Path);

impl Drop for Mounted<'_> {
    fn drop(&mut self) {
        let _ = Process::new("umount").args(["-l"]).arg(self.0).status();
    }
}

/// Gives the directory a file system of this size, or another size to the one that it has.
fn mount(dir: &Path, options: &str) -> bool {
    let mut mount = Process::new("mount");
    mount.args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(dir).stderr(std::process::Stdio::null());
    let is_mounted = mount.status().is_ok_and(|status| status.success());
    if !is_mounted {
        println!("not run: mounting a small file system needs root");
    }
    is_mounted
}

#[tokio::test]
async fn a_log_that_found_no_room_is_made_once_there_is_some() {
    let dir = TempDir::new().unwrap();
    if !mount(dir.path(), "size=512k") {
        return;
    }
    let _mounted = Mounted(dir.path());
    let open = || {
        let reserve = Reserve::open(&dir.path().join("reserve")).unwrap();
        LogStore::open(&dir.path().join("log.redb"), reserve.into(), Planted::NONE)
    };
    for attempt in 1..=2 {
        let why = open().err().expect("there is no room").to_string();
        assert!(why.contains("No space left"), "attempt {attempt}: {why}");
    }
    assert!(mount(dir.path(), "remount,size=160m"));
    let mut log = open().unwrap();
    append(&mut log, [entry(1, 0, 10)]).await;
    log.close();
}

#[tokio::test]
async fn the_log_goes_on_when_the_disk_is_full() {
    let dir = TempDir::new().unwrap();
    if !mount(dir.path(), "size=160m") {
        return;
    }
    let _mounted = Mounted(dir.path());
    let reserve = Arc::new(Reserve::open(&dir.path().join("reserve")).unwrap());
    let mut log = LogStore::open(&dir.path().join("log.redb"), reserve.clone(), Planted::NONE).unwrap();
    let state = dir.path().join("state");
    let mut machine = Machine::open(
        &state,
        log.flushed(),
        Planted::NONE,
        trow_raft_state::FileOptions { reserve: Some(reserve), ..Default::default() },
    )
    .unwrap();
    append(&mut log, [entry(1, 0, 10)]).await;
    // Another program fills the disk.
    let mut filler = std::fs::File::create(dir.path().join("filler")).unwrap();
    while std::io::Write::write_all(&mut filler, &[1; 1 << 16]).is_ok() {}
    let mut log = with_wal(log).await;
    for index in 1..=8 {
        let put = put_manifest(index as u8, 1 << 20);
        append(&mut log, [entry_of(1, index, String::new(), put.clone())]).await;
        apply(&mut machine, [entry_of(1, index, String::new(), put)]).await;
        assert!(machine.checkpoint().await.is_some());
    }
    append(&mut log, [entry(1, 9, 50)]).await;
    let wal = std::fs::read(dir.path().join("log.wal")).unwrap();
    assert!(wal.windows(50).any(|bytes| bytes == [b'x'; 50]), "the write-ahead file is not used");
    assert_eq!(log.try_get_log_entries(0..100).await.unwrap().len(), 10);
    log.close();
}
