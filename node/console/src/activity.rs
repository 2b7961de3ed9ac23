//! The audit log page.

mod entry;
mod filter;
mod revision;

use http::StatusCode;
use maud::{Markup, html};
use serde::Deserialize as _;
use trow_api_admin::audit::record::{AuditRecord, kind};
use trow_api_admin::endpoints::audit::{CountBy, QueryAudit};
use trow_api_admin::types::audit::{AuditCounts, AuditEventList, AuditGap};

use super::markup::{self, State};
use super::{Failure, Page, PageRequest, Reply};
use filter::Filter;

const TITLE: &str = "Audit log";
/// The maximum number of gaps shown.
const GAPS: usize = 5;
/// The event types counted in the headline, with their singular and plural labels.
const TOTALS: [(&str, &str, &str); 3] = [
    (kind::PUSHED, "push", "pushes"),
    (kind::DELETED, "deletion", "deletions"),
    (kind::LOGIN_FAILED, "failed login", "failed logins"),
];

pub(crate) async fn handle(visit: &PageRequest, rest: &str) -> Result<Reply, Failure> {
    if rest == "revision" {
        return revision::page(visit).await.map(Reply::from);
    }
    if !rest.is_empty() {
        return Err(Failure::no_such_page());
    }
    if visit.is_poll() {
        return Ok(Page::unchanged(TITLE, visit).into());
    }
    let filter = Filter::of(visit);
    let types: Vec<&str> = TOTALS.iter().map(|(kind, ..)| *kind).collect();
    let totals = QueryAudit::of_types(&types).count(CountBy::Type);
    let entries = QueryAudit { after: visit.field("after").map(str::to_owned), ..filter.query() }.newest(50);
    let (totals, found) = tokio::join!(visit.call(totals), visit.call(entries));
    let totals = totals?;
    let (found, status) = match found {
        Ok(found) => (Ok(found), StatusCode::OK),
        Err(error) if error.status == StatusCode::BAD_REQUEST => (Err(error.message), error.status),
        Err(error) => return Err(error.into()),
    };
    let mut all_gaps = totals.gaps.clone();
    for gap in found.iter().flat_map(|found| &found.gaps) {
        if !totals.gaps.iter().any(|told| (&told.node, &told.reason) == (&gap.node, &gap.reason)) {
            all_gaps.push(gap.clone());
        }
    }
    let main = html! {
        h1 { (headline(&totals)) }
        (gaps(&all_gaps))
        (filter.form(visit))
        h2.off { "Records" }
        @match &found {
            Ok(found) => (table(visit, found)),
            Err(why) => (markup::remark(State::Bad, why)),
        }
    };
    Ok(Page::new(TITLE, main)
        .status(status)
        .command(filter.command())
        .json(&filter.query())
        .stale(visit.read_only_reason().is_some())
        .into())
}

fn headline(totals: &AuditCounts) -> String {
    let counts = TOTALS.map(|(kind, one, many)| {
        let count = totals.counts.iter().find(|count| count.key == kind).map_or(0, |count| count.count);
        markup::counted(count, one, many)
    });
    format!(
        "{}{} in the last 24 hours.",
        if totals.complete && totals.gaps.is_empty() { "" } else { "At least " },
        markup::list(&counts)
    )
}

/// Renders warnings about gaps in the audit log.
pub(crate) fn gaps(gaps: &[AuditGap]) -> Markup {
    html! {
        @for AuditGap { time, node, reason } in gaps.iter().take(GAPS) {
            p.remark.warn.gap {
                (markup::icon(State::Warn))
                span { "Gap in the audit log" @if let Some(node) = node { " of " (node) } " at " (markup::time_of(time)) ": " (reason) "." }
            }
        }
        @if gaps.len() > GAPS { p.soft { "There are more gaps: " code { "trow audit --type audit.gap" } } }
    }
}

fn table(visit: &PageRequest, found: &AuditEventList) -> Markup {
    let lines: Vec<AuditRecord<'_>> =
        found.events.iter().filter_map(|event| AuditRecord::deserialize(event).ok()).collect();
    html! {
        @if !lines.is_empty() {
            table.first #entries {
                thead { tr {
                    th scope="col" { "Time" } th scope="col" { "User" } th.wide-only scope="col" { "Action" } th.wide-only scope="col" { "Target" }
                    th.n.wide-only scope="col" { "Count" } th.wide-only scope="col" { "Source" }
                } }
                tbody { @for group in lines.chunk_by(entry::is_same_operation) { (entry::row(visit, group)) } }
            }
        } @else if found.complete {
            p.first { "No matching records in this time range." }
        }
        @if !found.complete {
            (markup::remark(State::Warn, "The search timed out before the page was full. The command below has no time limit."))
        }
        @if found.next.is_some() || visit.field("after").is_some() {
            (markup::pager(visit, lines.len(), None, found.next.as_deref(), "Older"))
        }
    }
}
