//! A cluster that supports every fault: each node has its own disk and clock, and its own link to each other node.
//!
//! **Invariant:** a node that exits without a fault that explains it is recorded in `surprises`.

mod bootstrap;
mod corrupt_log;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use reqwest::Method;
use rustix::process::{Pid, Signal};
use serde_json::Value;

use super::inventory::Inventory;
use super::{Class, WAIT_LIMIT};
use crate::client::Client;
use crate::clock;
use crate::cluster::Cluster;
use crate::disk::{Disk, MountNamespace};
use crate::image::Image;
use crate::link::Link;
use crate::process::Node;
use crate::wait::until_ok;
pub(super) use bootstrap::Setup;
pub(super) use corrupt_log::{CorruptLog, Reaction, Remedy};

/// The minimum number of members at the start of a round.
pub(super) const FOUNDERS: usize = 5;
/// The maximum number of members.
pub(super) const MACHINES: usize = 7;
/// The repository of the images that last as long as the cluster.
pub(super) const KEPT: &str = "kept";
/// The directory on a node's disk with the files that fill it.
pub(super) const FILLER: &str = "filler";

/// The simulated machine of a node.
#[derive(Debug)]
pub(super) struct Machine {
    pub disk: Disk,
    /// The disk must be remounted before use.
    pub is_off: bool,
    /// The fault that has filled the disk, with files in [`FILLER`].
    pub filler: Option<Class>,
    /// Bits of its log were flipped in this round.
    pub corrupt_log: Option<CorruptLog>,
    /// Its blob reads failed in this round, which may have aborted a scrub.
    pub had_read_errors: bool,
    /// A fault may make the current process exit.
    pub may_end: bool,
    /// The node is being drained or removed, and exits once it has left.
    pub is_leaving: bool,
    /// The process ID, until the process is known to have exited.
    pub pid: Option<Pid>,
    /// The exit status of the last process.
    pub ended: Option<ExitStatus>,
    /// The file with its clock offset.
    pub clock: PathBuf,
    pub client: Client,
    /// A client of its ops listener.
    pub ops: Client,
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.pid.into_iter().for_each(clock::clean_up_after);
    }
}

/// A cluster and its machines.
#[derive(Debug)]
pub(super) struct Testbed {
    /// Declared before the mount namespace, so that the nodes are killed before their disks are removed.
    pub cluster: Cluster,
    pub namespace: MountNamespace,
    pub machines: Vec<Machine>,
    /// The links, keyed by caller and callee.
    pub links: BTreeMap<(usize, usize), Link>,
    /// The id of each member, as of the last time that the cluster was settled.
    pub members: BTreeMap<usize, String>,
    /// The member that runs the previous version.
    pub old: Option<usize>,
    /// The image whose blob files get corrupted. Its layers are too large to be served without accessing their files.
    pub layers: Image,
    /// The image whose manifest gets corrupted. No client reads it, because a corrupt row may be served until detected.
    pub canary: Image,
    pub inventory: Inventory,
    /// The administrator's `Authorization` header.
    pub authorization: String,
    pub surprises: Vec<String>,
}

impl Testbed {
    pub(super) fn node(&mut self, node: usize) -> &mut Node {
        &mut self.cluster.nodes[node]
    }

    pub(super) fn name(&self, node: usize) -> String {
        self.cluster.nodes[node].name.clone()
    }

    pub(super) fn has_spare(&self) -> bool {
        self.members.len() < MACHINES
    }

    /// Whether the node's process is running. Records an unexpected exit in `surprises`.
    pub(super) fn runs(&mut self, node: usize) -> bool {
        let (process, machine) = (&mut self.cluster.nodes[node], &mut self.machines[node]);
        if process.pid().is_none() {
            return false;
        }
        let Ok(status) = process.wait(Duration::ZERO) else { return true };
        machine.pid.take().into_iter().for_each(clock::clean_up_after);
        machine.ended = status;
        let is_expected = machine.may_end
            || machine.is_leaving
            || machine
                .corrupt_log
                .as_mut()
                .is_some_and(|log| log.explains_exit(status, &process.log_tail(1)));
        if !is_expected {
            self.surprises.push(format!(
                "{} ended by itself ({status:?}): {}",
                process.name,
                process.log_tail(3)
            ));
        }
        false
    }

    /// The nodes that run and are not paused.
    pub(super) fn awake(&mut self) -> Vec<usize> {
        (0..MACHINES).filter(|node| self.runs(*node) && !self.node(*node).is_stopped()).collect()
    }

    /// Kills the node with SIGKILL, if it is running.
    pub(super) fn kill(&mut self, node: usize) {
        if self.runs(node) {
            self.node(node).signal(Signal::KILL);
            self.machines[node].ended = self.node(node).wait(WAIT_LIMIT).ok().flatten();
            self.machines[node].pid.take().into_iter().for_each(clock::clean_up_after);
        }
    }

    /// Remounts the disk if it has failed, which kills its node.
    pub(super) fn mount(&mut self, node: usize) -> Result<()> {
        if std::mem::take(&mut self.machines[node].is_off) {
            self.kill(node);
            self.machines[node].disk.power_on(&self.namespace)?;
        }
        Ok(())
    }

