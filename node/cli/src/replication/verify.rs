//! `trow replication verify`, and `finish`, which ends a rule only after it has passed.

use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::replication::{FinishRule, GetReplicationStatus, RunRule, VerifyRule};
use trow_api_admin::text::{human_bytes, pluralize};
use trow_api_admin::types::replication::{Finding, Phase, RunRequest, VerifyCounts, VerifyEvent};

use super::status::printable;
use crate::client::registry::with_retries;
use crate::client::{Client, block_on};
use crate::common::Common;
use crate::failure::Failure;
use crate::spinner::spinner;
use crate::table::Table;
use crate::transfer::with_outcome;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long `finish` waits for a stalled rule.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of findings in a table. The JSON output has all.
const LISTED_MAX: usize = 200;

#[derive(Default, Serialize)]
struct Report {
    rule: String,
    /// Whether everything has arrived. Null if nothing was verified.
    complete: Option<bool>,
    /// Whether this command has ended the rule.
    finished: bool,
    #[serde(flatten)]
    counts: Option<VerifyCounts>,
    /// The worst first.
    findings: Vec<Finding>,
    notes: Vec<String>,
    /// Whether finishing the rule promotes this site.
    #[serde(skip)]
    is_secondary: bool,
}

/// Verifies a rule of `policy`, or of the current policy if that is empty.
pub(super) fn verify(rule: &str, policy: String, common: &Common) -> Result<(), Failure> {
    let client = common.server.client()?;
    block_on(compare(&client, rule, policy))?.print(common, "")
}

pub(super) fn finish(rule: &str, force: bool, is_secondary: bool, common: &Common) -> Result<(), Failure> {
    const UNFINISHED: &str = "The rule is not finished.";
    let client = common.server.client()?;
    let report = block_on(async {
        let (mut report, mut revision) = (Report { rule: rule.to_owned(), ..Report::default() }, None);
        if !force {
            client.call(Call::json(RunRule { rule: rule.to_owned() }, &RunRequest::default())).await?;
            revision = Some(wait_for_queue(&client, rule).await.map_err(with_outcome(UNFINISHED))?);
            report = compare(&client, rule, String::new()).await.map_err(with_outcome(UNFINISHED))?;
        }
        if report.complete != Some(false) {
            commit_finish(&client, rule, revision).await?;
            (report.finished, report.is_secondary) = (true, is_secondary);
        }
        Ok(report)
    })?;
    report.print(
        common,
        &format!("\n{UNFINISHED} Fix these and run the command again, or give them up with --force."),
    )
}

/// Ends the rule. If the response is lost, the status tells whether that has happened.
async fn commit_finish(client: &Client, rule: &str, revision: Option<u64>) -> Result<(), Failure> {
    let Err(failure) = client.call(FinishRule { rule: rule.to_owned(), revision }).await else {
        return Ok(());
    };
    let failure = Failure::from(failure);
    // Without a verification, the rule may have been finished before.
    if revision.is_none() {
        return Err(failure);
    }
    match with_retries(async || Ok(client.call(GetReplicationStatus { rule: Some(rule.to_owned()) }).await?))
        .await
    {
        Ok(status) if status.rules.first().is_some_and(|rule| rule.phase == Phase::Finished) => Ok(()),
        Ok(status) if !status.stale && !matches!(failure, Failure::Unavailable(_)) => Err(failure),
        _ => Err(with_outcome("The rule may be finished nevertheless: check `trow replication status`.")(
            failure,
        )),
    }
}

