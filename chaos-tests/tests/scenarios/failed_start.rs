//! A node that fails to start leaves its blob index usable.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::wait::until_strict;
use rustix::process::Signal;
use tokio::task::block_in_place;

const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_start_waits_for_a_blob_index_that_is_slow_to_open() {
    if require::tools(&["strace"]) {
        scenario("failed_start", LIMIT * 3, run()).await;
    }
}

async fn run() -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(1)).await?;
    let node = &mut cluster.nodes[0];
    node.signal(Signal::TERM);
    block_in_place(|| node.wait(LIMIT))?.context("the node did not stop")?;

    // The audit log is opened after the blob store, and needs a directory here.
    let audit_log = node.data_dir.join("audit/changes");
    fs::remove_dir_all(&audit_log)?;
    fs::write(&audit_log, "")?;
    // This file exists while the index is opening. A start that finds it discards the index.
    let marker = node.data_dir.join("index.opening");
    let path = format!("--trace-path={}", marker.display());
    let strace = ["strace", "-f", "-qq", "--trace=openat", "--inject=openat:delay_exit=2s", &path];
    node.command.splice(..0, strace.map(str::to_owned));
    node.start()?;
    until_strict("the index is opening", LIMIT, async || Ok(marker.exists() || !node.is_running())).await?;
    let lock = fs::File::open(node.data_dir.join("LOCK"))?;
    until_strict("the data directory is unlocked", LIMIT, async || Ok(lock.try_lock().is_ok())).await?;
    ensure!(!marker.exists(), "the node released its data directory while the index was opening");
    let status = block_in_place(|| node.wait(LIMIT))?.context("the node did not exit")?;

    let log = node.log_tail(20);
    ensure!(status.code() == Some(1) && log.contains("read the audit log"), "{status}: {log}");
    ensure!(log.contains("(DELAYED)"), "the index was not opened: {log}");
    cluster.done();
    Ok(())
}
