//! `trow scan image`: waits for a current result, and turns it into an exit code.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, sleep};
use trow_api_admin::endpoints::scan::{GetImageScan, GetScanDecision, RequestScan};
use trow_api_admin::text::pluralize;
use trow_api_admin::types::scan::{ImageScan, PlatformScan, ScanDecision, database_age};
use trow_api_policy::duration;
use trow_api_policy::vulnerability::{Counts, Finding, Severity};

use crate::client::registry::with_retries;
use crate::client::{Client, ClientError, block_on};
use crate::common::Common;
use crate::escape::escape;
use crate::failure::Failure;
use crate::output::note;
use crate::spinner::spinner;
use crate::table::Table;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The number of characters of a title in one row.
const TITLE_SHOWN: usize = 60;

/// `trow scan image`.
#[derive(Debug, Args)]
pub struct ScanImage {
    /// REPO:TAG or REPO@DIGEST, or an upstream image with its host
    image: String,
    /// List only the findings with at least this severity, and exit with 1 if there are any, or with 6 if the scan is
    /// incomplete or outdated: low, medium, high or critical
    #[arg(long)]
    severity: Option<Severity>,
    /// With --severity: count only the findings that have a fix
    #[arg(long, requires = "severity")]
    fixable: bool,
    /// Apply the image policy's `vulnerabilities` condition with its exceptions, and exit with 1 if it denies the image,
    /// or with 6 if the scan is incomplete or outdated
    #[arg(long, conflicts_with = "severity")]
    policy: bool,
    /// With --policy: the namespace in which the image will run [default: default]
    #[arg(long, short = 'n', requires = "policy")]
    namespace: Option<String>,
    /// Read the layers again and recreate the SBOM, even if the result is current
    #[arg(long)]
    recreate: bool,
    /// How long to wait for the scan
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    common: Common,
}

/// The JSON output.
#[derive(Serialize)]
struct Outcome {
    #[serde(flatten)]
    scan: ImageScan,
    #[serde(skip_serializing_if = "Option::is_none")]
    policy: Option<ScanDecision>,
}

