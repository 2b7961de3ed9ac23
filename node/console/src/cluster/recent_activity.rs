//! Recent membership changes, from the audit log.

use std::time::Duration;

use maud::{Markup, html};
use serde_json::Value;
use trow_api_admin::audit::record::kind;
use trow_api_admin::client::IntoCall;
use trow_api_admin::endpoints::audit::QueryAudit;

use crate::PageRequest;
use crate::markup::{self, State};

/// The maximum number of changes shown.
const SHOWN: usize = 8;
/// The query timeout. The audit log waits for unreachable nodes, but the page must finish loading.
const WAIT: Duration = Duration::from_secs(3);

pub(super) async fn events(visit: PageRequest) -> Markup {
    let query = QueryAudit { since: Some("7d".to_owned()), ..QueryAudit::of_types(&["member.changed"]) };
    let lines = tokio::time::timeout(WAIT, visit.call_raw(query.into_call())).await;
    html! {
        h2 { "Recent activity" }
        @match lines {
            Ok(Ok(lines)) => { (table(&lines)) }
            Ok(Err(error)) => { p { (markup::state(State::Warn, markup::sentence(&error.message))) } }
            Err(_) => {
                p {
                    (markup::state(State::Warn, "Some nodes did not respond in time.")) " "
                    a href=(visit.link("cluster/", &[])) { "Retry" }
                }
            }
        }
    }
}

fn table(lines: &[u8]) -> Markup {
    let events =
        lines.rsplit(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<Value>(line).ok());
    let (gaps, changes): (Vec<Value>, Vec<Value>) = events.partition(|event| event["type"] == kind::GAP);
    html! {
        @if changes.is_empty() {
            p.soft { "No node joined or left in the last 7 days." }
        } @else {
            table.log {
                tbody {
                    @for event in changes.iter().take(SHOWN) {
                        tr { td { (markup::time_of(text(&event["time"]))) } td.wrap { (describe(event)) } }
                    }
                }
            }
        }
        @if let Some(gap) = gaps.first() {
            p.soft.wrap { "Some records may be missing. " (markup::sentence(text(&gap["data"]["reason"]))) }
        }
    }
}

fn describe(event: &Value) -> Markup {
    let (action, who) = (text(&event["data"]["action"]), text(&event["data"]["who"]));
    let did = match action {
        "draining" => "started draining",
        "removed" => "was removed",
        other => other,
    };
    html! {
        (text(&event["subject"])) " " (did)
        @if who != trow_raft_types::command::SYSTEM { " " span.soft { "by " (who) } }
        " " code.soft { (text(&event["data"]["member"])) }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
