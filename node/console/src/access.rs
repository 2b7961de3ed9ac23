//! The access page: who can access a repository, the robot accounts, and the access policy.

mod preview;
pub(crate) mod robots;
mod users;

use maud::{Markup, html};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::access::{ExplainAccess, GetAccessPolicy, ListRobots};
use trow_api_admin::types::access::{AccessExplainRequest, AccessExplainResponse};

use super::markup::{self, State};
use super::{ApiError, Failure, Page, PageRequest, Reply, editor};

const TITLE: &str = "Access";
/// The maximum number of identities shown for a repository.
const ROWS: usize = 500;

pub(crate) async fn handle(visit: &PageRequest, rest: &str) -> Result<Reply, Failure> {
    match rest {
        "" if visit.is_poll() => Ok(Page::unchanged(TITLE, visit).into()),
        "" => Ok(page(visit).await?.into()),
        "edit" => editor::handle(visit, &preview::EDITOR).await,
        "users" => users::handle(visit).await,
        _ => Err(Failure::no_such_page()),
    }
}

async fn page(visit: &PageRequest) -> Result<Page, Failure> {
    let repo = visit.field("repo").map(|name| name.trim().trim_start_matches(&format!("{}/", visit.host())));
    let who_can = async {
        let question =
            AccessExplainRequest { repository: repo?.to_owned(), ..AccessExplainRequest::default() };
        Some(visit.call(Call::json(ExplainAccess {}, &question)).await)
    };
    let (policy, history, robots, who_can) = tokio::join!(
        visit.call(GetAccessPolicy::default()),
        editor::history(visit, &preview::EDITOR),
        visit.call(ListRobots {}),
        who_can
    );
    let (policy, robots) = (policy?, robots?);
    // The policy may have changed between the two requests.
    let answer = who_can.iter().flatten().filter(|answer| answer.revision == policy.revision);
    let lines: Vec<u64> =
        answer.flat_map(|answer| answer.holders.iter().flatten()).filter_map(|one| one.line).collect();
    let main = html! {
        h1 {
            @match policy.revision {
                Some(_) => (robots::headline(&robots.robots)),
                None => "No access policy is set: the defaults below apply.",
            }
        }
        p.lede { "The access policy grants permissions to users, groups, robot accounts and OIDC identities. Kubernetes Roles can add to it." }
        form.row action=(visit.link("access/", &[])) {
            label.wide {
                "Who can access this repository? "
                input name="repo" value=[visit.field("repo")] placeholder="team/app" maxlength="400" required spellcheck="false" autocapitalize="off";
            }
            button.main { "Check" }
        }
        @if let Some(answer) = &who_can { (grantees(answer)) }
        @if visit.permissions().rules().login_provider().is_some() {
            h2 { "Single sign-on" }
            p { a href=(visit.link("access/users", &[])) { "List and block users" } }
        }
        (robots::section(&robots.robots))
        (editor::current(visit, &preview::EDITOR, &policy, &|line| lines.contains(&line)))
        (history?)
    };
    let page = Page::new(TITLE, main).stale(policy.stale || robots.stale);
    Ok(match repo {
        Some(repo) => {
            page.command(format!("trow access who-can {}", markup::shell_word(repo))).json(&ExplainAccess {})
        }
        None => page.command("trow access get, trow robot list").json(&GetAccessPolicy::default()),
    })
}

fn grantees(answer: &Result<AccessExplainResponse, ApiError>) -> Markup {
    let answer = match answer {
        Ok(answer) => answer,
        Err(error) => return markup::remark(State::Bad, &error.message),
    };
    let all = answer.holders.as_deref().unwrap_or_default();
    html! {
        h2.wrap { "Who can access " (answer.repository) @if all.len() > ROWS { " " small { "the first " (ROWS) } } }
        table #grantees {
            thead { tr {
                th scope="col" { "Identity" } th.wide-only scope="col" { "Group" } th scope="col" { "Permissions" } th.wide-only scope="col" { "Granted by" }
            } }
            tbody { @for one in all.iter().take(ROWS) {
                @let group = one.group.as_deref().unwrap_or_default();
                tr {
                    th.wrap scope="row" { bdi { (one.who) } span.small { (group) " " (one.rule) } }
                    td.wide-only.wrap { (group) }
                    td { (one.can.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")) }
                    td.wide-only.wrap.soft { @match one.line { Some(line) => a href={ "#line-" (line) } { (one.rule) }, None => (one.rule) } }
                }
            } }
        }
        @if !answer.immutable.is_empty() { p.wrap.soft { "Immutable tags: " code { (answer.immutable.join(", ")) } } }
    }
}
