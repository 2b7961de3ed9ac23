//! `trow dev stop`, `start` and `restart`, which send requests to the running `trow dev`.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use trow_cli::failure::Failure;
use trow_cli::output::print_line;

use super::socket::{self, Action, NodeState, Request};
use super::{DEFAULT_DATA_DIR, POLL};
use crate::cli::shell::quoted;

/// How long `start` and `restart` wait for the nodes to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The subcommands of `trow dev`.
#[derive(Debug, Subcommand)]
pub(super) enum Control {
    /// Stop nodes of the running cluster, and keep their data
    Stop(Nodes),
    /// Start stopped nodes again, and wait until they are ready
    Start(Nodes),
    /// Restart nodes to apply a changed configuration, and wait until they are ready
    Restart(Nodes),
}

/// The nodes that a subcommand applies to.
#[derive(Debug, Args)]
pub(super) struct Nodes {
    /// Node names, such as n3 [default: all]
    #[arg(value_name = "NODE")]
    names: Vec<String>,
    /// Data directory of the running `trow dev`
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA_DIR)]
    data_dir: PathBuf,
}

impl Control {
    pub(super) fn run(self) -> Result<(), Failure> {
        match self {
            Control::Stop(nodes) => print_each(&nodes.send(Action::Stop)?, "has stopped"),
            Control::Start(nodes) => nodes.start(Action::Start),
            Control::Restart(nodes) => nodes.start(Action::Restart),
        }
    }
}

impl Nodes {
    fn send(&self, action: Action) -> Result<Vec<NodeState>, Failure> {
        socket::send(&self.data_dir, &Request { action, nodes: self.names.clone() })
    }

    /// Polls for readiness, so that `trow dev` remains free to serve other requests.
    fn start(&self, action: Action) -> Result<(), Failure> {
        self.send(action)?;
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            let states = self.send(Action::Check)?;
            let waiting: Vec<String> = states.iter().filter_map(NodeState::waiting_for).collect();
            if waiting.is_empty() {
                return print_each(&states, "is ready");
            }
            if Instant::now() > deadline {
                return Err(Failure::Unavailable(format!(
                    "running, but not ready after {} s: {}; see the logs in {}",
                    READY_TIMEOUT.as_secs(),
                    waiting.join("; "),
                    self.data_dir.display()
                )));
            }
            std::thread::sleep(POLL);
        }
    }
}

fn print_each(states: &[NodeState], predicate: &str) -> Result<(), Failure> {
    states.iter().try_for_each(|state| print_line(&format!("{} {predicate}", state.name)))
}

/// Returns the shell command for a subcommand. It names the binary as the user did, since it may not be installed.
pub(super) fn command_line(subcommand: &[&str], data_dir: &Path) -> String {
    let program =
        std::env::args_os().next().map_or("trow".into(), |name| name.to_string_lossy().into_owned());
    let mut words = vec![program, "dev".to_owned()];
    words.extend(subcommand.iter().map(|word| (*word).to_owned()));
    if data_dir != Path::new(DEFAULT_DATA_DIR) {
        words.push(format!("--data-dir={}", data_dir.display()));
    }
    quoted(&words)
}
