//! You: until when the login lasts, and what the visitor may do.

use maud::{Markup, html};
use trow_api::access::{Caller, ClusterRight, OwnRule};

use super::{Failure, Page, Reply, Visit, markup};

/// A row of the table of rights.
struct Right {
    what: String,
    place: Markup,
    rule: String,
}

pub(super) fn answer(visit: &Visit) -> Result<Reply, Failure> {
    let ends_at = visit.session().ok_or(Failure::LogIn)?.ends_at();
    let caller = visit.rights().caller();
    let name = caller.name();
    let (ends_by, user) = match caller {
        Caller::Admin => ("A new admin token ends it at once.", name),
        Caller::Robot(_) => ("It also ends with the secret that it was given for.", name),
        Caller::Issued(_) => ("It also ends if the issuer of your token is changed.", "token"),
        Caller::User(_) | Caller::Anonymous => ("A new password ends it at once.", name),
    };
    let plain = if visit.is_plain_http() { " --tls-verify=false" } else { "" };
    let main = html! {
        h1.wrap { "You are " (name) ", until " (markup::time(ends_at.saturating_mul(1000))) "." }
        p.lede { "Then the login ends. " (ends_by) }
        h2 { "You may" }
        (table(&rights(visit)))
        h2 { "On the command line" }
        (markup::copy("Docker", &format!("docker login -u {} {}", markup::shell_word(user), visit.host())))
        (markup::copy("Podman", &format!("podman login{plain} -u {} {}", markup::shell_word(user), visit.host())))
        (visit.form(&visit.link("logout", &[]), "acts", html! { button { "Log out" } }))
    };
    let page = Page::new(name, main);
    Ok(Reply::Page(match visit.may_cluster(ClusterRight::View) {
        true => page
            .command(format!("trow access explain {} REPOSITORY", markup::shell_word(name)))
            .json("POST", "access/explain"),
        false => page,
    }))
}

fn rights(visit: &Visit) -> Vec<Right> {
    if *visit.rights().caller() == Caller::Admin {
        return vec![of_cluster(ClusterRight::Admin, "the admin token")];
    }
    let of_rule = |rule: &OwnRule| {
        let verbs: Vec<String> = rule.can.iter().map(ToString::to_string).collect();
        let place = html! {
            code { (rule.repos.join(", ")) }
            @if !rule.except.is_empty() { ", but not " code { (rule.except.join(", ")) } }
        };
        let to_repos = (!rule.repos.is_empty()).then(|| Right {
            what: markup::list(&verbs),
            place,
            rule: rule.name.clone(),
        });
        to_repos
            .into_iter()
            .chain(rule.cluster.iter().map(|right| of_cluster(*right, &rule.name)))
            .collect::<Vec<_>>()
    };
    visit.rights().own_rules().iter().flat_map(of_rule).collect()
}

fn of_cluster(right: ClusterRight, rule: &str) -> Right {
    let (what, place) = match right {
        ClusterRight::View => ("look", "at the cluster, its cache, disks and policy"),
        ClusterRight::Audit => ("read", "the audit trail"),
        ClusterRight::Admin => ("everything", "in the cluster and in all repositories"),
    };
    Right { what: what.to_owned(), place: html! { (place) }, rule: rule.to_owned() }
}

fn table(rights: &[Right]) -> Markup {
    html! {
        @if rights.is_empty() {
            p { "No rule gives you a right to a repository. Ask an administrator for one." }
        } @else {
            table {
                thead { tr { th scope="col" { "Do" } th scope="col" { "Where" } th.wide-only scope="col" { "By" } } }
                tbody {
                    @for Right { what, place, rule } in rights {
                        tr {
                            th scope="row" { (what) }
                            td.wrap { (place) span.small { (rule) } }
                            td.wide-only.soft.wrap { (rule) }
                        }
                    }
                }
            }
        }
    }
}
