//! `trow dev`: a cluster on loopback, with one process per node.
//!
//! The nodes exit with this process, even if it is killed. Each node is a plain `trow serve` with the printed
//! command, and is not restarted if it exits.

mod plan;
mod process;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::ProgressBar;
use tokio::signal::unix::{Signal, SignalKind, signal};
use trow_cli::failure::Failure;
use trow_cli::output::{Output, note, print_json, print_line};
use trow_cli::table::Table;

use super::serve::Collector;
use plan::{Plan, PlannedNode};
use process::Process;

/// The interval at which the nodes are checked.
const POLL: Duration = Duration::from_millis(100);
/// After this long, a message lists the nodes that are not ready yet.
const SLOW_START: Duration = Duration::from_secs(15);

/// `trow dev`.
#[derive(Debug, Args)]
pub struct Dev {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=50))]
    nodes: u16,
    /// Client port of the first node; nodes are 10 ports apart, and each uses four consecutive ports
    #[arg(long, default_value_t = 5000)]
    base_port: u16,
    /// Data directory; reuse it to restart the cluster with its data
    #[arg(long, value_name = "DIR", default_value = "trow-dev")]
    data_dir: PathBuf,
    /// Configuration file for all nodes
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    collector: Collector,
    /// Output format
    #[arg(long, default_value = "table")]
    output: Output,
}

impl Dev {
    /// Runs the nodes until SIGINT or SIGTERM, each with the flags `logging`.
    pub(super) fn run(self, logging: &[String]) -> Result<(), Failure> {
        if let Some(endpoint) = self.collector.endpoint().filter(|endpoint| !endpoint.is_empty()) {
            trow_server::traces::parse_endpoint(endpoint)
                .map_err(|why| Failure::Usage(Collector::invalid(&why)))?;
        }
        let common_flags: Vec<String> = logging.iter().cloned().chain(self.collector.arguments()).collect();
        let plan =
            Plan::new(self.nodes, self.base_port, &self.data_dir, self.config.as_deref(), &common_flags)?;
        let stop_within = plan.check_config()?;
        plan.check_ports()?;
        plan.prepare()?;
        // The kernel signals the nodes when the thread that spawned them exits, so spawn them from this one.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::Failed(format!("start the runtime: {error}")))?;
        runtime.block_on(self.supervise(&plan, stop_within))
    }

    async fn supervise(&self, plan: &Plan, stop_within: Duration) -> Result<(), Failure> {
        let catch = |kind| signal(kind).map_err(|error| Failure::Failed(format!("catch signals: {error}")));
        let mut signals =
            Signals { int: catch(SignalKind::interrupt())?, term: catch(SignalKind::terminate())? };
        let mut nodes = Vec::new();
        for node in &plan.nodes {
            match Process::start(node) {
                Ok(process) => nodes.push(process),
                Err(failure) => {
                    process::stop(nodes, stop_within).await;
                    return Err(failure);
                }
            }
        }
        let ready = tokio::select! {
            ready = until_ready(&mut nodes) => ready.map(|()| true),
            () = signals.any() => Ok(false),
        };
        let done = match ready {
            Ok(true) => self.print_nodes(plan, &nodes),
            Ok(false) => {
                process::stop(nodes, stop_within).await;
                return Ok(());
            }
            Err(failure) => Err(failure),
        };
        if done.is_ok() {
            watch(&mut nodes, &mut signals).await;
        }
        process::stop(nodes, stop_within).await;
        done
    }

    fn print_nodes(&self, plan: &Plan, nodes: &[Process]) -> Result<(), Failure> {
        match self.output {
            Output::Json => {
                let nodes: Vec<_> = nodes.iter().map(Process::document).collect();
                print_json(&serde_json::json!({ "nodes": nodes }))
            }
            Output::Table => {
                let mut table = Table::new(["NODE", "ID", "PID", "CLIENT", "PEER", "OPS", "WEBHOOK", "DATA"]);
                for node in nodes {
                    let planned = node.planned();
                    table.row([
                        planned.name.clone(),
                        node.node_id().to_owned(),
                        node.pid().to_string(),
                        planned.client.to_string(),
                        planned.peer.to_string(),
                        planned.ops.to_string(),
                        planned.webhook.to_string(),
                        planned.data_dir.display().to_string(),
                    ]);
                }
                print_line(&table.to_string())?;
                let client = plan.nodes.first().map(|node| node.client.to_string()).unwrap_or_default();
                print_line(&format!(
                    "\nThe console is at http://{client}/ui/: log in as admin with the token in \
                     {dir}/cluster/admin.token.\nPush and pull through any node, for example {client}/NAME:TAG. \
                     Logs are in {dir}/n*.log. Press Ctrl-C to stop.",
                    dir = plan.data_dir.display()
                ))
            }
        }
    }
}

struct Signals {
    int: Signal,
    term: Signal,
}

impl Signals {
    async fn any(&mut self) {
        tokio::select! {
            _ = self.int.recv() => {}
            _ = self.term.recv() => {}
        }
    }
}

/// Waits until all nodes are ready. Fails if one exits first.
async fn until_ready(nodes: &mut [Process]) -> Result<(), Failure> {
    let http =
        reqwest::Client::builder().no_proxy().tls_certs_only([]).timeout(Duration::from_secs(2)).build();
    let http = http.map_err(|error| Failure::Failed(format!("create the HTTP client: {error}")))?;
    let bar = ProgressBar::new_spinner();
    bar.enable_steady_tick(POLL);
    let began = Instant::now();
    let mut noted = false;
    loop {
        let mut waiting = Vec::new();
        for node in nodes.iter_mut() {
            node.check_running()?;
            if let Err(why) = node.check_ready(&http).await {
                waiting.push(format!("{}: {why}", node.planned().name));
            }
        }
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

/// Waits for a signal. If a node exits, prints the command that restarts it.
async fn watch(nodes: &mut [Process], signals: &mut Signals) {
    loop {
        tokio::select! {
            () = signals.any() => return,
            () = tokio::time::sleep(POLL) => {}
        }
        for node in nodes.iter_mut() {
            if let Some(status) = node.take_exit_status() {
                let PlannedNode { name, serve_command, .. } = node.planned();
                let command = plan::quoted(serve_command);
                note(&format_args!("{name} has exited ({status}). Restart it with: {command}"));
            }
        }
    }
}
