//! A runtime that shuts down cancels new tasks. That must neither exit the process nor be reported as a result.

use futures::FutureExt as _;
use openraft::storage::RaftLogReader as _;
use openraft::storage::RaftLogStorage as _;
use tempfile::TempDir;
use tokio::runtime::{Handle, Runtime};

use super::*;

/// Returns a log with one entry on disk, an empty state machine, and a runtime that has shut down.
fn after_shutdown(dir: &Path) -> (LogStore, Machine, Handle) {
    let runtime = Runtime::new().unwrap();
    runtime.block_on(append(&mut open_log(dir), [membership(0)]));
    let log = open_log(dir);
    let machine =
        Machine::open(&dir.join("state"), log.flushed(), Planted::NONE, Default::default()).unwrap();
    (log, machine, runtime.handle().clone())
}

#[test]
fn a_cancelled_apply_is_neither_fatal_nor_acknowledged() {
    let dir = TempDir::new().unwrap();
    let (_log, mut machine, runtime) = after_shutdown(dir.path());
    let _context = runtime.enter();
    assert!(apply(&mut machine, [membership(0)]).now_or_never().is_none());
    assert!(!machine.applied_any());
}

#[test]
fn a_cancelled_checkpoint_is_neither_fatal_nor_acknowledged() {
    let dir = TempDir::new().unwrap();
    let (_log, machine, runtime) = after_shutdown(dir.path());
    let _context = runtime.enter();
    assert!(machine.checkpoint().now_or_never().is_none());
}

#[test]
fn a_cancelled_log_read_is_not_a_storage_error() {
    let dir = TempDir::new().unwrap();
    let (mut log, _machine, runtime) = after_shutdown(dir.path());
    let _context = runtime.enter();
    let mut reader = log.get_log_reader().now_or_never().unwrap();
    assert!(reader.try_get_log_entries(0..1).now_or_never().is_none());
}