impl ScanImage {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (client, host) = (self.common.server.client()?, super::registry_host(&self.common.server)?);
        let outcome = block_on(async {
            let scan = self.wait_for_result(&client, host.clone()).await?;
            let (name, namespace) = (self.image.clone(), self.namespace.clone());
            let request = GetScanDecision { name, host, digest: Some(scan.digest), namespace };
            let decide = async || Ok(client.call(request.clone()).await?);
            Ok(Outcome { scan, policy: if self.policy { Some(with_retries(decide).await?) } else { None } })
        })?;
        let (Outcome { scan, policy }, selected) = (&outcome, self.select(&outcome));
        let printed = self.common.print(&outcome, |_| format_scan(scan, &selected));
        let warn = |text: &str| note(&format_args!("warning: {}", escape(text)));
        let denial = match (policy, self.severity) {
            (Some(decision), _) => {
                if !decision.has_condition {
                    warn("the image policy has no `vulnerabilities` condition for this image and namespace");
                }
                decision.warnings.iter().for_each(|text| warn(text));
                let verb = if decision.is_enforced { "denies" } else { "is not enforced, but would deny" };
                decision
                    .denial
                    .as_ref()
                    .map(|why| format!("the image policy {verb} the image: {}", escape(why)))
            }
            (None, Some(severity)) if !selected.is_empty() => {
                let count = pluralize(selected.len() as u64, "finding");
                Some(format!("the image has {count} of severity {severity} or above"))
            }
            (None, _) => None,
        };
        if let Some(why) = denial {
            return Err(Failure::Failed(why).after(printed));
        }
        let is_gate = self.severity.is_some() || policy.as_ref().is_some_and(|it| it.has_condition);
        let caveats = scan.summary.caveats();
        let doubt = (is_gate && !caveats.is_empty())
            .then(|| format!("vulnerabilities may be missing: {}", caveats.join(", ")));
        let is_stale = scan.stale || policy.as_ref().is_some_and(|it| it.stale);
        Failure::if_inconclusive(doubt, Failure::if_stale(is_stale, printed))
    }

    /// Returns the findings that the table lists: all that cause exit code 1, or all if none can.
    fn select(&self, Outcome { scan, policy }: &Outcome) -> Vec<Finding> {
        let key = |it: &Finding| (it.id.clone(), it.package.name.clone(), it.package.version.clone());
        let policy = policy.as_ref().filter(|decision| decision.has_condition);
        let denying: Option<HashSet<_>> = policy.map(|decision| decision.findings.iter().map(key).collect());
        let is_selected = |it: &&Finding| {
            denying.as_ref().is_none_or(|denying| denying.contains(&key(it)))
                && self.severity.is_none_or(|severity| it.reaches(severity, self.fixable))
        };
        scan.findings.iter().filter(is_selected).cloned().collect()
    }

    async fn wait_for_result(&self, client: &Client, host: Option<String>) -> Result<ImageScan, Failure> {
        let (began, request) =
            (Instant::now(), RequestScan { name: self.image.clone(), host, recreate: self.recreate });
        let mut scan = with_retries(async || Ok(client.call(request.clone()).await?)).await?;
        // The tag may move while this waits.
        let name = format!("{}@{}", scan.repo, scan.digest);
        let query = |n| GetImageScan { name: name.clone(), n, ..GetImageScan::default() };
        let _spinner = spinner(format!("waiting for the scan of {}", escape(&self.image)));
        if let Some(problem) = scan.worker_problem.as_ref() {
            note(&format_args!("warning: {}", escape(problem)));
        }
        loop {
            let is_missing = |part: &&PlatformScan| !part.is_current || self.recreate && part.needs_sbom;
            let has_failed = |part: &PlatformScan| part.failure.is_some() && !part.is_requested;
            let is_late = began.elapsed() >= self.timeout;
            if let Some(part) =
                scan.platforms.iter().find(|it| has_failed(it) && (is_missing(it) || self.recreate))
            {
                let why = escape(part.failure.as_deref().unwrap_or_default());
                return Err(Failure::Failed(format!("the scan of {name} failed: {why}")));
            }
            let part = match scan.platforms.iter().find(is_missing) {
                Some(_) if is_late => {
                    let why = format!(
                        "no scan result for {name} arrived in time: see `trow scan status`, or raise --timeout"
                    );
                    return Err(Failure::Failed(why));
                }
                Some(part) => part,
                // A current result from an outdated SBOM is better than none.
                None => match scan.platforms.iter().find(|part| part.needs_sbom) {
                    Some(part) if !is_late && !has_failed(part) && scan.worker_problem.is_none() => part,
                    Some(_) => {
                        break note(&"warning: the SBOM is due to be recreated, and may lack packages");
                    }
                    None => break,
                },
            };
            sleep(POLL_INTERVAL).await;
            // A database that arrives in the meantime makes a result outdated, and needs another request.
            let next = match part.is_requested {
                true => client.call(query(Some(0))).await,
                false => client.call(RequestScan { name: name.clone(), ..RequestScan::default() }).await,
            };
            match next {
                Ok(next) => scan = next,
                Err(ClientError::Unreachable { .. } | ClientError::NoQuorum(_))
                    if began.elapsed() < self.timeout => {}
                Err(error) => return Err(error.into()),
            }
        }
        let scan = with_retries(async || Ok(client.call(query(None)).await?)).await?;
        let lost =
            || Failure::Failed(format!("the scan result for {name} is no longer available: try again"));
        Some(scan).filter(|scan| scan.summary.is_scanned).ok_or_else(lost)
    }
}

fn format_scan(scan: &ImageScan, listed: &[Finding]) -> String {
    let platforms: Vec<&str> = scan.platforms.iter().filter_map(|part| part.platform.as_deref()).collect();
    let platforms =
        if platforms.is_empty() { String::new() } else { format!(" ({})", escape(&platforms.join(", "))) };
    let age = scan.summary.database.map(database_age).unwrap_or_default();
    let summary =
        format!("{}@{}{platforms}\nVulnerabilities: {}. {age}", scan.repo, scan.digest, scan.summary);
    let shown: BTreeSet<&Finding> = listed.iter().collect();
    let rest = Counts::of(scan.findings.iter().filter(|it| !shown.contains(it))).nonzero();
    let rest = Vec::from_iter(rest.map(|(severity, count)| format!("{count} {severity}"))).join(", ");
    let rest = if rest.is_empty() { rest } else { format!("\nNot listed: {rest}.") };
    match listed {
        [] => summary + &rest,
        _ => format!("{}\n\n{summary}{rest}", findings_table(listed)),
    }
}

/// Returns a table with a row for each finding.
pub(crate) fn findings_table(findings: &[Finding]) -> Table {
    let mut table =
        Table::new(["VULNERABILITY", "SEVERITY", "PACKAGE", "FIXED IN", "TITLE"]).droppable(&["TITLE"]);
    for Finding { id, package, severity, fixed_in, title, .. } in findings {
        let start: String = title.chars().take(TITLE_SHOWN).collect();
        let title = if start.len() < title.len() { start + "…" } else { start };
        table.optional_row([
            Some(id.clone()),
            Some(severity.to_string()),
            Some(format!("{} {}", package.name, package.version)),
            fixed_in.clone(),
            Some(title).filter(|title| !title.is_empty()),
        ]);
    }
    table
}