    /// Starts the node, unless it runs. If it has rejected its log, the operator repairs or replaces it.
    pub(super) fn start(&mut self, node: usize) -> Result<()> {
        self.mount(node)?;
        if self.runs(node) {
            return Ok(());
        }
        // A node is not guaranteed to start on a disk without a free inode.
        self.machines[node].may_end = self.machines[node].filler == Some(Class::NoInodes);
        let words = self.node(node).command.len();
        match self.machines[node].corrupt_log.as_mut().and_then(CorruptLog::take_due_remedy) {
            Some(Remedy::Replace) => self.wipe(node)?,
            Some(Remedy::Repair) => self.node(node).command.push(corrupt_log::REPAIR_FLAG.to_owned()),
            None => (),
        }
        let started = self.node(node).start();
        self.node(node).command.truncate(words);
        self.machines[node].pid = self.node(node).pid();
        started
    }

    /// Kills the node and wipes its disk.
    pub(super) fn wipe(&mut self, node: usize) -> Result<()> {
        self.kill(node);
        self.mount(node)?;
        let dir = self.node(node).data_dir.clone();
        for entry in std::fs::read_dir(&dir)? {
            let path = entry?.path();
            if path.is_dir() { std::fs::remove_dir_all(path)? } else { std::fs::remove_file(path)? }
        }
        // Sync, or a power loss would bring some files back.
        Ok(rustix::fs::syncfs(std::fs::File::open(dir)?)?)
    }

    /// Returns the status from `node`, which must be confirmed by a quorum.
    pub(super) async fn status(&self, node: usize) -> Result<Value> {
        let status = self.cluster.admin.status(&self.machines[node].client).await?;
        ensure!(status["quorum"] == true && status["stale"] == false, "{} has no quorum", self.name(node));
        Ok(status)
    }

    /// Whether the node's `/readyz` is 200.
    pub(super) async fn is_ready(&self, node: usize) -> bool {
        let ops = &self.machines[node].ops;
        ops.send("GET readyz", ops.request(Method::GET, "/readyz")).await.is_ok_and(|response| response.ok())
    }

    /// Queries `node` whether the cluster is `healthy` or `settled`.
    pub(super) async fn health(&self, node: usize, condition: &str) -> Result<Value> {
        let client = self.machines[node].client.clone().authorized(&self.authorization);
        let request = client.request(Method::GET, &format!("/-/trow/v1/health?for={condition}"));
        let response = client.send("GET health", request).await?;
        ensure!(response.ok(), "{response}");
        Ok(serde_json::from_slice(&response.body)?)
    }

    /// Runs `trow` through `node` until it exits with one of `codes`.
    pub(super) async fn command(&self, node: usize, arguments: &[&str], codes: &[i32]) -> Result<()> {
        until_ok(&format!("trow {} succeeds", arguments.join(" ")), WAIT_LIMIT, async || {
            let (code, output) = self.try_command(node, arguments).await?;
            ensure!(codes.contains(&code), "it exited with {code}: {output}");
            Ok(())
        })
        .await
    }

    /// Runs `trow` through `node` once, and returns its exit code and output.
    pub(super) async fn try_command(&self, node: usize, arguments: &[&str]) -> Result<(i32, String)> {
        let run = self.cluster.admin.run(&self.cluster.nodes[node].client, arguments);
        let (code, out, err) = tokio::time::timeout(WAIT_LIMIT, run).await.context("it did not exit")??;
        Ok((code, err + &out))
    }

    /// Drains or removes the member on `node`. Sends the request to each member in turn, starting at index `first`.
    pub(super) async fn change_member(
        &self,
        node: usize,
        method: Method,
        suffix: &str,
        first: usize,
    ) -> Result<()> {
        let path = format!("/-/trow/v1/members/{}{suffix}", self.members[&node]);
        let nodes = self.clients();
        let mut nodes = nodes.iter().cycle().skip(first);
        until_ok("the change is accepted", WAIT_LIMIT, async || {
            let node = nodes.next().context("a member")?.clone().with_timeout(WAIT_LIMIT / 3);
            let node = node.authorized(&self.authorization);
            let response = node.send("change a member", node.request(method.clone(), &path)).await?;
            // After a lost response, the member may be gone already.
            ensure!(response.ok() || response.status == 404, "{response}");
            Ok(())
        })
        .await
    }

    /// The members that a status names, with their ids.
    pub(super) fn members_of(&self, status: &Value) -> Result<BTreeMap<usize, String>> {
        let member = |row: &Value| {
            let node = self.cluster.nodes.iter().position(|node| row["name"] == node.name.as_str())?;
            Some((node, row["id"].as_str()?.to_owned()))
        };
        let members = status["members"].as_array().and_then(|rows| rows.iter().map(member).collect());
        members.with_context(|| format!("unknown members in {status}"))
    }

    /// A client of each member.
    pub(super) fn clients(&self) -> Vec<Client> {
        self.members.keys().map(|node| self.machines[*node].client.clone()).collect()
    }

    /// Stops the cluster and deletes its files.
    pub(super) fn done(self) {
        self.cluster.done();
    }

    /// Stops the cluster, and saves the nodes' logs in `dir`.
    pub(super) fn keep_logs(self, dir: &Path) -> Result<()> {
        std::fs::create_dir_all(dir)?;
        for node in self.cluster.nodes.iter().filter(|node| node.log.exists()) {
            std::fs::copy(&node.log, dir.join(format!("{}.log", node.name)))?;
        }
        self.done();
        Ok(())
    }
}
