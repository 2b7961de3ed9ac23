//! A team's repositories, and the images that the retention policy is about to delete from them.

use futures::future::join_all;
use maud::{Markup, html};
use trow_api_admin::endpoints::browse::{ListRepositories, RepositoryOrder};
use trow_api_admin::types::browse::RepositorySummary;
use trow_api_admin::types::target::Target;
use trow_api_policy::access::Verb;
use trow_api_policy::access::teams::TeamScope;

use crate::images::expiring::Expiring;
use crate::markup::{self, number};
use crate::{Failure, PageRequest};

/// The number of repositories that are requested for one page. Each causes a request for its planned deletions.
const PAGE_SIZE: usize = 50;

pub(super) async fn sections(visit: &PageRequest, team: &TeamScope) -> Result<Markup, Failure> {
    // Here, `*` matches any text, so the list may have repositories of other teams.
    let pattern = format!("{}*", team.as_str().split('*').next().unwrap_or_default());
    let after = visit.field("after").map(str::to_owned);
    let mut list = visit
        .call(ListRepositories {
            pattern: Some(pattern),
            order: Some(RepositoryOrder::Name),
            n: Some(PAGE_SIZE),
            after,
        })
        .await?;
    list.repos.retain(|repo| team.includes(&repo.name) && visit.permissions().may(Verb::Manage, &repo.name));
    let fetch = |repo: &RepositorySummary| {
        Expiring::fetch(visit, Target { repo: repo.name.clone(), reference: None })
    };
    let expiring = Expiring::merge(join_all(list.repos.iter().map(fetch)).await);
    let is_paged = list.next.is_some() || visit.field("after").is_some();
    let scope = if is_paged { "the repositories on this page" } else { "these repositories" };
    Ok(html! {
        h2 { "Repositories" }
        @if list.repos.is_empty() {
            p { @if is_paged { "There are none on this page." } @else { "There are none yet." } }
        } @else {
            table #repositories {
                thead { tr {
                    th scope="col" { "Repository" } th.wide-only scope="col" { "Last push" } th.n.wide-only scope="col" { "Tags" } th.n scope="col" { "Size" }
                } }
                tbody { @for repo in &list.repos { (row(visit, repo)) } }
            }
        }
        (markup::pager(visit, list.repos.len(), None, list.next.as_deref(), "Next"))
        (expiring.section_with_repositories(visit))
        @if expiring.is_empty() && !list.repos.is_empty() { p.soft { "The retention policy is not about to delete anything from " (scope) "." } }
    })
}

fn row(visit: &PageRequest, repo: &RepositorySummary) -> Markup {
    html! {
        tr {
            th.wrap scope="row" { a.name href=(visit.link(&format!("images/{}", repo.name), &[])) { (markup::repo_name(repo.name.as_str())) } }
            td.wide-only { @if let Some(at) = repo.newest.as_ref().and_then(|newest| newest.at.as_deref()) { (markup::time_of(at)) } }
            td.n.wide-only { @if let Some(tags) = repo.tags { (number(tags)) } @else { (markup::counting()) } }
            td.n { (repo.total_bytes.map_or_else(markup::counting, markup::size)) }
        }
    }
}
