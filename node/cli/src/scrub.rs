//! `trow scrub`: starts a scrub on every member and follows it to completion.

mod report;

use std::time::{Duration, Instant};

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use trow_api_admin::endpoints::storage::GetScrub;
use trow_api_admin::endpoints::storage::StartScrub;
use trow_api_admin::types::scrub::{MemberScrubStatus, ScrubStatus};

use super::client::{Client, Server, block_on};
use super::failure::Failure;
use super::output::{Output, print_json, print_line};
use report::{MemberReport, Report};

const HELP: &str = "\
Each node reads at its scrub.rate. The scrub continues if you interrupt this command. Run the command again to \
follow its progress.

Exit codes: 0 all data is intact or was repaired; 1 corruption remains, or a node was not checked.";

/// The interval at which progress is polled.
const POLL: Duration = Duration::from_millis(250);
/// How long to wait for an unreachable member, which resumes its pass after a restart.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);

/// `trow scrub`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct Scrub {
    /// Output format
    #[arg(long, short, default_value = "table")]
    output: Output,
    #[command(flatten)]
    server: Server,
}

impl Scrub {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.server.client()?;
        let bar = ProgressBar::new(0);
        let form = "{msg} {wide_bar} {binary_bytes} of {binary_total_bytes}, {eta} left";
        if let Ok(style) = ProgressStyle::with_template(form) {
            bar.set_style(style);
        }
        let report = block_on(follow(&client, &bar));
        bar.finish_and_clear();
        let report = report?;
        let printed = match self.output {
            Output::Json => print_json(&report),
            Output::Table => print_line(&report.to_string()),
        };
        match report.problems.as_slice() {
            [] => printed,
            problems => Err(Failure::Failed(problems.join("\n      ")).after(printed)),
        }
    }
}

async fn follow(client: &Client, bar: &ProgressBar) -> Result<Report, Failure> {
    let begun: ScrubStatus = client.call(StartScrub {}).await?;
    if begun.members.is_empty() {
        let why = "this node has not joined a cluster yet: see `trow cluster status`";
        return Err(Failure::Unavailable(why.to_owned()));
    }
    let mut lost = begun.lost;
    let mut members: Vec<MemberProgress> = begun.members.into_iter().map(MemberProgress::new).collect();
    loop {
        let done = members.iter().filter(|member| member.is_done()).count();
        if done == members.len() {
            return Ok(Report::of(members.into_iter().map(|member| member.report).collect(), lost));
        }
        let passes = || members.iter().filter_map(|member| member.report.pass.as_ref());
        bar.set_length(passes().map(|pass| pass.total_bytes.max(pass.bytes)).sum());
        bar.set_position(passes().map(|pass| pass.bytes).sum());
        let metadata = if passes().any(|pass| pass.state.is_none()) { ", checking metadata" } else { "" };
        bar.set_message(format!("{done} of {} nodes done{metadata}", members.len()));
        tokio::time::sleep(POLL).await;
        let now: ScrubStatus = client.call(GetScrub {}).await?;
        lost = now.lost;
        members.iter_mut().filter(|member| !member.is_done()).for_each(|member| member.update(&now));
    }
}

/// A member and its last reported progress.
struct MemberProgress {
    report: MemberReport,
    last_seen: Instant,
    has_timed_out: bool,
}

impl MemberProgress {
    fn new(MemberScrubStatus { id, name, passes, too_old }: MemberScrubStatus) -> MemberProgress {
        let report = MemberReport { id, name, too_old, pass: passes.and_then(|passes| passes.running) };
        MemberProgress { report, last_seen: Instant::now(), has_timed_out: false }
    }

    fn is_done(&self) -> bool {
        self.has_timed_out || self.report.pass.as_ref().is_none_or(|pass| pass.ended_at_ms.is_some())
    }

    fn update(&mut self, now: &ScrubStatus) {
        let number = self.report.pass.as_ref().map_or(0, |pass| pass.number);
        let member = now.members.iter().find(|member| member.id == self.report.id);
        let passes = member.and_then(|member| member.passes.clone()).unwrap_or_default();
        match passes.last.into_iter().chain(passes.running).find(|pass| pass.number >= number) {
            Some(pass) => (self.report.pass, self.last_seen) = (Some(pass), Instant::now()),
            None => self.has_timed_out = self.last_seen.elapsed() >= UNREACHABLE_TIMEOUT,
        }
    }
}
