//! Drains or removes a node, each after a confirmation page.

use maud::{Markup, html};
use trow_api_admin::client::IntoCall;
use trow_api_admin::endpoints::cluster::{DrainMember, GetStatus, RemoveMember};
use trow_api_admin::types::status::{ClusterStatus, MemberCondition, MemberStatus};
use trow_api_policy::access::ClusterPermission;

use super::nodes::condition;
use crate::{Failure, Page, PageRequest, Reply};

pub(super) async fn handle(visit: &PageRequest) -> Result<Reply, Failure> {
    visit.require(ClusterPermission::Admin)?;
    let status: ClusterStatus = visit.call(super::STATUS).await?;
    // Match by ID, since a new node may have taken the name after the page was rendered.
    let Some(id) = visit.field("node") else { return Ok(node_list(visit, &status).into()) };
    let member = status.members.iter().find(|member| member.id == id);
    let member =
        member.ok_or_else(|| Failure::not_found("This node is no longer a member of the cluster"))?;
    let (drain, remove) =
        (DrainMember { node: id.to_owned() }, RemoveMember { node: id.to_owned(), force: false });
    let (page, call) = match visit.field("do") {
        Some("leave") => (confirm_drain(visit, &status, member).json(&drain), drain.into_call()),
        Some("remove") => (confirm_remove(visit, member).json(&remove), remove.into_call()),
        _ => return Err(Failure::no_such_page()),
    };
    if !visit.is_post() {
        return Ok(page.stale(status.stale).into());
    }
    visit.call(call).await?;
    Ok(Reply::SeeOther(visit.link("cluster/", &[])))
}

fn node_list(visit: &PageRequest, status: &ClusterStatus) -> Page {
    let link = |member: &MemberStatus, what| visit.link("nodes", &[("node", &member.id), ("do", what)]);
    let stay = status.members.iter().filter(|member| member.state != MemberCondition::Draining).count();
    let main = html! {
        (breadcrumbs(visit))
        h1 { @if stay > 1 { "Drain or remove a node" } @else { "The last node cannot be drained." } }
        p.lede { "Draining moves a node's replicas to other nodes first. Remove a node only if it is permanently lost." }
        table.first {
            thead { tr { th scope="col" { "Node" } th scope="col" { "State" } th.n scope="col" { "Actions" } } }
            tbody {
                @for member in &status.members {
                    tr {
                        th.wrap scope="row" { (member.name) }
                        td { (condition(status, member, false)) }
                        td.n.tags {
                            @if stay > 1 && member.state != MemberCondition::Draining {
                                a href=(link(member, "leave")) { "Drain " (member.name) }
                            }
                            @if status.members.len() > 1 { a href=(link(member, "remove")) { "Remove " (member.name) } }
                        }
                    }
                }
            }
        }
    };
    Page::new("Nodes", main).command("trow cluster status").json(&GetStatus::default()).stale(status.stale)
}

fn confirm_drain(visit: &PageRequest, status: &ClusterStatus, member: &MemberStatus) -> Page {
    let name = &member.name;
    let stay = status
        .members
        .iter()
        .filter(|other| other.id != member.id && other.state != MemberCondition::Draining)
        .count();
    let follows = html! {
        p.lede { "The node's replicas are moved to other nodes, and then it leaves the cluster. This cannot be undone." }
        @if member.is_down() {
            p { (name) " is unreachable, so its replicas are rebuilt from the other nodes." }
        } @else {
            p { "Keep " (name) " running until the drain finishes. Pulls and pushes remain available." }
        }
        @if stay < status.rf as usize {
            p { "Too few nodes would remain for " (status.rf) " replicas of each image. Add a node first to keep full replication." }
        }
        @if status.stateful_set.is_some() {
            p { "On Kubernetes, scale down the StatefulSet instead. Its last Pod is drained automatically." }
        }
    };
    confirmation(visit, &format!("Drain {name}"), follows).command(format!("trow cluster drain {name}"))
}

fn confirm_remove(visit: &PageRequest, member: &MemberStatus) -> Page {
    let name = &member.name;
    let follows = html! {
        p.lede { "The node leaves the cluster and cannot resume its membership." }
        @if member.is_down() {
            p { (name) " is unreachable. If it has the last replica of an image, it is not removed, and you see the list." }
        } @else {
            p { (name) " is reachable, so its replicas are moved first. Keep it running until it has left." }
        }
    };
    confirmation(visit, &format!("Remove {name}"), follows).command(format!("trow cluster remove {name}"))
}

fn confirmation(visit: &PageRequest, action: &str, follows: Markup) -> Page {
    let buttons = html! { (visit.change_button(action, "danger")) a.button href=(visit.link("cluster/", &[])) { "Cancel" } };
    let main = html! {
        (breadcrumbs(visit))
        h1.wrap { (action) "?" }
        (follows)
        (visit.form(&visit.link_here(&[]), "acts", buttons))
    };
    Page::new(action, main)
}

fn breadcrumbs(visit: &PageRequest) -> Markup {
    html! { p.trail { a href=(visit.link("cluster/", &[])) { "Cluster" } } }
}
