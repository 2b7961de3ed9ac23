//! The program `trow`: a node of a registry cluster, and the commands to manage the cluster.
//!
//! It is a library only so that fuzz targets can reach its parsers. A panic in any task ends the process, because a node must
//! not go on without one of its parts. The exit codes are 0 for done, 1 for failed, 2 for wrong usage or configuration, 3
//! for no server or no quorum, and 4 for an incomplete backup or restore.

// `println!` and `eprintln!` panic when nobody reads the output any more.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod audit;
mod backup;
mod blobs;
mod cli;
mod cluster;
mod config;
mod console;
mod events;
mod failpoint;
mod image_layout;
mod issuers;
mod kubernetes;
mod logging;
mod observed;
mod problems;
mod proxy;
mod reclaim;
mod recovery;
mod run;
mod scrub;
mod server;
mod tls;
mod traces;
mod watch;

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;

use std::process::ExitCode;

use cli::{Cli, Collector};

/// Runs the command that the arguments name.
pub fn main() -> ExitCode {
    let cli = Cli::of_process();
    let was_installed = rustls::crypto::ring::default_provider().install_default().is_err();
    let traces = cli.collector().map(|collector| traces::configure(collector.endpoint())).transpose();
    let traces = traces.map_err(|why| Collector::invalid(&why)).map(Option::unwrap_or_default);
    if let Err(why) = traces.and_then(|traces| logging::start(&cli.log, cli.log_format, traces)) {
        cli::note(&why);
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
