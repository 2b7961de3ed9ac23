//! `trow scan`: scans one image, prints its SBOM, shows the status, or runs the worker.

mod database;
mod image;
mod worker;

use clap::Subcommand;
use futures::TryStreamExt as _;
use trow_api_admin::client::IntoCall;
use trow_api_admin::endpoints::scan::{GetScanSbom, GetScanStatus};
use trow_api_admin::text::human_duration;
use trow_api_admin::types::scan::ScanStatus;
use trow_api_admin::types::scan::worker::DOCUMENT_MAX;
use trow_raft_types::clock;

use super::client::{Client, Server, address, block_on};
use super::common::Common;
use super::escape::{escape, escape_json};
use super::failure::Failure;
use super::output::print;
use super::table::{Table, fields};
pub(crate) use image::findings_table;

/// `trow scan`.
#[derive(Debug, Subcommand)]
pub enum Scan {
    /// Scan an image unless its result is current, and list its vulnerabilities
    #[command(
        after_help = "Exit codes: 0 no finding reaches --severity; 1 a finding does, --policy denies the image, or \
                            there is no current result; 2 invalid arguments; 3 server unreachable or no quorum; 6 no finding \
                            counts for --severity or --policy, but the scan is incomplete or its database is outdated."
    )]
    Image(image::ScanImage),
    /// Print the SBOM of a scanned image as CycloneDX JSON
    Sbom {
        /// REPO:TAG or REPO@DIGEST, or an upstream image with its host
        image: String,
        /// Platform of an index, such as linux/arm64 [default: the one that is scanned]
        #[arg(long)]
        platform: Option<String>,
        #[command(flatten)]
        server: Server,
    },
    /// Show the worker, its database, the queue and failed scans
    Status {
        #[command(flatten)]
        common: Common,
    },
    /// Run the worker that scans images with Trivy; needs `cluster: [scan]`
    Worker(worker::ScanWorker),
}

impl Scan {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Scan::Image(image) => image.run(),
            Scan::Sbom { image, platform, server } => {
                let (client, host) = (server.client()?, registry_host(&server)?);
                let sbom = block_on(download_sbom(&client, GetScanSbom { name: image, host, platform }))?;
                print(escape_json(&String::from_utf8_lossy(&sbom)).as_bytes())
            }
            Scan::Status { common } => {
                let status = common.call(GetScanStatus {})?;
                Failure::if_stale(status.stale, common.print(&status, format_status))
            }
            Scan::Worker(worker) => worker.run(),
        }
    }
}

fn registry_host(server: &Server) -> Result<Option<String>, Failure> {
    Ok(Some(address::registry_host(&server.connection()?.base).to_owned()))
}

/// Downloads a compressed SBOM or analysis.
async fn download(client: &Client, request: impl IntoCall) -> Result<Vec<u8>, Failure> {
    let (mut chunks, mut compressed) = (client.download(request).await?, Vec::new());
    while let Some(chunk) = chunks.try_next().await?.filter(|_| compressed.len() <= 2 * DOCUMENT_MAX) {
        compressed.extend_from_slice(&chunk);
    }
    Ok(compressed)
}

async fn download_sbom(client: &Client, request: GetScanSbom) -> Result<Vec<u8>, Failure> {
    trow_scan::decompress(&download(client, request).await?)
        .map_err(|why| Failure::Failed(format!("failed to read the SBOM: {why}")))
}

fn format_status(status: &ScanStatus) -> String {
    let age = |at: u64| human_duration(clock::now().saturating_sub(at));
    let worker = status.worker.as_ref();
    let seen = worker
        .zip(status.contact)
        .map(|(it, at)| format!("{}, last recorded contact {} ago", it.scanner, age(at)));
    let dated = |date: u64| format!("{}, {} old", clock::timestamp(date), age(date));
    let database = worker.and_then(|it| it.database).map(dated);
    let mut sections = vec![fields([
        ("worker", seen.or_else(|| Some("none".to_owned()))),
        ("database", database.or_else(|| Some("none".to_owned()))),
        ("Java index", worker.and_then(|it| it.java_database).map(dated)),
        ("database error", worker.and_then(|it| it.error.clone())),
        ("watched", Some(status.watched.to_string())),
        ("queue", Some(status.queue.to_string())),
        ("results", Some(status.results.to_string())),
        ("failed", Some(status.failed.to_string())),
    ])];
    let mut failures = Table::new(["FAILED IMAGE", "TIME", "CAUSE"]).times(&["TIME"]);
    for failure in &status.failures {
        failures.optional_row(
            [failure.image.clone(), clock::timestamp(failure.at), failure.why.clone()].map(Some),
        );
    }
    sections.push(failures.unless_empty());
    sections
        .push(Vec::from_iter(status.warnings.iter().map(|it| format!("warning: {}", escape(it)))).join("\n"));
    sections.retain(|section| !section.is_empty());
    sections.join("\n\n")
}
