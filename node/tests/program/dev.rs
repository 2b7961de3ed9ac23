//! A cluster of `trow dev` on loopback, whose nodes can be paused, killed and started again.
#![allow(dead_code, reason = "each test uses its part")]

#[path = "../../../chaos-tests/src/ports.rs"]
mod ports;

use std::fs::File;
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use rustix::process::{Pid, Signal, kill_process};

use crate::run::{Run, cleanup, command, trow, until};
use ports::Ports;

/// `trow dev`; stopped when dropped.
pub struct Dev {
    child: Child,
    /// As printed once all were ready.
    pub nodes: Vec<serde_json::Value>,
    /// The whole line that it printed.
    pub printed: serde_json::Value,
    token_file: String,
    /// Kills the nodes. On their own they would shut down gracefully, and write to the directory after it is deleted.
    _nodes: cleanup::Cleanup,
    ports: Arc<Ports>,
}

impl Dev {
    /// Starts it with its data in `dir`, on ports that stay reserved until it is dropped.
    pub fn start(dir: &Path, nodes: u16) -> Dev {
        Dev::start_with(dir, nodes, &[], &[])
    }

    /// The same with these variables, and further flags.
    pub fn start_with(dir: &Path, nodes: u16, variables: &[(&str, &str)], flags: &[&str]) -> Dev {
        Dev::start_on(Arc::new(Ports::take()), dir, nodes, variables, flags)
    }

    /// Like [`Dev::terminate`], but returns the ports for a restart.
    pub fn stop_keeping_ports(self) -> Arc<Ports> {
        let ports = self.ports.clone();
        self.terminate();
        ports
    }

    /// Like [`Dev::start_with`], on these ports.
    pub fn start_on(
        ports: Arc<Ports>,
        dir: &Path,
        nodes: u16,
        variables: &[(&str, &str)],
        flags: &[&str],
    ) -> Dev {
        let data_dir = dir.join("dev");
        let log = File::create(dir.join("dev.log")).unwrap();
        let mut child = command()
            .args([
                "dev",
                "--output",
                "json",
                "--nodes",
                &nodes.to_string(),
                "--base-port",
                &ports.base().to_string(),
            ])
            .args(["--data-dir", data_dir.to_str().unwrap()])
            .args(flags)
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .process_group(0)
            .spawn()
            .unwrap();
        // The group no longer exists after `terminate`.
        let kill_group = r#"kill -s KILL -- "-$1" 2>/dev/null || true"#;
        let _nodes = cleanup::Cleanup::new(kill_group, &[&child.id().to_string()]).unwrap();
        let mut line = String::new();
        let out = child.stdout.take().unwrap();
        std::io::BufRead::read_line(&mut std::io::BufReader::new(out), &mut line).unwrap();
        let said: serde_json::Value = serde_json::from_str(&line)
            .unwrap_or_else(|_| panic!("{line}\n{}", std::fs::read_to_string(dir.join("dev.log")).unwrap()));
        let nodes = said["nodes"].as_array().unwrap().clone();
        let token_file = format!("{}/cluster/admin.token", data_dir.display());
        Dev { child, nodes, printed: said, token_file, _nodes, ports }
    }

    /// A node's field, as text.
    pub fn field(&self, node: usize, name: &str) -> &str {
        self.nodes[node][name].as_str().unwrap()
    }

    /// A command with the flags that name a node.
    pub fn with_server(&self, node: usize, arguments: &[&str]) -> Vec<String> {
        let server =
            ["--server", &format!("http://{}", self.field(node, "client")), "--token-file", &self.token_file];
        arguments.iter().chain(&server).map(|word| (*word).to_owned()).collect()
    }

    /// Runs a command against a node.
    pub fn cli(&self, node: usize, arguments: &[&str]) -> Run {
        let all = self.with_server(node, arguments);
        trow(&all.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// What the cluster says of itself through a node, once it has a quorum: on a busy machine an
    /// election may take longer than a status waits.
    pub fn status(&self, node: usize) -> serde_json::Value {
        let asked = ["cluster", "status", "--output", "json"];
        until("a status with a quorum", || {
            let run = self.cli(node, &asked);
            run.succeeded().then(|| serde_json::from_str(&run.out).unwrap())
        })
    }

    /// Runs a subcommand of `trow dev` against this cluster.
    pub fn control(&self, arguments: &[&str]) -> Run {
        let data_dir = Path::new(self.field(0, "data_dir")).parent().unwrap();
        trow(&[&["dev"], arguments, &["--data-dir", data_dir.to_str().unwrap()]].concat())
    }

    fn signal(&self, node: usize, signal: Signal) {
        let pid = i32::try_from(self.nodes[node]["pid"].as_u64().unwrap()).unwrap();
        kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
    }

    /// Stops a node in its tracks. Waits for all of its threads: on a busy machine they go on answering for a while.
    pub fn pause(&self, node: usize) {
        self.signal(node, Signal::STOP);
        until("the node to stand still", || {
            let threads = std::fs::read_dir(format!("/proc/{}/task", self.nodes[node]["pid"])).unwrap();
            let read = |thread: std::fs::DirEntry| std::fs::read_to_string(thread.path().join("status")).ok();
            threads.flatten().filter_map(read).all(|status| status.contains("State:\tT")).then_some(())
        });
    }

    /// Lets a paused node go on.
    pub fn resume(&self, node: usize) {
        self.signal(node, Signal::CONT);
    }

    /// Kills a node as `kill -9` does, and waits until it is gone.
    pub fn kill(&self, node: usize) {
        self.signal(node, Signal::KILL);
        let address = self.field(node, "ops");
        until("the killed node to be gone", || TcpStream::connect(address).is_err().then_some(()));
    }

    /// Starts a node with its printed command, from another directory.
    pub fn restart(&self, node: usize) -> Restarted {
        self.restart_with(node, &[])
    }

    /// The same with further flags.
    pub fn restart_with(&self, node: usize, flags: &[&str]) -> Restarted {
        let line: Vec<&str> = self.nodes[node]["serve_command"]
            .as_array()
            .unwrap()
            .iter()
            .map(|word| word.as_str().unwrap())
            .collect();
        let mut command = Command::new(line[0]);
        command
            .args(&line[1..])
            .args(flags)
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Restarted(command.process_group(cleanup::group()).spawn().unwrap())
    }

    /// Sends SIGTERM; it must end with 0, and so must its nodes.
    pub fn terminate(mut self) {
        let pid = Pid::from_raw(i32::try_from(self.child.id()).unwrap()).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
        let status = until("dev to end", || self.child.try_wait().unwrap());
        assert_eq!(status.code(), Some(0));
        for node in &self.nodes {
            assert!(
                TcpStream::connect(node["ops"].as_str().unwrap()).is_err(),
                "{} still runs",
                node["name"]
            );
        }
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A node that was started with its printed command; killed when dropped.
pub struct Restarted(pub Child);

impl Drop for Restarted {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
