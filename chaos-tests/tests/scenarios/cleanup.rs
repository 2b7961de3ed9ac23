//! A killed test leaves no process running and no disk frozen.
//!
//! Each test starts itself again as the victim, and kills it.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, io, thread};

use anyhow::{Context, Result, bail, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::disk::{Disk, MountNamespace};
use chaos_tests::{binary, require};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tempfile::TempDir;

/// Set in the victim, to its scratch directory.
const VICTIM: &str = "TROW_VICTIM_DIR";

struct Victim {
    process: Child,
    report: String,
    _scratch: TempDir,
}

impl Victim {
    /// Starts the current test in another process, and waits for its report.
    fn start() -> Result<Self> {
        let scratch = tempfile::tempdir()?;
        let process = Command::new(env::current_exe()?)
            .args(["--exact", "--nocapture", thread::current().name().context("the test has no name")?])
            .envs([(VICTIM, scratch.path()), ("TMPDIR", scratch.path()), ("TROW_BIN", &binary::trow())])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .process_group(0)
            .spawn()?;
        let file = scratch.path().join("report");
        ensure!(eventually(|| file.exists()), "the victim did not report");
        Ok(Victim { process, report: fs::read_to_string(file)?, _scratch: scratch })
    }
}

/// The victim's last step. It returns only if the test that started the victim has failed.
fn report_and_wait(scratch: &Path, report: &str) -> Result<()> {
    fs::write(scratch.join("partial"), report)?;
    fs::rename(scratch.join("partial"), scratch.join("report"))?;
    io::read_to_string(io::stdin())?;
    bail!("the victim was not killed")
}

fn eventually(condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(10));
    }
    condition()
}

#[tokio::test]
async fn running_and_paused_nodes_end_when_their_test_is_killed() -> Result<()> {
    if let Some(scratch) = env::var_os(VICTIM).map(PathBuf::from) {
        let cluster = Cluster::start(Plan::of(3)).await?;
        let pids: Vec<Pid> = cluster.nodes.iter().filter_map(|node| node.pid()).collect();
        kill_process(pids[0], Signal::STOP)?;
        let pids: Vec<String> = pids.iter().map(|pid| pid.as_raw_nonzero().to_string()).collect();
        return report_and_wait(&scratch, &pids.join(" "));
    }
    let mut victim = Victim::start()?;
    // A zombie has no `exe`.
    let binaries: Vec<PathBuf> =
        victim.report.split(' ').map(|pid| format!("/proc/{pid}/exe").into()).collect();
    let running = || binaries.iter().filter(|binary| binary.exists()).count();
    ensure!(running() == 3);
    victim.process.kill()?;
    victim.process.wait()?;
    ensure!(eventually(|| running() == 0), "some of the nodes {} still run", victim.report);
    Ok(())
}

#[test]
fn a_frozen_disk_is_thawed_when_its_test_is_killed() -> Result<()> {
    if !require::loop_disks() || !require::tools(&["fsfreeze"]) {
        return Ok(());
    }
    if let Some(scratch) = env::var_os(VICTIM).map(PathBuf::from) {
        let namespace = MountNamespace::new()?;
        let disk = Disk::new(&namespace, &scratch.join("disk.img"), 16 << 20, &scratch.join("disk"))?;
        let _frozen = disk.stall(&namespace)?;
        return report_and_wait(&scratch, &namespace.host_path(&disk.mounted).display().to_string());
    }
    let mut victim = Victim::start()?;
    // The descriptor keeps the disk reachable after the victim's mount namespace is gone.
    let disk = File::open(&victim.report)?;
    let path = format!("/proc/{}/fd/{}", process::id(), disk.as_raw_fd());
    // The whole group, as nextest does at a timeout.
    kill_process_group(Pid::from_child(&victim.process), Signal::KILL)?;
    victim.process.wait()?;
    let file = format!("{path}/file");
    let write = thread::spawn(|| fs::write(file, "thawed"));
    if !eventually(|| write.is_finished()) {
        Command::new("fsfreeze").args(["--unfreeze", &path]).status()?;
        bail!("the disk stayed frozen");
    }
    Ok(write.join().expect("the writer does not panic")?)
}
