//! The pages under `teams/`: a team's repositories, quota, planned deletions and robot accounts.
//!
//! A team is the scope of a `manage` rule. Its members are defined by the access policy and the OIDC provider.

mod repositories;
mod robots;

use maud::{Markup, html};
use trow_api_admin::endpoints::access::ListRobots;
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
        ul #teams { @for team in teams { li.wrap { a href=(link(visit, team, &[])) { (label(team)) } } } }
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
    robots
        .robots
        .retain(|robot| robot.scoped.iter().flat_map(|it| &it.repos).any(|pattern| team.overlaps(pattern)));
    let main = html! {
        h1.wrap { (label(team)) }
        p.lede { "Everyone who manages these repositories shares this page. Ask an administrator about the team's members." }
        (access::robots::warnings(&robots.robots))
        (quotas.warnings())
        (repos?)
        (quotas.section(visit))
        (robots::section(visit, team, &robots.robots))
    };
    Ok(Page::new(label(team), main)
        .command("trow ls, trow quota list, trow robot list")
        .json(&ListRobots {})
        .stale(robots.stale))
}
