//! A Docker daemon for one test.
//!
//! It has its own directories and mount namespace, creates no network, and changes no firewall rule. It connects only
//! to loopback.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::tool::{NOWHERE, Tool};

/// A running Docker daemon. It stops on drop.
#[derive(Debug)]
pub struct Docker {
    /// The daemon's address, for `DOCKER_HOST`.
    pub host: String,
    log: PathBuf,
    process: Child,
}

impl Docker {
    /// Starts a daemon with its directories below `scratch`.
    pub fn start(scratch: &Path) -> Result<Self> {
        let dir = scratch.join("dockerd");
        std::fs::create_dir_all(&dir)?;
        // Without its own configuration file, it would read the host's.
        let (config, log) = (dir.join("daemon.json"), dir.join("log"));
        std::fs::write(&config, "{}")?;
        let host = format!("unix://{}", dir.join("socket").display());
        let output = std::fs::File::create(&log)?;
        let mut command = Command::new("unshare");
        command.args(["--mount", "dockerd", "--host", &host, "--storage-driver", "vfs", "--bridge", "none"]);
        for off in ["iptables", "ip6tables", "ip-forward", "ip-masq", "userland-proxy"] {
            command.arg(format!("--{off}=false"));
        }
        for (flag, name) in [("--data-root", "data"), ("--exec-root", "exec"), ("--pidfile", "pid")] {
            command.arg(flag).arg(dir.join(name));
        }
        command.arg("--config-file").arg(&config);
        command.env("HTTP_PROXY", NOWHERE).env("HTTPS_PROXY", NOWHERE);
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let process = command.process_group(crate::cleanup::group()).spawn().context("start dockerd")?;
        Ok(Docker { host, log, process })
    }

    /// Waits up to 30 s until the daemon responds.
    pub async fn ready(&self, docker: &Tool) -> Result<()> {
        let until = Instant::now() + Duration::from_secs(30);
        while let Err(error) = docker.run(&["version"]).await {
            let log = || std::fs::read_to_string(&self.log).unwrap_or_default();
            ensure!(Instant::now() < until, "dockerd does not start: {error}\n{}", log());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }
}

impl Drop for Docker {
    fn drop(&mut self) {
        if let Some(pid) = Pid::from_raw(self.process.id() as i32) {
            let _ = kill_process(pid, Signal::TERM);
        }
        // It stops its own containerd first.
        let until = Instant::now() + Duration::from_secs(20);
        while matches!(self.process.try_wait(), Ok(None)) && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(20));
        }
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
