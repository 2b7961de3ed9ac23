//! `trow bench`: benchmarks a registry as a client, fills it with manifests, and benchmarks reading them.
//!
//! It works with any registry. Only the ops listener's counters are specific to Trow.

mod address;
mod case;
mod clean;
mod connection;
mod contender;
mod content;
mod dataset;
mod error;
mod fill;
mod flags;
mod load;
mod machine;
mod metrics;
mod named;
mod objects;
mod plan;
mod process;
mod report;
mod run;
mod series;
mod stats;
mod target;
mod text;
mod work;

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use indicatif::{ProgressBar, ProgressStyle};
use trow_api_admin::text::{human_bytes, pluralize};
use trow_raft_types::RepoName;

use super::failure::Failure;
use super::output::{Output, note, print_json, print_line};
use case::Case;
use error::BenchError;
use fill::Fill;
use flags::{Manifests, Registry, Rounds};
use plan::Plan;
use report::{FillReport, Report};
use run::{Reads, Run};

const ABOUT_RUN: &str = "\
The benchmark pushes one large blob for the pull test and one for each round of the push test, plus up to 50,000 \
small blobs or manifests per round. It prints the maximum total size at the start. Trow needs that much space for \
each replica. The data is deleted at the end, but a registry may free the space later.

With `--ops` for every node, each push round waits for the third replica and includes its CPU time. Each round \
starts at a different node.";

/// `trow bench`.
#[derive(Debug, Subcommand)]
pub enum Bench {
    /// Measure pulls and pushes of small and large objects, optionally against other registries
    #[command(after_help = ABOUT_RUN)]
    Run {
        #[command(flatten)]
        registry: Registry,
        #[command(flatten)]
        rounds: Rounds,
        /// Run only this case (repeatable) [default: all]
        #[arg(long, value_name = "CASE", value_delimiter = ',')]
        only: Vec<Case>,
        /// Size of the large blob, from 1MiB to 4GiB; it is held in memory
        #[arg(long, value_name = "SIZE", default_value = "512MiB", value_parser = big_size)]
        big_blob: usize,
        /// Directory on the registries' file system, used to measure fsync latency and synced between rounds
        #[arg(long, value_name = "DIR")]
        disk: Option<PathBuf>,
        /// Keep the pushed data
        #[arg(long)]
        keep: bool,
        /// Output format
        #[arg(long, short, default_value = "table")]
        output: Output,
    },
    /// Fill the registry with small manifests, which are not deleted afterwards
    Fill {
        #[command(flatten)]
        registry: Registry,
        #[command(flatten)]
        manifests: Manifests,
        /// Resume an interrupted fill
        #[arg(long)]
        resume: bool,
        /// Output format
        #[arg(long, short, default_value = "table")]
        output: Output,
    },
    /// Measure random reads of the manifests from `trow bench fill`
    Read {
        #[command(flatten)]
        registry: Registry,
        #[command(flatten)]
        rounds: Rounds,
        #[command(flatten)]
        manifests: Manifests,
        /// Output format
        #[arg(long, short, default_value = "table")]
        output: Output,
    },
}

impl Bench {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Bench::Run { registry, rounds, only, big_blob, disk, keep, output } => {
                let everything = <Case as clap::ValueEnum>::value_variants().to_vec();
                let cases = if only.is_empty() { everything } else { only };
                let run = Run { plan: Plan { disk, ..rounds.plan(registry)? }, cases, big: big_blob, keep };
                let repository = format!("trow-bench/{:016x}", rand::random::<u64>());
                let repository: RepoName =
                    repository.parse().map_err(|error| Failure::Failed(format!("{repository}: {error}")))?;
                let most = human_bytes(run.max_bytes());
                note(&format_args!(
                    "writing to the repository {repository}, at most {most} for each registry"
                ));
                let report = on_all_cores(run.run(repository, &bar(0)))?;
                print_report(output, &report)
            }
            Bench::Read { registry, rounds, manifests, output } => {
                let read = Reads { plan: rounds.plan(registry)?, dataset: manifests.dataset() };
                let report = on_all_cores(read.run(&bar(0)))?;
                print_report(output, &report)
            }
            Bench::Fill { registry, manifests, resume, output } => {
                let bar = bar(manifests.manifests);
                let (target, filled) = (registry.target()?, manifests.dataset());
                let fill = Fill {
                    target,
                    dataset: filled,
                    ops: registry.ops,
                    clients: usize::from(registry.clients),
                    resume,
                };
                let report = on_all_cores(fill.run(&bar))?;
                bar.finish_and_clear();
                print_fill_report(output, &report)
            }
        }
    }
}

/// Parses the size of the big blob, which is limited because the blob is kept in memory.
fn big_size(text: &str) -> Result<usize, String> {
    let size = trow_api_policy::size::bytes(text).filter(|size| (1 << 20..=4 << 30).contains(size));
    size.and_then(|size| usize::try_from(size).ok())
        .ok_or_else(|| "expected a size from 1MiB to 4GiB".to_owned())
}

/// Runs `work` on a multi-threaded runtime, so that the client is not the bottleneck.
fn on_all_cores<T>(work: impl Future<Output = Result<T, BenchError>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(format!("start the runtime: {error}")))?;
    Ok(runtime.block_on(work)?)
}

fn bar(length: u64) -> ProgressBar {
    let bar = ProgressBar::new(length);
    let form = "{msg} {wide_bar} {human_pos} of {human_len}, {eta} left";
    if let Ok(style) = ProgressStyle::with_template(form) {
        bar.set_style(style);
    }
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

fn print_report(output: Output, report: &Report) -> Result<(), Failure> {
    match output {
        Output::Json => print_json(report)?,
        Output::Table => print_line(&text::of_report(report))?,
    }
    check_errors(report.errors, report.first_error.as_deref())
}

fn print_fill_report(output: Output, report: &FillReport) -> Result<(), Failure> {
    match output {
        Output::Json => print_json(report)?,
        Output::Table => print_line(&text::of_fill(report))?,
    }
    check_errors(report.figures.errors, report.first_error.as_deref())
}

/// Fails if any operation failed, since that invalidates the results.
fn check_errors(errors: u64, first: Option<&str>) -> Result<(), Failure> {
    match errors {
        0 => Ok(()),
        _ => Err(Failure::Failed(format!(
            "{} failed; first error: {}",
            pluralize(errors, "operation"),
            first.unwrap_or("?")
        ))),
    }
}
