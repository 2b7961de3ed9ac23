//! The `trow` binary: it parses the command line, and runs a node or a client command.
//!
//! A panic in any task ends the process, because a node must not continue without one of its parts. This is a library
//! so that the generator of the CLI reference can reach the command line.

// `println!` and `eprintln!` panic when nobody reads the output any more.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod cli;
mod salvage;

use std::process::ExitCode;

use trow_telemetry::{logging, traces};

use cli::{Cli, Collector};

/// Runs the command that the arguments name.
pub fn main() -> ExitCode {
    let cli = Cli::from_process_args();
    let was_installed = !trow_tls::crypto::install();
    let traces = cli.collector().map(|collector| traces::configure(collector.endpoint())).transpose();
    let traces = traces.map_err(|why| Collector::invalid(&why)).map(Option::unwrap_or_default);
    if let Err(why) = traces.and_then(|traces| logging::start(&cli.log, cli.log_format.into(), traces)) {
        trow_cli::output::note(&why);
        return ExitCode::from(2);
    }
    end_on_panic();
    if was_installed {
        tracing::debug!("TLS provider already installed");
    }
    let code = cli.run();
    traces::finish();
    logging::finish();
    code
}

/// Ends the process when a task panics. Otherwise the node would go on without it.
fn end_on_panic() {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default(panic);
        if std::thread::current().name() == Some(trow_raft_consensus::CHECKING_THREAD) {
            return;
        }
        tracing::error!(panic = %panic, "fatal internal error, exiting");
        std::process::exit(1);
    }));
}

/// Returns the definition of the command line.
pub fn command() -> clap::Command {
    <Cli as clap::CommandFactory>::command()
}
