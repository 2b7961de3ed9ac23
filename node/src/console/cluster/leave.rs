//! Letting a node leave, and removing one. Each has a page before it that says what follows.

use bytes::Bytes;
use http::Method;
use maud::{Markup, html};
use trow_api::access::ClusterRight;

use super::nodes::condition;
use crate::console::{Failure, Page, Reply, Visit, route};
use crate::server::admin::document::{MemberDocument, StatusDocument};

pub(super) async fn answer(visit: &Visit) -> Result<Reply, Failure> {
    visit.require(ClusterRight::Admin)?;
    let status: StatusDocument = visit.get(super::STATUS).await?;
    // By its id: a new node may have taken the name since the page was made.
    let Some(id) = visit.field("node") else { return Ok(choice(visit, &status).into()) };
    let member = status.members.iter().find(|member| member.id == id);
    let member =
        member.ok_or_else(|| Failure::not_found("This node is no member of the cluster any more"))?;
    let (method, path, page) = match visit.field("do") {
        Some("leave") => {
            (Method::POST, format!("members/{id}/drain"), before_leaving(visit, &status, member))
        }
        Some("remove") => (Method::DELETE, format!("members/{id}"), before_removing(visit, member)),
        _ => return Err(Failure::no_such_page()),
    };
    if !visit.is_post() {
        return Ok(page.json(method.as_str(), &path).stale(status.stale).into());
    }
    visit.administer(method, &route(&path, &[]), Bytes::new()).await?;
    Ok(Reply::SeeOther(visit.link("", &[])))
}

fn choice(visit: &Visit, status: &StatusDocument) -> Page {
    let link = |member: &MemberDocument, what| visit.link("nodes", &[("node", &member.id), ("do", what)]);
    let stay = status.members.iter().filter(|member| member.state != "draining").count();
    let main = html! {
        (trail(visit))
        h1 { @if stay > 1 { "Which node is to go?" } @else { "No node can go: none would be left." } }
        p.lede { "A node that leaves hands its copies over first. Remove only one that is gone for good." }
        table.first {
            thead { tr { th scope="col" { "Node" } th scope="col" { "State" } th.n scope="col" { "Do" } } }
            tbody {
                @for member in &status.members {
                    tr {
                        th.wrap scope="row" { (member.name) }
                        td { (condition(status, member, false)) }
                        td.n.tags {
                            @if stay > 1 && member.state != "draining" {
                                a href=(link(member, "leave")) { "Let " (member.name) " leave" }
                            }
                            @if status.members.len() > 1 { a href=(link(member, "remove")) { "Remove " (member.name) } }
                        }
                    }
                }
            }
        }
    };
    Page::new("Nodes", main).command("trow cluster status").json("GET", "status").stale(status.stale)
}

fn before_leaving(visit: &Visit, status: &StatusDocument, member: &MemberDocument) -> Page {
    let name = &member.name;
    let stay =
        status.members.iter().filter(|other| other.id != member.id && other.state != "draining").count();
    let follows = html! {
        p.lede { "Its copies move to the other nodes, and then it is no member any more. This cannot be taken back." }
        @if member.is_down() {
            p { (name) " does not answer, so its copies are made from those of the others." }
        } @else {
            p { "Leave " (name) " running until it has left. Pulls and pushes go on meanwhile." }
        }
        @if stay < status.rf as usize {
            p { "Too few nodes stay for " (status.rf) " copies of each image. Add one first to keep them all." }
        }
        @if status.stateful_set.is_some() {
            p { "In Kubernetes, scale the StatefulSet down to have fewer nodes: its last Pod then leaves by itself." }
        }
    };
    confirmation(visit, &format!("Let {name} leave"), follows).command(format!("trow cluster drain {name}"))
}

fn before_removing(visit: &Visit, member: &MemberDocument) -> Page {
    let name = &member.name;
    let follows = html! {
        p.lede { "It stops being a member at once, and cannot come back with its disk. What only it has is lost." }
        @if !member.is_down() {
            p {
                (name) " answers, so it can hand its copies over first: "
                a href=(visit.link_here(&[("do", "leave")])) { "let it leave" } " instead."
            }
        }
    };
    confirmation(visit, &format!("Remove {name}"), follows).command(format!("trow cluster remove {name}"))
}

fn confirmation(visit: &Visit, action: &str, follows: Markup) -> Page {
    let buttons =
        html! { (visit.change_button(action, "danger")) a.button href=(visit.link("", &[])) { "Keep it" } };
    let main = html! {
        (trail(visit))
        h1.wrap { (action) "?" }
        (follows)
        (visit.form(&visit.link_here(&[]), "acts", buttons))
    };
    Page::new(action, main)
}

fn trail(visit: &Visit) -> Markup {
    html! { p.trail { a href=(visit.link("", &[])) { "Cluster" } } }
}