/// Waits until the requested pass is complete and nothing is waiting. Returns the revision of the policy.
async fn wait_for_queue(client: &Client, rule: &str) -> Result<u64, Failure> {
    let (bar, mut last_progress) = (spinner("copying".to_owned()), Instant::now());
    loop {
        let status = with_retries(async || {
            match client.call(GetReplicationStatus { rule: Some(rule.to_owned()) }).await? {
                status if status.stale => Err(Failure::Unavailable("the cluster has no quorum".to_owned())),
                status => Ok(status),
            }
        });
        let status = status.await?;
        let rule =
            status.rules.first().ok_or_else(|| Failure::Failed(format!("the rule {rule} was removed")))?;
        match &rule.problem {
            _ if rule.phase != Phase::Active => {
                return Err(Failure::Failed(format!(
                    "the rule is {}: see `trow replication status`",
                    rule.phase.as_str()
                )));
            }
            _ if !rule.listing && rule.waiting == 0 => return Ok(status.revision),
            Some(why) if last_progress.elapsed() > STALL_TIMEOUT => {
                return Err(Failure::Failed(format!("the rule is stalled: {}", printable(why))));
            }
            Some(_) => {}
            None => last_progress = Instant::now(),
        }
        bar.set_message(format!("copying: {} waiting, {} failed", rule.waiting, rule.failed));
        sleep(POLL_INTERVAL).await;
    }
}

async fn compare(client: &Client, rule: &str, policy: String) -> Result<Report, Failure> {
    let (bar, mut report) =
        (spinner("verifying".to_owned()), Report { rule: rule.to_owned(), ..Report::default() });
    let on_event = |event| match event {
        VerifyEvent::Progress(counts) => bar.set_message(format!("verifying: {}", summary(&counts))),
        VerifyEvent::Finding(finding) => report.findings.push(finding),
        VerifyEvent::Note { text } => report.notes.push(text),
        VerifyEvent::Done(counts) => {
            (report.counts, report.complete) = (Some(counts), Some(counts.problems() == 0))
        }
    };
    client.lines(Call::yaml(VerifyRule { rule: rule.to_owned() }, policy), on_event).await?;
    if report.complete.is_none() {
        return Err(Failure::Unavailable(
            "the server ended the verification early: run the command again".to_owned(),
        ));
    }
    report.findings.sort_by(|a, b| (b.result, &a.image).cmp(&(a.result, &b.image)));
    Ok(report)
}

impl Report {
    /// Prints the report. `advice` is added to the error if the copy is incomplete.
    fn print(&self, common: &Common, advice: &str) -> Result<(), Failure> {
        let printed = common.print(self, Report::text);
        match self.counts.map_or(0, |counts| counts.problems()) {
            0 => printed,
            problems => {
                let why = format!("the copy is incomplete: {}.{advice}", pluralize(problems, "problem"));
                Err(Failure::Failed(why).after(printed))
            }
        }
    }

    fn text(&self) -> String {
        let (mut table, mut lines) = (Table::new(["RESULT", "IMAGE", "REASON"]), Vec::new());
        for Finding { image, result, reason } in self.findings.iter().take(LISTED_MAX) {
            table.row([result.as_str().to_owned(), printable(image), printable(reason)]);
        }
        match self.findings.len() {
            0 => {}
            1..=LISTED_MAX => lines.push(format!("{table}\n")),
            all => {
                lines.push(format!("{table}\nand {} more: use --output json to list all\n", all - LISTED_MAX))
            }
        }
        lines.extend(self.notes.iter().map(|note| format!("Note: {}.", printable(note))));
        lines.extend(
            self.counts
                .iter()
                .map(|counts| format!("{}; {} to copy.", summary(counts), human_bytes(counts.bytes_to_copy))),
        );
        match (self.finished, self.complete) {
            (true, _) if self.is_secondary => lines.push(format!(
                "The rule {} is finished. This site is promoted, and accepts changes.",
                self.rule
            )),
            (true, _) => {
                lines.push(format!("The rule {} is finished, and no longer contacts its remote.", self.rule))
            }
            (false, Some(true)) => lines.push("Everything has arrived.".to_owned()),
            _ => {}
        }
        lines.join("\n")
    }
}

fn summary(counts: &VerifyCounts) -> String {
    let VerifyCounts { same, changed_here, extra, missing, broken_at_source, unsupported, failed, .. } =
        counts;
    let extra = if *extra > 0 { format!("{extra} extra, ") } else { String::new() };
    format!(
        "{same} same, {changed_here} changed here, {extra}{missing} missing, {broken_at_source} broken at source, \
         {unsupported} unsupported, {failed} failed"
    )
}
