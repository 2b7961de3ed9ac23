//! Starts, watches and stops the nodes of `trow dev`.

use std::path::Path;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use trow_cli::failure::Failure;
use trow_cli::output::note;

use super::POLL;
use super::control::command_line;
use super::plan::Plan;
use super::process::{self, Process};
use super::socket::{Action, Listener, NodeState, Request};

/// After this long, a message lists the nodes that are not ready yet.
const SLOW_START: Duration = Duration::from_secs(15);

/// The nodes of a plan, in its order.
pub(super) struct Supervisor<'p> {
    plan: &'p Plan,
    nodes: Vec<Process>,
    /// The nodes' shutdown timeout.
    stop_within: Duration,
    http: reqwest::Client,
}

impl<'p> Supervisor<'p> {
    pub(super) fn new(plan: &'p Plan, stop_within: Duration) -> Result<Supervisor<'p>, Failure> {
        let http =
            reqwest::Client::builder().no_proxy().tls_certs_only([]).timeout(Duration::from_secs(2)).build();
        let http = http.map_err(|error| Failure::Failed(format!("create the HTTP client: {error}")))?;
        Ok(Supervisor { plan, nodes: Vec::new(), stop_within, http })
    }

    pub(super) fn nodes(&self) -> &[Process] {
        &self.nodes
    }

    /// Starts all nodes, and waits until they are ready. Fails if one exits first.
    pub(super) async fn start_all(&mut self) -> Result<(), Failure> {
        for node in &self.plan.nodes {
            self.nodes.push(Process::start(node)?);
        }
        self.wait_until_ready().await
    }

    /// Restarts all nodes, and waits until they are ready.
    pub(super) async fn restart_all(&mut self) -> Result<(), Failure> {
        self.apply(Request { action: Action::Restart, nodes: Vec::new() }).await?;
        self.wait_until_ready().await
    }

    async fn wait_until_ready(&mut self) -> Result<(), Failure> {
        let bar = ProgressBar::new_spinner();
        bar.enable_steady_tick(POLL);
        let began = Instant::now();
        let mut noted = false;
        loop {
            let states = self.apply(Request { action: Action::Check, nodes: Vec::new() }).await?;
            let waiting: Vec<String> = states.iter().filter_map(NodeState::waiting_for).collect();
            if waiting.is_empty() {
                return Ok(());
            }
            bar.set_message(waiting.join("; "));
            if !noted && began.elapsed() > SLOW_START {
                noted = true;
                note(&format_args!("not ready yet: {}", waiting.join("; ")));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    pub(super) async fn stop_all(mut self) {
        process::stop(self.nodes.iter_mut().collect(), self.stop_within).await;
    }

    /// Serves requests, and reports nodes that exit by themselves. `data_dir` is as the user typed it.
    pub(super) async fn watch(&mut self, listener: Option<&Listener>, data_dir: &Path) -> ! {
        loop {
            let accept = async { listener?.accept().await.ok() };
            tokio::select! {
                Some(mut connection) = accept => {
                    let result = async { self.apply(connection.request().await?).await }.await;
                    connection.respond(result).await;
                }
                () = tokio::time::sleep(POLL) => {}
            }
            for node in &mut self.nodes {
                if let Some(status) = node.take_exit_status() {
                    let name = &node.planned().name;
                    let command = command_line(&["start", name], data_dir);
                    note(&format_args!("{name} has exited ({status}). Start it again with: {command}"));
                }
            }
        }
    }

    async fn apply(&mut self, Request { action, nodes: names }: Request) -> Result<Vec<NodeState>, Failure> {
        if let Some(name) = names.iter().find(|name| self.plan.nodes.iter().all(|node| node.name != **name)) {
            let known: Vec<&str> = self.plan.nodes.iter().map(|node| node.name.as_str()).collect();
            return Err(Failure::Usage(format!(
                "there is no node {name:?}: choose from {}",
                known.join(", ")
            )));
        }
        let is_selected = |node: &&mut Process| names.is_empty() || names.contains(&node.planned().name);
        // Check first, so that a command that fails has stopped no node.
        if matches!(action, Action::Start | Action::Restart) {
            self.stop_within = self.stop_within.max(self.plan.check_config()?);
        }
        if action != Action::Check {
            self.nodes.iter_mut().filter(is_selected).try_for_each(check_not_started_elsewhere)?;
        }
        if matches!(action, Action::Stop | Action::Restart) {
            process::stop(self.nodes.iter_mut().filter(is_selected).collect(), self.stop_within).await;
        }
        let mut states = Vec::new();
        for node in self.nodes.iter_mut().filter(is_selected) {
            let mut state = NodeState { name: node.planned().name.clone(), not_ready: None };
            match action {
                Action::Check => {
                    node.check_running()?;
                    state.not_ready = node.check_ready(&self.http).await.err();
                }
                Action::Start | Action::Restart if !node.is_running() => {
                    *node = Process::start(node.planned())?
                }
                Action::Start | Action::Restart | Action::Stop => {}
            }
            states.push(state);
        }
        Ok(states)
    }
}

/// Fails if something listens on the ports of a node that has exited, such as that node started with `trow serve`.
fn check_not_started_elsewhere(node: &mut Process) -> Result<(), Failure> {
    if node.is_running() {
        return Ok(());
    }
    match node.planned().ports_in_use().first() {
        None => Ok(()),
        Some(address) => Err(Failure::Failed(format!(
            "a process that `trow dev` did not start is listening on {address}, a port of {}: stop that process",
            node.planned().name
        ))),
    }
}
