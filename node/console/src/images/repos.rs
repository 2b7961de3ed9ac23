//! The images page: the list of repositories and their sizes.

use maud::{Markup, html};
use trow_api_admin::endpoints::browse::ListRepositories;
use trow_api_admin::types::browse::{RepositoryList, RepositorySummary};
use trow_api_policy::access::{ClusterPermission, Verb};
use trow_raft_types::{Digest, RepoName};

use super::quotas::Quotas;
use super::{about, breadcrumbs, commands, last_pull, newest_push, repo_link};
use crate::markup::{self, counted, number};
use crate::{Failure, Page, PageRequest};

/// Lists all repositories, or only the repositories below `prefix`.
pub(super) async fn page(visit: &PageRequest, prefix: Option<&RepoName>) -> Result<Page, Failure> {
    let (after, pattern) =
        (visit.field("after").map(str::to_owned), prefix.map(|prefix| format!("{prefix}/*")));
    let request = ListRepositories { order: visit.choice("order")?, after, pattern, n: None };
    let (repos, quotas) = tokio::join!(visit.call(request.clone()), Quotas::fetch(visit, None));
    let repos = repos?;
    let main = html! {
        @if prefix.is_some() { (breadcrumbs(visit, prefix)) }
        @if repos.total == 0 { (empty(visit)) } @else { (list(visit, &repos, &quotas)) }
        (quotas.section(visit))
    };
    Ok(super::page("Images", main).command("trow ls").json(&request).stale(repos.stale))
}

fn empty(visit: &PageRequest) -> Markup {
    let sees_all = visit.may_cluster(ClusterPermission::View)
        || visit.permissions().rules().is_default() && visit.permissions().may_pull_pushed();
    html! {
        h1 { @if sees_all { "There are no images yet." } @else { "There are no images that you can pull." } }
        (markup::update_notice("none"))
        @if let Some(commands) = commands::first_push(visit) {
            p.lede { "Push your first image:" }
            div.lead { (commands) }
        } @else if visit.is_logged_in() {
            p.lede { "See " a href=(visit.link("you", &[])) { "your permissions" } "." }
        } @else {
            p.lede { a href=(visit.link("login", &[("next", visit.address())])) { "Log in" } " to see more, or to push." }
        }
    }
}

fn list(visit: &PageRequest, repos: &RepositoryList, quotas: &Quotas) -> Markup {
    let rows = repos.repos.iter().map(|repo| (&repo.name, repo.newest.as_ref().map(|it| (&it.tag, &it.at))));
    let mark = Digest::sha256(format!("{:?}", rows.collect::<Vec<_>>()).as_bytes()).hex();
    html! {
        h1 #headline data-live {
            (counted(repos.total, "repository", "repositories"))
            @if let Some(bytes) = repos.bytes { " with " (markup::size(bytes)) }
            "."
        }
        p.lede {
            (permissions_summary(visit, repos))
            @if visit.may_cluster(ClusterPermission::View) {
                " Upstream images are listed in the " a href=(visit.link("cache/", &[])) { "cache" } "."
            }
        }
        (quotas.warnings())
        (markup::update_notice(&mark))
        h2.off { "Repositories" }
        table.first.listing {
            thead { tr {
                (column(visit, "Repository", "name", ""))
                th.wide-only scope="col" { "Newest tag" }
                (column(visit, "Pushed", "pushed", "wide-only"))
                (column(visit, "Tags", "tags", "n wide-only"))
                (column(visit, "Size", "total_size", "n"))
                (column(visit, "Last pulled", "pulled", "n wide-only"))
            } }
            tbody { @for repo in &repos.repos { (row(visit, repo)) } }
        }
        (markup::pager(visit, repos.repos.len(), Some(repos.total), repos.next.as_deref(), "Next"))
        (notes(repos))
    }
}

fn permissions_summary(visit: &PageRequest, repos: &RepositoryList) -> Markup {
    let pushed = repos.repos.iter().filter(|repo| repo.may.contains(&Verb::Create)).count();
    let is_all = repos.repos.len() as u64 == repos.total;
    let which = if is_all { "them" } else { "those on this page" };
    html! {
        @if !visit.is_logged_in() {
            "Anyone can pull " @if repos.total == 1 { "it." } @else { "these." }
            @if !visit.permissions().rules().is_default() { " Log in to see any private repositories." }
        } @else if pushed == 0 {
            "You cannot push to any of " (which) "."
        } @else if pushed == repos.repos.len() {
            "You can push to all of " (which) "."
        } @else {
            "You can push to " (pushed) " of " (which) "."
        }
    }
}

/// Renders the header of a sortable column.
fn column(visit: &PageRequest, label: &str, order: &str, class: &str) -> Markup {
    let is_current = visit.field("order").unwrap_or("pushed") == order;
    let (direction, arrow) = if order == "name" { ("ascending", " ↑") } else { ("descending", " ↓") };
    html! {
        th scope="col" class=(class) aria-sort=[is_current.then_some(direction)] {
            a href=(visit.link(visit.path(), &[("order", order)])) { (label) @if is_current { (arrow) } }
        }
    }
}

fn row(visit: &PageRequest, repo: &RepositorySummary) -> Markup {
    let when = repo.newest.as_ref().map(newest_push);
    html! {
        tr {
            th.wrap scope="row" {
                a.name href=(repo_link(visit, &repo.name)) { (markup::repo_name(repo.name.as_str())) }
                @if let Some(newest) = &repo.artifact { (about(&newest.kind, newest.description.as_deref())) }
                @if let Some(when) = &when { span.small { (when) } }
            }
            td.wide-only.wrap {
                @match (&repo.newest, repo.tags) {
                    (Some(newest), _) => { a.mono href=(visit.link(&format!("images/{}:{}", repo.name, newest.tag), &[])) { (newest.tag) } }
                    (None, Some(_)) => { span.soft { "none" } }
                    (None, None) => { (markup::counting()) }
                }
            }
            td.wide-only { @if let Some(when) = &when { (when) } }
            td.n.wide-only { @if let Some(tags) = repo.tags { (number(tags)) } @else { (markup::counting()) } }
            td.n { (repo.total_bytes.map_or_else(markup::counting, markup::size)) }
            td.n.wide-only { @if repo.tags.is_some() { (last_pull(repo.last_pulled_at.as_deref())) } @else { (markup::counting()) } }
        }
    }
}

fn notes(repos: &RepositoryList) -> Markup {
    html! {
        p.soft {
            @if let (Some(shared), Some(at)) = (repos.shared_bytes, &repos.counted_at) {
                @if shared > 0 { "These repositories share " (markup::size(shared)) " of layers, which the total counts once. " }
                "Calculated at " (markup::time_of(at)) "."
            } @else {
                "Tag counts and sizes are being calculated."
            }
            " Pulls are recorded about once a day, and take up to a minute to appear."
        }
    }
}
