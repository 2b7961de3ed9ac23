//! The robot accounts, and when their secrets expire.

use std::time::{Duration, SystemTime};

use maud::{Markup, html};
use trow_api_admin::types::access::RobotAccount;

use crate::markup::{self, State, counted};
use crate::restriction;

/// A secret is marked for this long before it expires.
const SOON: Duration = Duration::from_secs(14 * 24 * 3600);

fn expires_soon(robot: &RobotAccount) -> bool {
    let end = robot.expires_at.as_deref().and_then(|at| humantime::parse_rfc3339(at).ok());
    !robot.expired && end.is_some_and(|end| end < SystemTime::now() + SOON)
}

pub(super) fn headline(robots: &[RobotAccount]) -> String {
    let count =
        |is_meant: fn(&RobotAccount) -> bool| robots.iter().filter(|robot| is_meant(robot)).count() as u64;
    match (count(expires_soon), count(|robot| robot.expired && !robot.disabled)) {
        (0, 0) => "An access policy is in effect.".to_owned(),
        (0, expired) => format!("{} expired.", counted(expired, "robot account has", "robot accounts have")),
        (soon, _) => {
            format!("{} within 14 days.", counted(soon, "robot account expires", "robot accounts expire"))
        }
    }
}

pub(super) fn section(robots: &[RobotAccount]) -> Markup {
    html! {
        h2 { "Robot accounts" }
        (warnings(robots))
        @if robots.is_empty() {
            p { "There are none. Create one for each CI system or cluster:" }
            (markup::copy("", "trow robot create NAME --expires 90d"))
        } @else {
            table #robots {
                thead { tr {
                    th scope="col" { "Name" } th.wide-only scope="col" { "Groups and permissions" } th scope="col" { "Secret expires" } th.wide-only scope="col" { "Secret issued to" } th.wide-only scope="col" { "Created" }
                } }
                tbody { @for robot in robots { (row(robot)) } }
            }
            p.soft { "Renew a secret with " code { "trow robot rotate NAME" } ", or at the source of a declared account." }
        }
    }
}

fn row(robot: &RobotAccount) -> Markup {
    let groups = match &robot.scoped {
        Some(scoped) => restriction::describe(&scoped.can, &scoped.repos),
        None => permissions(robot),
    };
    html! {
        tr {
            th.wrap scope="row" { span.name { (robot.name) } div.small { (groups) } (source(robot)) }
            td.wide-only.wrap { (groups) }
            td { (expiry(robot)) }
            td.wide-only.wrap { @match &robot.secret_issued_to { Some(name) => bdi { (name) }, None => span.soft { "unknown" } } }
            td.wide-only.wrap { (markup::time_of(robot.created_at.as_deref().unwrap_or_default())) " " span.soft { "by " bdi { (robot.created_by) } } }
        }
    }
}

/// Renders the groups of an account, and what the access policy grants to it.
fn permissions(robot: &RobotAccount) -> Markup {
    html! {
        @if !robot.groups.is_empty() { div { "in " (markup::list(&robot.groups)) } }
        @for rule in robot.rules.iter().flatten() {
            @if !rule.can.is_empty() && !rule.repos.is_empty() {
                div {
                    (restriction::describe(&rule.can, &rule.repos))
                    @if !rule.except.is_empty() { ", except " code { (rule.except.join(", ")) } }
                }
            }
            @for permission in &rule.cluster { div { code { (permission) } " on the cluster" } }
        }
        @if robot.rules.as_ref().is_some_and(Vec::is_empty) { div.soft { "no rule applies" } }
    }
}

fn source(robot: &RobotAccount) -> Markup {
    html! {
        @if robot.locked {
            div.soft { "declared in the chart's values, under " code { "robots" } }
        } @else if let Some(source) = &robot.source {
            div.soft { "declared by the source " code { (source) } }
        }
    }
}

/// Renders the expiry of an account's secrets.
pub(crate) fn expiry(robot: &RobotAccount) -> Markup {
    html! {
        @match robot.expires_at.as_deref().map(markup::time_of) {
            None if robot.disabled => (markup::state(State::Bad, html! { "disabled" })),
            None => "never",
            Some(at) if robot.expired => (markup::state(State::Bad, html! { "expired " (at) })),
            Some(at) if expires_soon(robot) => (markup::state(State::Warn, html! { "soon, " (at) })),
            Some(at) => (at),
        }
        @if let Some(until) = &robot.previous_until { div.soft { "previous secret until " (markup::time_of(until)) } }
    }
}

/// Renders a warning for each account that has no access, or whose secret should be rotated.
pub(crate) fn warnings(robots: &[RobotAccount]) -> Markup {
    let warning = |robot: &RobotAccount| match &robot.scoped {
        Some(it) if it.unmanaged => Some(format!(
            "`{}` has no access, because no rule lets anyone manage its repositories",
            robot.name
        )),
        Some(it) if it.partly_managed => Some(format!(
            "`{}` can also access repositories that you do not manage, so you can delete it but not rotate it{}",
            robot.name,
            robot.reason_to_rotate().map(|reason| format!("; {reason}")).unwrap_or_default()
        )),
        _ => Some(format!("Rotate the secret of `{}`: {}", robot.name, robot.reason_to_rotate()?)),
    };
    html! { @for text in robots.iter().filter_map(warning) { (markup::remark(State::Warn, &text)) } }
}
