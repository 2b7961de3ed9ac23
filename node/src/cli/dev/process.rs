//! A running node of `trow dev`.

use std::fs::{File, OpenOptions};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use trow_cli::failure::Failure;
use trow_cli::output::note;

use super::plan::{NOT_INHERITED, PlannedNode};

/// A node is killed if it has not exited this long after its shutdown timeout.
const GRACE: Duration = Duration::from_secs(5);

/// A started node.
pub(super) struct Process {
    planned: PlannedNode,
    child: Child,
    pid: u32,
    node_id: Option<String>,
    log_began: u64,
    /// Whether the node's exit was requested or has been reported.
    reported: bool,
}

impl Process {
    /// Starts the node; its output is appended to its log.
    pub(super) fn start(planned: &PlannedNode) -> Result<Process, Failure> {
        let failed = |what: &str, error: std::io::Error| {
            Failure::Failed(format!("start {}: {what}: {error}", planned.name))
        };
        let open = || OpenOptions::new().create(true).append(true).open(&planned.log);
        let log = open().map_err(|error| failed("open its log", error))?;
        let log_began = log.metadata().map(|meta| meta.len()).unwrap_or(0);
        let (program, arguments) = planned
            .command
            .split_first()
            .ok_or_else(|| Failure::Failed(format!("start {}: no command", planned.name)))?;
        let both = || log.try_clone().map(Stdio::from).map_err(|error| failed("open its log", error));
        let mut command = Command::new(program);
        for name in NOT_INHERITED {
            command.env_remove(name);
        }
        let child = command
            .args(arguments)
            .arg("--stop-with-parent")
            .stdin(Stdio::null())
            .stdout(both()?)
            .stderr(both()?)
            .spawn()
            .map_err(|error| failed(program, error))?;
        let pid = child.id().unwrap_or_default();
        Ok(Process { planned: planned.clone(), child, pid, node_id: None, log_began, reported: false })
    }

    pub(super) fn planned(&self) -> &PlannedNode {
        &self.planned
    }

    pub(super) fn pid(&self) -> u32 {
        self.pid
    }

    /// Returns the node ID, or `-` until the node has responded.
    pub(super) fn node_id(&self) -> &str {
        self.node_id.as_deref().unwrap_or("-")
    }

    /// Describes the node for `trow dev --output json`.
    pub(super) fn document(&self) -> serde_json::Value {
        let PlannedNode { name, client, peer, ops, webhook, data_dir, .. } = &self.planned;
        serde_json::json!({
            "name": name,
            "node_id": self.node_id,
            "pid": self.pid,
            "client": client.to_string(),
            "peer": peer.to_string(),
            "ops": ops.to_string(),
            "webhook": webhook.to_string(),
            "data_dir": data_dir,
            "serve_command": self.planned.standalone_command(),
        })
    }

    /// Returns the exit status, only on the first call after the node exits.
    pub(super) fn take_exit_status(&mut self) -> Option<ExitStatus> {
        if self.reported {
            return None;
        }
        let status = self.child.try_wait().ok().flatten();
        self.reported = status.is_some();
        status
    }

    pub(super) fn is_running(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(Some(_)))
    }

    /// Fails with the tail of the log if the node has exited.
    pub(super) fn check_running(&mut self) -> Result<(), Failure> {
        let Ok(Some(status)) = self.child.try_wait() else { return Ok(()) };
        let log = self.log_tail();
        let why = format!("{} exited ({status}) before it was ready: {log}", self.planned.name);
        Err(if status.code() == Some(2) { Failure::Usage(why) } else { Failure::Failed(why) })
    }

    /// Returns the last lines that the node logged in this run.
    fn log_tail(&self) -> String {
        use std::io::{Read as _, Seek as _, SeekFrom};
        let mut text = Vec::new();
        let read = File::open(&self.planned.log).and_then(|mut log| {
            let end = log.metadata()?.len();
            log.seek(SeekFrom::Start(self.log_began.max(end.saturating_sub(4096))))?;
            log.read_to_end(&mut text)
        });
        let text = String::from_utf8_lossy(&text);
        let last: Vec<&str> = text.lines().rev().take(5).collect();
        match read {
            Ok(_) if !last.is_empty() => last.into_iter().rev().collect::<Vec<_>>().join("\n  "),
            _ => format!("see {}", self.planned.log.display()),
        }
    }

    /// Queries the node's readiness.
    ///
    /// # Errors
    /// Returns the reason that it is not ready.
    pub(super) async fn check_ready(&mut self, http: &reqwest::Client) -> Result<(), String> {
        let reply = http.get(format!("http://{}/readyz", self.planned.ops)).send().await;
        let answer: serde_json::Value = match reply {
            Ok(reply) => reply.json().await.map_err(|_| "invalid response".to_owned())?,
            Err(_) => return Err("starting".to_owned()),
        };
        // Another process may have taken the port.
        let name = answer.get("node").and_then(|name| name.as_str());
        if name != Some(self.planned.name.as_str()) {
            return Err(format!("another process is listening on {}", self.planned.ops));
        }
        self.node_id = answer.get("node_id").and_then(|id| id.as_str()).map(str::to_owned);
        if answer.get("ready") == Some(&serde_json::Value::Bool(true)) {
            return Ok(());
        }
        Err(answer.get("reason").and_then(|reason| reason.as_str()).unwrap_or("not ready").to_owned())
    }

    fn signal(&self, signal: Signal) {
        // A child that was reaped has no ID, which another process may have by now.
        if let Some(pid) = self.child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?))
            && let Err(error) = kill_process(pid, signal)
        {
            tracing::debug!(node = self.planned.name, cause = %error, "node exited before it was signalled");
        }
    }
}

/// Stops the nodes concurrently and waits for them. Each should exit within `stop_within`.
pub(super) async fn stop(mut nodes: Vec<&mut Process>, stop_within: Duration) {
    for node in &mut nodes {
        // A second signal would cut a node's shutdown short.
        if !std::mem::replace(&mut node.reported, true) {
            node.signal(Signal::TERM);
        }
    }
    let end = tokio::time::Instant::now() + stop_within + GRACE;
    for node in &mut nodes {
        if let Ok(Ok(_)) = tokio::time::timeout_at(end, node.child.wait()).await {
            continue;
        }
        note(&format_args!("{} did not exit; killing it", node.planned.name));
        node.signal(Signal::KILL);
        if let Err(error) = node.child.wait().await {
            tracing::warn!(node = node.planned.name, cause = %error, "failed to check whether the node has exited");
        }
    }
}
