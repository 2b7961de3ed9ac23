//! The pages under `teams/`: a team's repositories, quota, planned deletions and robot accounts.
//!
//! A team is the scope of a `manage` rule. Its members are defined by the access policy and the OIDC provider.

mod repositories;
mod robots;

use std::collections::BTreeMap;

use maud::{Markup, html};
use trow_api_admin::endpoints::access::ListRobots;
use trow_api_admin::types::access::RobotAccount;
use trow_api_policy::access::ClusterPermission;
use trow_api_policy::access::teams::TeamScope;

use super::images::quotas::Quotas;
use super::{Failure, Page, PageRequest, Reply, access};

const TITLE: &str = "Teams";

pub(crate) async fn handle(visit: &PageRequest, rest: &str) -> Result<Reply, Failure> {
    let (teams, rest) = (visit.permissions().teams(), rest.trim_end_matches('/'));
    if visit.is_poll() {
        return Ok(Page::unchanged(TITLE, visit).into());
    }
    if rest.is_empty() {
        return Ok(match (teams.first(), teams.len()) {
            _ if visit.is_post() => return Err(Failure::no_such_page()),
            (Some(only), 1) => Reply::SeeOther(link(visit, only, &[])),
            _ => list(visit, teams.iter()).into(),
        });
    }
    let team: TeamScope = rest.parse().map_err(|_| Failure::no_such_page())?;
    let is_managed = |own: &TeamScope| team.overlaps(own.as_str()) || own.overlaps(team.as_str());
    if !visit.permissions().is_admin() && !teams.iter().any(is_managed) {
        return Err(Failure::not_found(format!("You manage no repositories in `{team}`")));
    }
    let page = match visit.field("do") {
        Some(action) => robots::handle(visit, &team, action).await?,
        None if visit.is_post() => return Err(Failure::no_such_page()),
        None => page(visit, &team).await?,
    };
    Ok(page.into())
}

fn link(visit: &PageRequest, team: &TeamScope, query: &[(&str, &str)]) -> String {
    visit.link(&format!("teams/{team}"), query)
}

fn label(team: &TeamScope) -> &str {
    if team.is_all() { "All repositories" } else { team.as_str() }
}

fn trail(visit: &PageRequest, team: &TeamScope) -> Markup {
    html! { p.trail { a href=(visit.link("teams/", &[])) { (TITLE) } " / " a href=(link(visit, team, &[])) { (label(team)) } } }
}

fn list<'t>(visit: &PageRequest, teams: impl ExactSizeIterator<Item = &'t TeamScope>) -> Page {
    let main = html! {
        h1 { @if teams.len() == 0 { "No rule lets a team manage repositories." } @else { (TITLE) } }
        p.lede { "People with " code { "manage" } " permission create the robot accounts for their own repositories." }
        table.first #teams { tbody { @for team in teams { tr {
            th.wrap scope="row" { a.name href=(link(visit, team, &[])) { (label(team)) } }
            td.wrap.soft { @if let Some(all) = managers(visit, team) { bdi { (Vec::from_iter(all.into_keys()).join(", ")) } } }
        } } } }
    };
    Page::new(TITLE, main).command("trow whoami")
}

async fn page(visit: &PageRequest, team: &TeamScope) -> Result<Page, Failure> {
    let (repos, quotas, robots) = tokio::join!(
        repositories::sections(visit, team),
        Quotas::fetch(visit, None),
        visit.call(ListRobots {})
    );
    let (quotas, mut robots) = (quotas.matching(|pattern| team.overlaps(pattern)), robots?);
    let unscoped = Vec::from_iter(robots.robots.extract_if(.., |robot| robot.scoped.is_none()));
    robots
        .robots
        .retain(|robot| robot.scoped.iter().flat_map(|it| &it.repos).any(|pattern| team.overlaps(pattern)));
    let main = html! {
        h1.wrap { (label(team)) }
        p.lede { "Everyone who manages these repositories shares this page." }
        (access::robots::warnings(&robots.robots))
        (quotas.warnings())
        (repos?)
        (quotas.section(visit))
        (members(visit, team, &unscoped))
        (robots::section(visit, team, &robots.robots))
    };
    Ok(Page::new(label(team), main)
        .command("trow ls, trow quota list, trow robot list")
        .json(&ListRobots {})
        .stale(robots.stale))
}

/// Returns who manages the team's repositories, if the user may read the access policy.
fn managers(visit: &PageRequest, team: &TeamScope) -> Option<BTreeMap<String, Vec<String>>> {
    visit.may_cluster(ClusterPermission::View).then(|| visit.permissions().rules().members_of(team))
}

/// Renders the members. `robots` are the accounts that can be in a group.
fn members(visit: &PageRequest, team: &TeamScope, robots: &[RobotAccount]) -> Markup {
    let robots_in = |who: &str| {
        let is_member = |robot: &&RobotAccount| {
            robot.groups.iter().any(|group| who.strip_prefix("group:") == Some(group))
        };
        Vec::from_iter(robots.iter().filter(is_member).map(|robot| robot.name.clone()))
    };
    html! {
        h2 { "Members " small { "with a " code { "manage" } " rule for any of these repositories" } }
        @if let Some(all) = managers(visit, team) {
            table #members { tbody { @for (who, listed) in all { tr {
                th.wrap scope="row" { bdi { (who) } }
                td.wrap { bdi { ([listed, robots_in(&who)].concat().join(", ")) } }
            } } } }
        } @else {
            p.soft { "Listing them requires " code { "cluster: [view]" } ", so ask an administrator." }
        }
    }
}
