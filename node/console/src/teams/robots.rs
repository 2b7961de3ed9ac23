//! A team's robot accounts: the list, and the forms that create, rotate and delete them.

use maud::{Markup, html};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::access::{CreateRobot, DeleteRobot, RotateRobotSecret};
use trow_api_admin::types::access::{RobotAccount, RobotRequest, RobotSecretResponse};
use trow_api_policy::access::ROBOT_PREFIX;
use trow_api_policy::access::teams::{TeamScope, is_scoped_name};

use super::{link, trail};
use crate::markup::{self, State};
use crate::restriction::{self, Submitted};
use crate::{Failure, Page, PageRequest, access};

pub(super) fn section(visit: &PageRequest, team: &TeamScope, robots: &[RobotAccount]) -> Markup {
    let repos = if team.is_all() { String::new() } else { format!("{team}/**") };
    let fields =
        html! { (restriction::fields("ci", &repos)) (visit.change_button("Create account", "main")) };
    html! {
        h2 { "Robot accounts" }
        @if robots.is_empty() {
            p { "The team has no scoped robot accounts. Create one for each CI system or cluster." }
        } @else {
            table #robots {
                thead { tr {
                    th scope="col" { "Name" } th.wide-only scope="col" { "Permissions" } th scope="col" { "Secret expires" }
                    th.wide-only scope="col" { "Secret issued to" } th scope="col" { span.off { "Actions" } }
                } }
                tbody { @for robot in robots { (row(visit, team, robot)) } }
            }
        }
        (visit.form(&link(visit, team, &[("do", "create")]), "row", fields))
    }
}

fn row(visit: &PageRequest, team: &TeamScope, robot: &RobotAccount) -> Markup {
    let Some(scoped) = &robot.scoped else { return html! {} };
    let permissions = restriction::describe(&scoped.can, &scoped.repos);
    let action = |action, label: &str| {
        html! { a href=(link(visit, team, &[("do", action), ("account", &robot.name)])) aria-label={ (label) " " (robot.name) } { (label) } }
    };
    html! {
        tr {
            th.wrap scope="row" { span.name { (robot.name) } span.small { (permissions) } }
            td.wide-only.wrap { (permissions) }
            td { (access::robots::expiry(robot)) }
            td.wide-only.wrap { bdi { (scoped.secret_issued_to) } }
            td { div.row-acts { @if !scoped.partly_managed { (action("rotate", "Rotate")) } (action("delete", "Delete")) } }
        }
    }
}

pub(super) async fn handle(visit: &PageRequest, team: &TeamScope, action: &str) -> Result<Page, Failure> {
    let account =
        visit.field("account").filter(|name| name.strip_prefix(ROBOT_PREFIX).is_some_and(is_scoped_name));
    let main = match (action, account.map(str::to_owned), visit.is_post()) {
        ("create", _, true) => {
            let Submitted { name, can, repos, expires } = restriction::submitted(visit)?;
            let request =
                RobotRequest { expires, can: Some(can), repos: Some(repos), ..RobotRequest::default() };
            secret(visit, "Created", &visit.call(Call::json(CreateRobot { name }, &request)).await?)
        }
        ("rotate", Some(name), true) => {
            let request = RobotRequest {
                overlap: visit.field("overlap").map(str::to_owned),
                ..RobotRequest::default()
            };
            secret(
                visit,
                "Rotated the secret of",
                &visit.call(Call::json(RotateRobotSecret { name }, &request)).await?,
            )
        }
        ("delete", Some(name), true) => {
            let done = visit.call(DeleteRobot { name: name.clone() }).await?;
            html! { h1.wrap { "Deleted " (name) "." } @for warning in &done.warnings { (markup::remark(State::Warn, warning)) } }
        }
        ("rotate", Some(name), false) => html! {
            h1.wrap { "Rotate the secret of " (name) "?" }
            p.lede { "Revoke the current secret now if it has leaked, or if someone who knows it has left the team." }
            (visit.form(&visit.link_here(&[]), "row", html! {
                label { "Current secret " select name="overlap" {
                    option value="24h" { "remains valid for 24 hours" } option value="0s" { "is revoked now" }
                } }
                (visit.change_button("Rotate the secret", "main"))
            }))
        },
        ("delete", Some(name), false) => html! {
            h1.wrap { "Delete " (name) "?" }
            p.lede { "Its secrets stop working immediately. This cannot be undone." }
            (visit.form(&visit.link_here(&[]), "acts", html! {
                (visit.change_button("Delete the account", "danger")) a.button href=(link(visit, team, &[])) { "Cancel" }
            }))
        },
        _ => return Err(Failure::no_such_page()),
    };
    Ok(Page::new("Robot account", html! { (trail(visit, team)) (main) }))
}

fn secret(visit: &PageRequest, done: &str, new: &RobotSecretResponse) -> Markup {
    html! {
        h1.wrap { (done) " " (new.robot.name) "." }
        (restriction::new_secret(visit, (&new.robot.name, &new.secret), new.robot.expires_at.as_deref(), &new.warnings))
    }
}
