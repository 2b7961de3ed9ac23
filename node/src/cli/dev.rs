//! `trow dev`: a cluster on loopback, with one process per node.
//!
//! The nodes exit with this process, even if it is killed. Each node is a plain `trow serve`, and is not
//! restarted automatically.

mod control;
mod demo;
mod plan;
mod process;
mod socket;
mod supervisor;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tokio::signal::unix::{Signal, SignalKind, signal};
use trow_cli::failure::Failure;
use trow_cli::output::{Output, note, print_json, print_line};
use trow_cli::table::Table;

use super::serve::Collector;
use control::{Control, command_line};
use demo::{Demo, Started};
use plan::Plan;
use process::Process;
use socket::Listener;
use supervisor::Supervisor;

/// The interval at which the nodes are checked.
const POLL: Duration = Duration::from_millis(100);
const DEFAULT_DATA_DIR: &str = "trow-dev";

/// `trow dev`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Dev {
    #[command(subcommand)]
    control: Option<Control>,
    /// Fill an empty cluster with sample images, policies and findings, and print a link that logs in to the console
    #[arg(long, conflicts_with = "config")]
    demo: bool,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=50))]
    nodes: u16,
    /// Client port of the first node; nodes are 10 ports apart, and each uses four consecutive ports
    #[arg(long, default_value_t = 5000)]
    base_port: u16,
    /// Data directory; reuse it to restart the cluster with its data
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA_DIR)]
    data_dir: PathBuf,
    /// Configuration file for all nodes [default: trow.toml in the data directory, which is created if missing]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    collector: Collector,
    /// Output format
    #[arg(long, short, default_value = "table")]
    output: Output,
}

impl Dev {
    /// Runs the nodes until SIGINT or SIGTERM, each with the flags `logging`, or runs the subcommand.
    pub(super) fn run(self, logging: &[String]) -> Result<(), Failure> {
        if let Some(control) = self.control {
            return control.run();
        }
        if let Some(endpoint) = self.collector.endpoint().filter(|endpoint| !endpoint.is_empty()) {
            trow_telemetry::traces::parse_endpoint(endpoint)
                .map_err(|why| Failure::Usage(Collector::invalid(&why)))?;
        }
        let mut common_flags: Vec<String> =
            logging.iter().cloned().chain(self.collector.arguments()).collect();
        if self.demo {
            common_flags.extend(demo::serve_flags(&self.data_dir).map_err(|why| demo_failure(why.into()))?);
        }
        let plan =
            Plan::new(self.nodes, self.base_port, &self.data_dir, self.config.as_deref(), &common_flags)?;
        let stop_within = plan.check_initial_config()?;
        plan.check_ports()?;
        let is_new = !plan.cluster_dir.exists();
        let _lock = plan.prepare()?;
        let demo = self.demo.then(|| Demo::prepare(&plan, is_new)).transpose().map_err(demo_failure)?;
        if cfg!(debug_assertions) {
            note(&"This is a debug build. For benchmarks and real data, build with `--release`.");
        }
        // The kernel signals the nodes when the thread that spawned them exits, so spawn them from this one.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| Failure::Failed(format!("start the runtime: {error}")))?;
        runtime.block_on(self.supervise(&plan, demo.as_ref(), stop_within))
    }

    async fn supervise(
        &self,
        plan: &Plan,
        demo: Option<&Demo<'_>>,
        stop_within: Duration,
    ) -> Result<(), Failure> {
        let catch = |kind| signal(kind).map_err(|error| Failure::Failed(format!("catch signals: {error}")));
        let mut signals =
            Signals { int: catch(SignalKind::interrupt())?, term: catch(SignalKind::terminate())? };
        let mut supervisor = Supervisor::new(plan, stop_within)?;
        let done = tokio::select! {
            // Ctrl-C also reaches the nodes, whose exit is then not a failure.
            biased;
            () = signals.any() => Ok(()),
            failed = self.run_nodes(plan, demo, &mut supervisor) => failed,
        };
        supervisor.stop_all().await;
        done
    }

    /// Returns only if the nodes fail to start.
    async fn run_nodes(
        &self,
        plan: &Plan,
        demo: Option<&Demo<'_>>,
        supervisor: &mut Supervisor<'_>,
    ) -> Result<(), Failure> {
        supervisor.start_all().await?;
        let demo = match demo {
            Some(demo) => Some((demo, demo.start(supervisor).await.map_err(demo_failure)?)),
            None => None,
        };
        let listener = Listener::bind(&plan.data_dir).inspect_err(|error| {
            let dir = plan.data_dir.display();
            note(&format_args!(
                "`trow dev stop` and `start` are unavailable: create a socket in {dir}: {error}"
            ));
        });
        self.print_nodes(plan, supervisor.nodes(), demo)?;
        supervisor.watch(listener.ok().as_ref(), &self.data_dir).await
    }

    fn print_nodes(
        &self,
        plan: &Plan,
        nodes: &[Process],
        demo: Option<(&Demo<'_>, Started)>,
    ) -> Result<(), Failure> {
        match self.output {
            Output::Json => {
                let nodes: Vec<_> = nodes.iter().map(Process::document).collect();
                let mut document = serde_json::json!({ "nodes": nodes });
                if let Some((_, started)) = demo {
                    document["demo"] =
                        serde_json::json!({ "login_url": started.login_url, "filled": started.is_filled });
                }
                print_json(&document)
            }
            Output::Table => {
                let mut table = Table::new(["NODE", "ID", "PID", "CLIENT", "PEER", "OPS", "WEBHOOK", "DATA"])
                    .droppable(&["DATA", "WEBHOOK", "PEER", "OPS"]);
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
                let last = plan.nodes.last().map_or("", |node| &node.name);
                print_line(&format!(
                    "\nThe console is at http://{client}/ui/: log in as admin with the token in \
                     {dir}/cluster/admin.token.\n\
                     Push and pull through any node, for example {client}/NAME:TAG.\n\
                     The settings are in {config}, and the logs in {dir}/n*.log.\n\
                     Stop a node with `{stop}`, and start it again with `{start}`.\n\
                     Press Ctrl-C to stop the cluster.",
                    dir = plan.data_dir.display(),
                    config = plan.config.display(),
                    stop = command_line(&["stop", last], &self.data_dir),
                    start = command_line(&["start", last], &self.data_dir),
                ))?;
                demo.map_or(Ok(()), |(demo, started)| {
                    print_line(&format!("\n{}", demo.instructions(&started, &self.data_dir)))
                })
            }
        }
    }
}

fn demo_failure(error: anyhow::Error) -> Failure {
    Failure::Failed(format!("--demo: {error:#}"))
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
