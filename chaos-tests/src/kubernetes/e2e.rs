//! Runs an end-to-end test in two processes. One owns the cluster, and restarts the same test in its network.

use std::env;
use std::os::linux::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::Kubernetes;
use super::local_cluster::{LocalCluster, bin_dir};
use crate::binary;
use crate::report::{scenario, scenario_alone};
use crate::require;

/// The variable that passes the cluster's directory to the second process.
const CLUSTER_DIR: &str = "TROW_E2E_CLUSTER_DIR";
/// The time allowed for starting and stopping the cluster.
const CLUSTER_OVERHEAD: Duration = Duration::from_secs(120);

/// Runs an end-to-end test on a cluster with `machines` Kubernetes nodes. It is named after the calling test.
///
/// # Panics
/// The test fails or takes longer than `limit`.
pub async fn e2e(machines: usize, limit: Duration, run: impl AsyncFnOnce(Kubernetes) -> Result<()>) {
    let test = std::thread::current().name().expect("a test has a thread of its name").to_owned();
    let name = test.rsplit("::").next().unwrap_or_default().to_owned();
    if let Some(cluster) = env::var_os(CLUSTER_DIR).map(PathBuf::from) {
        is_inside(&cluster).expect("this process must not reach anything but the cluster");
        let result = async {
            let kubernetes = Kubernetes::of(&cluster, &name)?;
            kubernetes.route_services_via("node-1").await?;
            run(kubernetes).await
        };
        return scenario(&name, limit, result).await;
    }
    if !can_run() {
        return;
    }
    let around = async {
        let cluster = LocalCluster::start(machines).await?;
        let result = begin(&cluster, &test).await;
        if result.is_err() {
            cluster.keep_logs(&name).await;
        }
        result
    };
    // All tests of a checkout share one cluster directory.
    scenario_alone(&format!("{name}, with its cluster"), limit + CLUSTER_OVERHEAD, around).await;
}

/// Returns whether Kubernetes can start here. Reports `not run` if not.
fn can_run() -> bool {
    if !rustix::process::geteuid().is_root() {
        require::not_run("starting machines takes root");
        return false;
    }
    if !require::kubernetes_host() {
        return false;
    }
    if !bin_dir().join("built").is_file() {
        require::not_run("Kubernetes is not installed");
        return false;
    }
    require::tools(&["buildah", "containerd", "ip", "iptables", "jq", "nsenter", "skopeo", "unshare"])
}

/// Reruns this test in the cluster's network namespace, and forwards its standard error.
async fn begin(cluster: &LocalCluster, test: &str) -> Result<()> {
    let mut command = cluster.command(&env::current_exe()?)?;
    command.args([test, "--exact", "--nocapture"]);
    command.env(CLUSTER_DIR, &cluster.dir).env("TROW_BIN", binary::trow());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command
        .process_group(crate::cleanup::group())
        .spawn()
        .context("start the test in the cluster's network")?;
    let mut said = BufReader::new(child.stderr.take().context("its output")?).lines();
    let mut result = BufReader::new(child.stdout.take().context("its result")?).lines();
    let (mut ran, mut panic) = (false, LastPanic::default());
    let pass_on = async {
        loop {
            tokio::select! {
                Ok(Some(line)) = said.next_line() => {
                    eprintln!("{line}");
                    panic.read(&line);
                }
                Ok(Some(line)) = result.next_line() => ran |= line == "running 1 test",
                else => return,
            }
        }
    };
    let keep_logs = async {
        loop {
            cluster.link_logs();
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    };
    tokio::select! {
        () = pass_on => {}
        () = keep_logs => {}
    }
    let status = child.wait().await?;
    ensure!(ran, "{test} was not found when this program was started again");
    // A full disk evicts Pods and fails pushes, with errors that do not point to the host.
    let disk = rustix::fs::statvfs(&cluster.dir)?;
    let free = (disk.f_bavail * disk.f_frsize) >> 20;
    ensure!(status.success(), "{status}, with {free} MiB of disk space free: {}", panic.message.join("\n"));
    Ok(())
}

/// The message of the last panic in a test's standard error.
#[derive(Default)]
struct LastPanic {
    message: Vec<String>,
    is_open: bool,
}

impl LastPanic {
    fn read(&mut self, line: &str) {
        if line.contains(" panicked at ") {
            *self = LastPanic { message: Vec::new(), is_open: true };
        } else if line == "stack backtrace:" || line.starts_with("note: run with ") {
            self.is_open = false;
        } else if self.is_open {
            self.message.push(line.to_owned());
        }
    }
}

/// Checks that this process is in the cluster's network namespace.
fn is_inside(cluster: &Path) -> Result<()> {
    let pid = std::fs::read_to_string(cluster.join("pid"))?;
    let network =
        |of: &str| Ok::<_, std::io::Error>(std::fs::metadata(format!("/proc/{of}/ns/net"))?.st_ino());
    ensure!(network("self")? == network(pid.trim())?, "{CLUSTER_DIR} is set in another network");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::LastPanic;

    #[test]
    fn the_cause_is_the_last_panics_message_without_its_backtrace() {
        for end in ["stack backtrace:\n   0: main", "note: run with `RUST_BACKTRACE=1`", ""] {
            let output = format!(
                "step\nthread 'a' panicked at a.rs:1:1:\nearlier\nthread 'b' panicked at b.rs:2:2:\nfirst\nsecond\n{end}"
            );
            let mut panic = LastPanic::default();
            output.lines().for_each(|line| panic.read(line));
            assert_eq!(panic.message, ["first", "second"]);
        }
    }
}
