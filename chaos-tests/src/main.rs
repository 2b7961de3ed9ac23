//! The `chaos-tests` binary, for runs that take too long to be tests. See `RELEASE.md`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use chaos_tests::release::{self, Goal, Progress};
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

/// Long-running fault injection tests for Trow
#[derive(Debug, Parser)]
enum Command {
    /// Combine every class of fault with every other, until the target counts are reached
    ///
    /// An interrupted run resumes where it stopped. Exits with 0 if the counts are reached without a failure.
    Release {
        /// Directory for the progress, the report, histories, and the logs of failed rounds
        #[arg(long, default_value = "target/release-run")]
        dir: PathBuf,
        /// Seed for each round's faults, their order and their nodes [default: random, or the one saved in DIR]
        #[arg(long)]
        seed: Option<u64>,
        #[command(flatten)]
        goal: Goal,
        /// Print the report as JSON
        #[arg(long)]
        json: bool,
    },
    /// Print the report of a finished or ongoing run
    Report {
        /// The directory of the run
        #[arg(long, default_value = "target/release-run")]
        dir: PathBuf,
        /// Print the report as JSON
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
