//! Starts, monitors and stops the process of one node.
//!
//! A killed node restarts with the same command. Its output is written to a file beside the data directory. A node is
//! killed when it is dropped.

use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::client::Client;

/// The proxy variables, which binaries under test must not inherit from the host.
pub(crate) const PROXIES: [&str; 8] = [
    "HTTP_PROXY",
    "http_proxy",
    "HTTPS_PROXY",
    "https_proxy",
    "ALL_PROXY",
    "all_proxy",
    "NO_PROXY",
    "no_proxy",
];

/// A node's addresses, command and process.
#[derive(Debug)]
pub struct Node {
    /// The name in the cluster.
    pub name: String,
    /// The client listener, `host:port`.
    pub client: String,
    /// The peer listener, `host:port`.
    pub peer: String,
    /// The ops listener, `host:port`.
    pub ops: String,
    /// The data directory as the harness sees it. A disk in another mount namespace is reached through `/proc`.
    pub data_dir: PathBuf,
    /// The command line, starting with the binary.
    pub command: Vec<String>,
    /// Extra environment variables.
    pub env: Vec<(String, String)>,
    /// The file that receives its output.
    pub log: PathBuf,
    running: Running,
}

#[derive(Debug)]
enum Running {
    No,
    /// Started by the harness.
    Child(Child),
    /// Started by `trow dev`; only its pid is known.
    Other(Pid),
}

impl Node {
    /// Creates a node without starting it.
    pub fn new(
        name: &str,
        addresses: [String; 3],
        data_dir: PathBuf,
        command: Vec<String>,
        log: PathBuf,
    ) -> Self {
        let [client, peer, ops] = addresses;
        let name = name.to_owned();
        Node { name, client, peer, ops, data_dir, command, env: Vec::new(), log, running: Running::No }
    }

    /// Adopts a process that something else started.
    pub fn adopt(&mut self, pid: u32) {
        self.running = Pid::from_raw(pid as i32).map_or(Running::No, Running::Other);
    }

    /// Starts the node, without waiting for it to be ready.
    pub fn start(&mut self) -> Result<()> {
        if self.is_running() {
            bail!("{} already runs", self.name);
        }
        let log = File::options().create(true).append(true).open(&self.log).context("open the node's log")?;
        let (program, arguments) = self.command.split_first().context("the node has no command")?;
        let mut command = Command::new(program);
        for name in PROXIES {
            command.env_remove(name);
        }
        let child = command
            .args(arguments)
            .envs(self.env.iter().map(|(k, v)| (k, v)))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(crate::cleanup::group())
            .spawn()
            .with_context(|| format!("start {program}"))?;
        self.running = Running::Child(child);
        Ok(())
    }

    /// Makes the node a Pod of the StatefulSet in the mock Kubernetes API at `api`. Its token is its name, and its
    /// kubeconfig is written to `file`.
    pub fn make_pod(&mut self, ordinal: usize, api: &str, file: &Path) -> Result<()> {
        let kubeconfig = format!(
            "apiVersion: v1\nkind: Config\nclusters: [{{name: test, cluster: {{server: 'http://{}'}}}}]\n\
         users: [{{name: test, user: {{token: {}}}}}]\ncurrent-context: test\n\
         contexts: [{{name: test, context: {{cluster: test, user: test, namespace: apps}}}}]\n",
            api, self.name
        );
        std::fs::write(file, kubeconfig)?;
        let flag = self
            .command
            .iter()
            .position(|word| word == "--bootstrap-expect")
            .context("no --bootstrap-expect")?;
        self.command.drain(flag..flag + 2);
        let env = [
            ("KUBECONFIG", file.display().to_string()),
            ("TROW_KUBERNETES_STATEFULSET", "trow".to_owned()),
            ("TROW_KUBERNETES_POD", format!("trow-{ordinal}")),
        ];
        self.env.extend(env.map(|(name, value)| (name.to_owned(), value)));
        Ok(())
    }

    /// Returns the process ID, if the node was started.
    pub fn pid(&self) -> Option<Pid> {
        match &self.running {
            Running::No => None,
            Running::Child(child) => Pid::from_raw(child.id() as i32),
            Running::Other(pid) => Some(*pid),
        }
    }

    /// Whether the process is running.
    pub fn is_running(&mut self) -> bool {
        match &mut self.running {
            Running::No => false,
            Running::Child(child) => matches!(child.try_wait(), Ok(None)),
            Running::Other(pid) => alive(*pid),
        }
    }

