//! The cluster page: health and recommended actions.

pub(crate) mod charts;
mod membership;
mod nodes;
mod recent_activity;
mod summary;

use http::StatusCode;
use maud::{Markup, html};
use trow_api_admin::endpoints::cluster::{GetPartitions, GetStatus};
use trow_api_admin::health::NO_CLUSTER_HEADLINE;
use trow_api_admin::text::human_duration;
use trow_api_admin::types::cluster::{HealthSummary, PartitionPlacement};
use trow_api_admin::types::finding::{LOW_DISK_SPACE, LOW_INODES, Severity};
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings;
use trow_api_policy::access::ClusterPermission;
use trow_raft_types::member::write_quorum;

use super::markup::State;
use super::{Failure, Page, PageRequest, Reply, markup};

/// The status route. All open pages of a node share one cached status.
pub(crate) const STATUS: GetStatus = GetStatus { shared: true };

pub(crate) async fn handle(visit: &PageRequest, rest: &str) -> Result<Reply, Failure> {
    match rest {
        "" => {}
        "nodes" => return membership::handle(visit).await,
        _ => return Err(Failure::no_such_page()),
    }
    let status: ClusterStatus = visit.call(STATUS).await?;
    let placement: PartitionPlacement = visit.call(GetPartitions {}).await?;
    let verdict = status.verdict.clone().unwrap_or_default();
    let main = html! {
        (charts::patterns())
        (headline(&verdict))
        p.lede #lede data-live { (lede(&status, &verdict)) }
        div #todo data-live { (recommended_actions(&verdict)) }
        div #warnings data-live {
            @for warning in warnings::of(&status) { (markup::remark(State::Warn, &warning.with_action())) }
        }
        div #nodes data-live { (nodes::all(&status, &placement)) }
        div #figures data-live { (summary::all(&status, &verdict, &visit.link("admission/", &[]))) }
        @if visit.is_logged_in() && visit.may_cluster(ClusterPermission::Admin) {
            p.acts { a href=(visit.link("nodes", &[])) { "Drain or remove a node" } }
        }
    };
    let page = Page::new(title(&verdict, "Cluster"), main)
        .command("trow cluster status")
        .json(&GetStatus::default())
        .stale(status.stale);
    Ok(Reply::Page(match visit.may_cluster(ClusterPermission::Audit) {
        true => page.defer(recent_activity::events(visit.clone())),
        false => page,
    }))
}

/// Returns the page shown until the node joins a cluster. Login is not possible yet, so it reveals nothing else.
pub(crate) fn no_cluster_page() -> Page {
    let main = html! {
        h1 { (NO_CLUSTER_HEADLINE) }
        p.lede { "Start the other nodes, which are listed in this node's log. Pushes and pulls are unavailable \
            until then." }
    };
    Page::new("No cluster yet", main)
        .command("trow cluster status")
        .status(StatusCode::SERVICE_UNAVAILABLE)
        .waiting()
}

/// Renders the health in one line, whose icon and colour follow the severity.
pub(crate) fn headline(verdict: &HealthSummary) -> Markup {
    let state = match verdict.severity {
        Severity::Healthy => State::Up,
        Severity::Counting | Severity::Changing | Severity::Repairing => State::Working,
        Severity::DataLost | Severity::NoQuorum | Severity::NoCluster => State::Bad,
        _ => State::Warn,
    };
    html! { h1 #headline class={ "health " (state.class()) } data-live { (markup::icon(state)) span { (verdict.headline) } } }
}

/// Returns the page title: the severity, which background tabs show, or else `name`.
pub(crate) fn title(verdict: &HealthSummary, name: &str) -> String {
    let mut letters = verdict.severity.as_str().chars();
    match letters.next() {
        Some(first) if verdict.severity != Severity::Healthy => {
            format!("{}{}", first.to_ascii_uppercase(), letters.as_str())
        }
        _ => name.to_owned(),
    }
}

/// Renders the findings and their effect on pushes and pulls.
pub(crate) fn lede(status: &ClusterStatus, verdict: &HealthSummary) -> Markup {
    let service = match (status.quorum, status.restoring) {
        (false, _) => "Images can still be pulled, at least by digest.",
        (true, true) => "Pushes are rejected until the restore finishes.",
        (true, false) if verdict.severity == Severity::Healthy => "Any node can serve pulls and pushes.",
        (true, false) if is_fully_available(status, verdict) => "Pulls and pushes are still available.",
        (true, false) => "",
    };
    html! {
        @for finding in &verdict.findings { (markup::sentence(finding)) " " }
        (service)
        @if let Some(ms) = verdict.settled_in_ms { " Replication will finish in about " (human_duration(ms).replace(' ', "\u{a0}")) "." }
    }
}

/// Returns whether nothing is known to fail pulls or pushes: no lost blob, no nearly full disk, and enough
/// reachable owners for every blob.
fn is_fully_available(status: &ClusterStatus, verdict: &HealthSummary) -> bool {
    let down = status.members.iter().filter(|member| member.is_down()).count();
    let copies = (status.rf as usize).min(status.members.len());
    let has_owners = down + write_quorum(status.rf, status.members.len()) <= copies;
    let is_filling =
        verdict.details.iter().any(|finding| matches!(&*finding.kind, LOW_DISK_SPACE | LOW_INODES));
    status.blobs.lost == 0 && has_owners && !is_filling
}

fn recommended_actions(verdict: &HealthSummary) -> Markup {
    // The headline already says if no action is needed.
    let steps: Vec<_> = verdict.todo.iter().filter(|step| !step.automatic).collect();
    html! {
        @if !steps.is_empty() {
            h2 { "Recommended actions" }
            ol.todo { @for step in steps { li.wrap { (markup::sentence(&step.text)) } } }
        }
    }
}
