//! The replication page: the progress and failures of each rule.

use maud::{Markup, html};
use trow_api_admin::endpoints::replication::GetReplicationStatus;
use trow_api_admin::types::replication::{Phase, RuleStatus};

use super::markup::{self, State};
use super::{Failure, Page, PageRequest, Reply};

pub(crate) async fn handle(visit: &PageRequest, rest: &str) -> Result<Reply, Failure> {
    if !rest.is_empty() {
        return Err(Failure::no_such_page());
    }
    let status = visit.call(GetReplicationStatus::default()).await?;
    let main = html! {
        h1 { "Replication" }
        div #rules data-live {
            @if status.rules.is_empty() {
                p.lede { "There are no rules. To copy images from or to another registry, or to follow another site, use " code { "trow replication set" } "." }
            }
            @for rule in &status.rules { (section(rule)) }
        }
    };
    let page = Page::new("Replication", main).command("trow replication status");
    Ok(page.json(&GetReplicationStatus::default()).stale(status.stale).into())
}

fn section(rule: &RuleStatus) -> Markup {
    let (state, summary) = summary(rule);
    let progress =
        format!("{} of {}", markup::number(rule.repositories_done), markup::number(rule.repositories));
    let row = |label: &str, value: Markup| html! { tr { th scope="row" { (label) } td.n { (value) } } };
    html! {
        h2.wrap { (rule.name) " " small { (rule.mode) @if rule.pushes { " to " } @else { " from " } (rule.remote) } }
        (markup::remark(state, &summary))
        @if rule.is_secondary() && rule.phase != Phase::Finished {
            p.soft { "This site is read-only. Push, delete, and change policies and accounts at " (rule.remote) "." }
        }
        @for warning in &rule.warnings { (markup::remark(State::Warn, warning)) }
        table { tbody {
            (row("Repositories processed", html! { (progress) }))
            (row("Tags copied", html! { (markup::number(rule.copied_tags)) }))
            (row(if rule.pushes { "Uploaded" } else { "Downloaded" }, markup::size(rule.copied_bytes)))
            (row("Waiting", html! { (markup::number(rule.waiting)) }))
            (row("Failed", html! { (markup::number(rule.failed)) }))
            (row("Conflicts", html! { (markup::number(rule.conflicts)) }))
            @if let Some(lag) = rule.lag() { (row("Lag", html! { (lag) })) }
            @if let Some(time) = &rule.last_relayed_at { (row("Last relayed pull", markup::time_of(time))) }
        } }
        @if !rule.failures.is_empty() {
            table {
                thead { tr { th scope="col" { "Failed image" } th scope="col" { "Reason" } } }
                tbody { @for failure in &rule.failures {
                    tr { th.wrap scope="row" { (failure.image) } td.wrap { (failure.reason) } }
                } }
            }
            @if rule.failed > rule.failures.len() as u64 {
                p.soft { "For more, run " code { "trow replication status " (rule.name) } "." }
            }
        }
    }
}

fn summary(rule: &RuleStatus) -> (State, String) {
    let name = &rule.name;
    match (rule.phase, &rule.problem) {
        (Phase::Finished, _) => (State::Up, "finished".to_owned()),
        (Phase::Paused, _) => (State::Warn, "paused".to_owned()),
        (Phase::Held, _) if rule.is_secondary() => (
            State::Bad,
            format!(
                "held, because {}: run `trow replication approve {name}` to continue",
                rule.hold_reason()
            ),
        ),
        (Phase::Held, _) => (
            State::Bad,
            format!("held after a restore or recovery: run `trow replication approve {name}` to continue"),
        ),
        (_, Some(problem)) => (State::Bad, format!("stalled: {problem}")),
        _ if rule.failed > 0 => (State::Warn, "some images failed to copy, and are retried".to_owned()),
        _ if rule.waiting > 0 || rule.caught_up_at.is_none() => (State::Working, "copying".to_owned()),
        _ if rule.lag_ms > rule.max_lag_ms => (State::Warn, "the lag exceeds `max_lag`".to_owned()),
        _ if rule.pushes => (State::Up, "the remote has caught up".to_owned()),
        _ => (State::Up, "caught up with the source".to_owned()),
    }
}
