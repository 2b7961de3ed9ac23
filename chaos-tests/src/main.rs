//! The `chaos-tests` binary, for runs that take too long to be tests. See `RELEASE.md`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use chaos_tests::release::{self, Goal, Progress};
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

/// Real processes, real faults, recorded histories, checkers
#[derive(Debug, Parser)]
enum Command {
    /// Have every class of fault happen with every other, until the counts are reached
    ///
    /// A run that was stopped goes on where it was. Exit code 0 if the counts are reached and nothing was found.
    Release {
        /// For progress, report, histories, and the logs of rounds that failed
        #[arg(long, default_value = "target/release-run")]
        dir: PathBuf,
        /// Decides which faults each round has, their order and their nodes [default: a new one, or that in DIR]
        #[arg(long)]
        seed: Option<u64>,
        #[command(flatten)]
        goal: Goal,
        /// Print the report as JSON
        #[arg(long)]
        json: bool,
    },
    /// Print the report of a run as far as it is, also while it goes on
    Report {
        /// The directory of the run
        #[arg(long, default_value = "target/release-run")]
        dir: PathBuf,
        /// Print it as JSON
        #[arg(long)]
        json: bool,
    },
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<ExitCode> {
    let (dir, json) = match Command::parse() {
        Command::Report { dir, json } => (dir, json),
        Command::Release { dir, seed, goal, json } => {
            let (mut terminate, mut interrupt) =
                (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
            // Dropping the run ends its nodes and unmounts their disks.
            tokio::select! {
                ran = release::run(&dir, seed, goal) => drop(ran?),
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            (dir, json)
        }
    };
    let progress = Progress::load(&dir)?.with_context(|| format!("{} has no run", dir.display()))?;
    println!("{}", if json { serde_json::to_string_pretty(&progress)? } else { progress.to_string() });
    Ok(if progress.has_passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
