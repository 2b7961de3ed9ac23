//! A disposable overlay of this machine, booted with systemd.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use chaos_tests::cleanup::{self, Cleanup};
use chaos_tests::tool::Tool;
use chaos_tests::wait::until_ok;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/package/machine.sh");
/// A cgroup can only be removed after its processes have exited.
const REMOVE_CGROUP: &str = r#"
    read -r cgroup <"$1/cgroup" || exit
    for _ in $(seq 100); do
        find "$cgroup" -depth -type d -delete 2>/dev/null && exit
        sleep 0.1
    done
    exit 1"#;

/// A running test machine. It stops when it is dropped or the test is killed.
pub struct Machine {
    dir: PathBuf,
    process: Child,
    inside: Tool,
    _cgroup: Cleanup,
}

impl Machine {
    /// Starts a machine that stores its files in `dir`, and mounts `dir/given` at `/mnt`.
    ///
    /// # Errors
    /// The machine does not start.
    pub async fn start(dir: &Path) -> Result<Self> {
        let log = fs::File::create(dir.join("log"))?;
        let cgroup = Cleanup::new(REMOVE_CGROUP, &[&dir.display().to_string()])?;
        let mut command = Command::new(SCRIPT);
        command.arg(dir).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let process = command.process_group(cleanup::group()).spawn().context("start machine.sh")?;
        let enter = Tool::new("nsenter", dir)?;
        let mut machine = Machine { dir: dir.to_owned(), process, inside: enter.clone(), _cgroup: cgroup };
        let first = until_ok("the machine has no process", Duration::from_secs(30), async || {
            let pid = fs::read_to_string(dir.join("pid"))?;
            ensure!(pid.ends_with('\n'), "not written yet");
            Ok(pid.trim().to_owned())
        });
        let first = first.await.with_context(|| machine.log())?;
        let namespaces = ["--target", &first, "--mount", "--pid", "--net", "--uts", "--ipc", "--cgroup"];
        let words = ["env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C.UTF-8"];
        machine.inside = enter.with(&namespaces).with(&words);
        machine.works("systemctl list-units --quiet").await.with_context(|| machine.log())?;
        Ok(machine)
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    /// Runs a command, and returns its output.
    ///
    /// # Errors
    /// The command fails.
    pub async fn run(&self, line: &str) -> Result<String> {
        self.inside.run(&line.split(' ').collect::<Vec<_>>()).await
    }

    /// Retries a command until it succeeds, and returns its output.
    ///
    /// # Errors
    /// The command still fails after 30 seconds.
    pub async fn works(&self, line: &str) -> Result<String> {
        until_ok(line, Duration::from_secs(30), async || self.run(line).await).await
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // This is `unshare --kill-child`, so every process in its PID namespace ends too.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
