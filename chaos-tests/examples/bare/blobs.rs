//! Stores blobs as Trow does: hash, write, sync, rename and sync the directory. Two nodes do so concurrently, the third later.

use std::fs::{self, File};
use std::io::{Read, Write as _};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};

use anyhow::{Context as _, Result, ensure};
use ring::digest::{Context, SHA256};
use rustix::fs::{Advice, fadvise};

use crate::peers::{Call, Peers};
use crate::{NODES, lock, spawn};

pub(crate) const CHUNK: usize = 256 << 10;
/// A large file is synced in such steps while it arrives, and its pages are given back but for the first.
const WRITE_BACK: u64 = 16 << 20;
const KEPT: u64 = 64 << 20;
/// How many third copies are made at once.
const COPIES: usize = 4;

/// A blob's SHA-256.
#[derive(Clone, Copy)]
pub(crate) struct Name(pub(crate) [u8; 32]);

impl Name {
    pub(crate) fn parse(hex: &str) -> Result<Name> {
        let digest: trow_raft_types::Digest = format!("sha256:{hex}").parse()?;
        Ok(Name(digest.as_bytes().try_into()?))
    }

    fn path(self, root: &Path, node: usize) -> PathBuf {
        let hex: String = self.0.iter().map(|byte| format!("{byte:02x}")).collect();
        root.join(format!("{node}/{}/{hex}", &hex[..2]))
    }
}

pub(crate) struct Blobs {
    root: PathBuf,
    me: usize,
    bytes: AtomicU64,
    staged: AtomicU64,
    to_copy: (Sender<Name>, Mutex<Receiver<Name>>),
}

impl Blobs {
    pub(crate) fn open(root: &Path, me: usize) -> Result<&'static Blobs> {
        for bucket in 0..=u8::MAX {
            fs::create_dir_all(root.join(format!("{me}/{bucket:02x}")))?;
        }
        let (sender, receiver) = channel();
        let (root, to_copy) = (root.to_owned(), (sender, Mutex::new(receiver)));
        Ok(Box::leak(Box::new(Blobs { root, me, bytes: 0.into(), staged: 0.into(), to_copy })))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// This node's file, or another's as long as it has none.
    pub(crate) fn file(&self, name: Name) -> Result<File> {
        let open = |step| File::open(name.path(&self.root, (self.me + step) % NODES)).ok();
        (0..NODES).find_map(open).context("no such blob")
    }

    /// Holds a client's blob here and on the next node.
    pub(crate) fn push(
        &self,
        peers: &Peers,
        name: Name,
        length: u64,
        from: &mut impl Read,
        buffer: &mut Vec<u8>,
    ) -> Result<()> {
        let mut mirror = peers.call((self.me + 1) % NODES, Call::Hold, &name.0, length)?;
        self.hold(name, length, from, buffer, |bytes| mirror.send(bytes))?;
        mirror.finish()
    }

    /// Holds a blob here. Each piece is first given to `also`.
    pub(crate) fn hold(
        &self,
        name: Name,
        length: u64,
        from: &mut impl Read,
        buffer: &mut Vec<u8>,
        mut also: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let number = self.staged.fetch_add(1, Ordering::Relaxed);
        let staged = self.root.join(format!("{}/staged-{number}", self.me));
        let (mut file, mut hash) = (File::create_new(&staged)?, Context::new(&SHA256));
        let (mut written, mut synced, mut syncing) = (0, 0, None::<JoinHandle<_>>);
        pass(from, length, buffer, |bytes| {
            also(bytes)?;
            hash.update(bytes);
            file.write_all(bytes)?;
            written += bytes.len() as u64;
            if written - synced >= WRITE_BACK && syncing.as_ref().is_none_or(JoinHandle::is_finished) {
                let (file, begin) = (file.try_clone()?, std::mem::replace(&mut synced, written));
                let release = NonZeroU64::new(written - begin).filter(|_| begin >= KEPT);
                let sync = move || -> std::io::Result<()> {
                    file.sync_all()?;
                    release.map_or(Ok(()), |_| Ok(fadvise(&file, begin, release, Advice::DontNeed)?))
                };
                syncing = Some(thread::spawn(sync));
            }
            Ok(())
        })?;
        ensure!(hash.finish().as_ref() == name.0, "the blob has another digest");
        file.sync_all()?;
        let path = name.path(&self.root, self.me);
        fs::rename(&staged, &path)?;
        File::open(path.parent().context("a blob is in a directory")?)?.sync_all()?;
        self.bytes.fetch_add(length, Ordering::Relaxed);
        Ok(())
    }

    /// The third node gets its copy from now on.
    pub(crate) fn committed(&self, name: Name) -> Result<()> {
        Ok(self.to_copy.0.send(name)?)
    }

    /// Starts the threads that make third copies.
    pub(crate) fn copy_to_third(&'static self, peers: &'static Peers) {
        for _ in 0..COPIES {
            spawn(move || {
                let mut buffer = Vec::new();
                loop {
                    let name = lock(&self.to_copy.1).recv()?;
                    let mut file = self.file(name)?;
                    let length = file.metadata()?.len();
                    let mut third = peers.call((self.me + 2) % NODES, Call::Hold, &name.0, length)?;
                    pass(&mut file, length, &mut buffer, |bytes| third.send(bytes))?;
                    third.finish()?;
                }
            });
        }
    }
}

/// Gives `length` bytes to `take`, chunk by chunk through one buffer.
pub(crate) fn pass(
    from: &mut impl Read,
    mut length: u64,
    buffer: &mut Vec<u8>,
    mut take: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    while length > 0 {
        buffer.resize(length.min(CHUNK as u64) as usize, 0);
        from.read_exact(buffer)?;
        take(buffer)?;
        length -= buffer.len() as u64;
    }
    Ok(())
}