    /// Sends a signal to the process, if it runs.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid() {
            let _ = kill_process(pid, signal);
        }
    }

    /// Sends SIGSTOP and waits until every thread has stopped, which can take a while on a busy machine.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
        let until = Instant::now() + Duration::from_secs(10);
        while self.pid().is_some_and(|pid| !is_stopped(pid)) && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Whether every thread of the process is stopped.
    pub fn is_stopped(&self) -> bool {
        self.pid().is_some_and(is_stopped)
    }

    /// Sends SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        let _ = self.wait(Duration::from_secs(30));
    }

    /// Makes a crash-consistent copy of the data directory, like a volume snapshot.
    pub fn snapshot_volume(&self) -> Result<()> {
        self.pause();
        let mut copy = Command::new("cp");
        let copied =
            copy.args(["-a", "--sparse=always"]).arg(&self.data_dir).arg(self.snapshot_dir()).status();
        self.resume();
        anyhow::ensure!(copied?.success(), "failed to copy the data directory of {}", self.name);
        Ok(())
    }

    /// Kills the node, and replaces its data directory by the copy of [`Node::snapshot_volume`].
    pub fn restore_volume(&mut self) -> Result<()> {
        self.kill();
        std::fs::remove_dir_all(&self.data_dir)?;
        Ok(std::fs::rename(self.snapshot_dir(), &self.data_dir)?)
    }

    fn snapshot_dir(&self) -> PathBuf {
        self.data_dir.with_extension("snapshot")
    }

    /// Waits for the process to exit. The status is known only if the harness started the process.
    pub fn wait(&mut self, limit: Duration) -> Result<Option<ExitStatus>> {
        let until = Instant::now() + limit;
        loop {
            let ended = match &mut self.running {
                Running::No => Some(None),
                Running::Child(child) => child.try_wait()?.map(Some),
                Running::Other(pid) => (!alive(*pid)).then_some(None),
            };
            if let Some(status) = ended {
                self.running = Running::No;
                return Ok(status);
            }
            if Instant::now() > until {
                bail!("{} still runs after {limit:?}", self.name);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns a client of this node.
    pub fn client(&self) -> Client {
        Client::new(&self.name, &self.client)
    }

    /// Waits until `/readyz` returns 200.
    pub async fn ready(&mut self, limit: Duration) -> Result<()> {
        let until = Instant::now() + limit;
        let url = format!("http://{}/readyz", self.ops);
        let http = crate::client::http(Duration::from_secs(2));
        loop {
            let last = match http.get(&url).send().await {
                Ok(reply) if reply.status() == 200 => return Ok(()),
                Ok(reply) => format!("{} {}", reply.status(), reply.text().await.unwrap_or_default()),
                Err(error) => error.to_string(),
            };
            if !self.is_running() {
                bail!("{} ended while starting:\n{}", self.name, self.log_tail(30));
            }
            if Instant::now() > until {
                bail!("{} is not ready after {limit:?} ({last}):\n{}", self.name, self.log_tail(30));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Returns the process's peak resident memory, in bytes.
    pub fn peak_memory(&self) -> Result<u64> {
        self.memory("VmHWM:")
    }

    /// Returns the process's current resident memory, in bytes.
    pub fn resident_memory(&self) -> Result<u64> {
        self.memory("VmRSS:")
    }

    fn memory(&self, field: &str) -> Result<u64> {
        let pid = self.pid().context("the node does not run")?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let line = status.lines().find(|line| line.starts_with(field)).context("no such field")?;
        let kib: u64 = line.split_whitespace().nth(1).context("no number")?.parse()?;
        Ok(kib * 1024)
    }

    /// Resets [`Node::peak_memory`].
    pub fn reset_peak_memory(&self) -> Result<()> {
        let pid = self.pid().context("the node does not run")?;
        Ok(std::fs::write(format!("/proc/{pid}/clear_refs"), "5")?)
    }

    /// Returns the last `lines` lines of the node's output.
    pub fn log_tail(&self, lines: usize) -> String {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }

    /// Returns the files of unfinished uploads, under `staging/` in the data directory.
    pub fn staged(&self) -> Vec<PathBuf> {
        self.staging().1
    }

    /// Returns the files of the read cache, including incomplete ones.
    pub fn copies(&self) -> Vec<PathBuf> {
        self.staging().0
    }

    fn staging(&self) -> (Vec<PathBuf>, Vec<PathBuf>) {
        let is_copy =
            |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().contains(".copy-"));
        entries(&self.data_dir.join("staging")).into_iter().partition(is_copy)
    }

    /// Returns the path at which the node would store a blob.
    pub fn file_of(&self, digest: &trow_raft_types::Digest) -> PathBuf {
        let hex = digest.hex();
        self.data_dir.join("blobs").join(digest.algorithm().as_str()).join(&hex[..2]).join(hex)
    }

    /// Returns the hex digests of the files under `blobs/` in the data directory.
    pub fn stored_blobs(&self) -> Vec<String> {
        let mut found = Vec::new();
        for algorithm in entries(&self.data_dir.join("blobs")) {
            for prefix in entries(&algorithm) {
                found.extend(
                    entries(&prefix).iter().filter_map(|file| Some(file.file_name()?.to_str()?.to_owned())),
                );
            }
        }
        found.sort();
        found
    }
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let Ok(read) = std::fs::read_dir(dir) else { return Vec::new() };
    read.flatten().map(|entry| entry.path()).collect()
}

/// Whether `pid` exists and is not a zombie.
fn alive(pid: Pid) -> bool {
    let Ok(stat) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else { return false };
    !is_in(&stat, ['Z', 'X'])
}

/// Whether every thread of `pid` is stopped.
fn is_stopped(pid: Pid) -> bool {
    let threads = entries(Path::new(&format!("/proc/{pid}/task")));
    // A thread that has exited in the meantime counts as stopped.
    threads
        .iter()
        .filter_map(|thread| std::fs::read_to_string(thread.join("stat")).ok())
        .all(|stat| is_in(&stat, ['T', 't']))
}

/// Whether a line of `/proc/<pid>/stat` names one of `states`.
fn is_in(stat: &str, states: [char; 2]) -> bool {
    stat.rsplit(')').next().is_some_and(|rest| rest.trim_start().starts_with(states))
}

impl Drop for Node {
    fn drop(&mut self) {
        self.signal(Signal::CONT);
        self.kill();
    }
}
