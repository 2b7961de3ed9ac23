//! Reads and writes a blob's sidecar file, which contains its checksums.

use std::fs::{self, File};
use std::io::Write;

use trow_raft_types::{Digest, Variant};

use super::checksum::Checksums;
use super::error::StoreError;
use super::layout::bucket;
use super::{Inner, sync};

/// Returns a blob's checksums, if its sidecar exists and is valid.
pub(super) fn read(inner: &Inner, digest: &Digest) -> Option<Checksums> {
    Checksums::decode(&fs::read(inner.layout.sidecar(digest)).ok()?)
}

/// Like [`write()`], for a blob that is already stored. On a full disk, the blob is served without a sidecar.
pub(super) fn rebuild(inner: &Inner, digest: &Digest, sums: &Checksums) -> Result<(), StoreError> {
    match write(inner, digest, sums) {
        Err(StoreError::NoSpace) => Ok(()),
        written => written,
    }
}

/// Writes or replaces a sidecar. The caller holds the digest's lock. Blocks.
///
/// This does not use `atomic_file`: the temporary file must be in `staging/`, which is cleaned at startup, a
/// failed fsync must terminate the process, and tests skip the fsyncs.
pub(super) fn write(inner: &Inner, digest: &Digest, sums: &Checksums) -> Result<(), StoreError> {
    let fsync = !inner.planted.is(Variant::SkipFsyncSidecar);
    let path = inner.layout.sidecar(digest);
    let dir = inner.layout.sidecar_dir(digest.algorithm(), bucket(digest));
    inner.dirs.ensure(inner.layout.root(), &dir)?;
    let new = inner.layout.new_staged();
    let mut out = File::create_new(&new).map_err(|err| StoreError::io("create", &new, err))?;
    let written = out.write_all(&sums.encode());
    if fsync && written.is_ok() {
        sync::file(&out, &new);
    }
    if let Err(err) = written.and_then(|()| fs::rename(&new, &path)) {
        let _ = fs::remove_file(&new);
        return Err(StoreError::io("write", &new, err));
    }
    if fsync {
        sync::directory(&dir)?;
    }
    Ok(())
}
