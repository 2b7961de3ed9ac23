//! A log on three disks. Node 0 leads, and an entry is committed once two nodes have synced it. Writes are batched.

use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex};

use anyhow::{Context as _, Result};
use trow_raft_types::Digest;

use crate::peers::{Call, Peers};
use crate::{NODES, lock, spawn};

const LEADER: usize = 0;
const PAGE: usize = 4 << 10;
/// The file is written over and over, so that a sync has no metadata to write.
const PAGES: usize = 256;

pub(crate) struct Log {
    me: usize,
    peers: &'static Peers,
    /// With the place of the next write.
    file: Mutex<(File, usize)>,
    syncs: AtomicU64,
    manifests: Mutex<HashMap<String, Vec<u8>>>,
    queue: Mutex<Queue>,
    queued: Condvar,
    committed: Condvar,
}

/// What the leader knows.
#[derive(Default)]
struct Queue {
    entries: u64,
    /// For each node: what it was not sent yet, and how many entries it has synced.
    unsent: [Vec<u8>; NODES],
    synced: [u64; NODES],
}

impl Queue {
    /// How many entries two nodes have synced.
    fn committed(&self) -> u64 {
        let mut synced = self.synced;
        synced.sort_unstable();
        synced[1]
    }
}

impl Log {
    pub(crate) fn open(root: &Path, me: usize, peers: &'static Peers) -> Result<&'static Log> {
        let file = File::create_new(root.join(format!("{me}/log")))?;
        (0..PAGES).try_for_each(|page| file.write_all_at(&[0; PAGE], (page * PAGE) as u64))?;
        file.sync_all()?;
        let log = &*Box::leak(Box::new(Log {
            me,
            peers,
            file: Mutex::new((file, 0)),
            syncs: 0.into(),
            manifests: Mutex::default(),
            queue: Mutex::default(),
            queued: Condvar::new(),
            committed: Condvar::new(),
        }));
        if me == LEADER {
            (0..NODES).for_each(|node| spawn(move || log.replicate(node)));
        }
        Ok(log)
    }

    pub(crate) fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    pub(crate) fn manifest(&self, path: &str) -> Option<Vec<u8>> {
        lock(&self.manifests).get(path).cloned()
    }

    /// Commits a manifest, or without one a blob. Neither `path` nor `manifest` has a line break.
    pub(crate) fn commit(&self, path: &str, manifest: &[u8]) -> Result<()> {
        let entry = [path.as_bytes(), b" ", manifest, b"\n"].concat();
        match self.me {
            LEADER => self.lead(&entry),
            _ => self.peers.ask(LEADER, Call::Propose, &entry),
        }
    }

    pub(crate) fn lead(&self, entry: &[u8]) -> Result<()> {
        let mut queue = lock(&self.queue);
        queue.entries += 1;
        queue.unsent.iter_mut().for_each(|unsent| unsent.extend_from_slice(entry));
        self.queued.notify_all();
        let number = queue.entries;
        let waits = |queue: &mut Queue| queue.committed() < number;
        self.committed.wait_while(queue, waits).ok().map(drop).context("another thread panicked")
    }

    fn replicate(&self, node: usize) -> Result<()> {
        loop {
            let queue = self.queued.wait_while(lock(&self.queue), |queue| queue.unsent[node].is_empty());
            let mut queue = queue.ok().context("another thread panicked")?;
            let (entries, last) = (std::mem::take(&mut queue.unsent[node]), queue.entries);
            drop(queue);
            match node {
                LEADER => self.append(&entries)?,
                _ => self.peers.ask(node, Call::Append, &entries)?,
            }
            let mut queue = lock(&self.queue);
            let before = queue.committed();
            queue.synced[node] = last;
            if queue.committed() > before {
                self.committed.notify_all();
            }
        }
    }

    pub(crate) fn append(&self, entries: &[u8]) -> Result<()> {
        let mut pages = entries.to_vec();
        pages.resize(entries.len().next_multiple_of(PAGE), 0);
        let (file, next) = &mut *lock(&self.file);
        file.write_all_at(&pages, *next as u64)?;
        file.sync_data()?;
        *next = (*next + pages.len()) % (PAGES * PAGE);
        self.syncs.fetch_add(1, Ordering::Relaxed);
        for (path, manifest) in str::from_utf8(entries)?.lines().filter_map(|entry| entry.split_once(' ')) {
            if let Some((repository, _)) = path.split_once("/manifests/") {
                let by_digest = format!("{repository}/manifests/{}", Digest::sha256(manifest.as_bytes()));
                lock(&self.manifests)
                    .extend([path.to_owned(), by_digest].map(|path| (path, manifest.into())));
            }
        }
        Ok(())
    }
}
