//! A node that fails to start leaves its blob index usable.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::report::scenario;
use chaos_tests::require;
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
    let status = block_in_place(|| node.wait(LIMIT))?.context("the node did not exit")?;

    let log = node.log_tail(20);
    ensure!(status.code() == Some(1) && log.contains("read the audit log"), "{status}: {log}");
    ensure!(log.contains("(DELAYED)"), "the index was not opened: {log}");
    ensure!(!marker.exists(), "the node exited while the index was opening: {log}");
    cluster.done();
    Ok(())
}
