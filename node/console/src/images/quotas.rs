//! Shows quota usage, and frees the blobs of unfinished pushes after a confirmation page.

use http::StatusCode;
use maud::{Markup, html};
use trow_api_admin::endpoints::browse::sees_untagged;
use trow_api_admin::endpoints::repository::{FreeUnreferenced, ListQuotas, may_free};
use trow_api_admin::text::human_bytes;
use trow_api_admin::types::images::QuotaUsage;
use trow_raft_types::RepoName;

use super::{breadcrumbs, optional, repo_link, unavailable};
use crate::markup::{self, State};
use crate::{Failure, PageRequest, Reply};

/// The maximum number of repositories that are listed with unfinished pushes, for each quota.
const REPOS_MAX: usize = 10;

/// Renders the quotas of `repo`, or all quotas that the user may see. It is empty if there are none.
pub(crate) async fn section(visit: &PageRequest, repo: Option<&RepoName>) -> Markup {
    let is_wanted = repo.is_none_or(|repo| sees_untagged(visit.permissions(), repo));
    match optional(visit, is_wanted, ListQuotas { repo: repo.cloned() }).await {
        Some(Ok(list)) if !list.quotas.is_empty() => html! {
            h2 #quotas { @if list.quotas.len() == 1 { "Quota" } @else { "Quotas" } }
            table { tbody { @for quota in &list.quotas { (row(quota)) } } }
            @for quota in &list.quotas { (remarks(visit, quota)) }
        },
        Some(Err(_)) => unavailable("Quota usage"),
        _ => html! {},
    }
}

fn row(quota: &QuotaUsage) -> Markup {
    let label = format!("{} of {}", human_bytes(quota.used), human_bytes(quota.size));
    let parts = [("a", quota.used.min(quota.size)), ("rest", quota.size.saturating_sub(quota.used))];
    html! {
        tr {
            th.wrap scope="row" { code { (quota.repos.join(", ")) } }
            td.drawn { (markup::bar(&label, &parts, quota.size)) }
            td.n { (markup::size(quota.used)) " of " (markup::size(quota.size)) }
        }
    }
}

fn remarks(visit: &PageRequest, quota: &QuotaUsage) -> Markup {
    let names = quota.repos.join(", ");
    let mut unfinished: Vec<_> = quota.unreferenced_in.iter().collect();
    unfinished.sort_by_key(|(_, bytes)| std::cmp::Reverse(**bytes));
    html! {
        @if quota.used >= quota.size {
            (markup::remark(State::Bad, &format!("The quota of `{names}` is full, so pushes are rejected. Delete images, including untagged ones, or ask for a higher limit")))
        } @else if quota.unreferenced >= quota.size {
            (markup::remark(State::Bad, &format!("Unfinished pushes have reached the limit of `{names}`, so pushes are rejected until their blobs are freed")))
        }
        @for (repo, bytes) in unfinished.into_iter().take(REPOS_MAX) {
            p.soft.wrap {
                (repo) " has " (markup::size(*bytes)) " from unfinished pushes. "
                @if visit.is_logged_in() && may_free(visit.permissions(), repo) {
                    a href=(visit.link(&format!("images/{repo}"), &[("do", "free")])) { "Free this space" }
                }
            }
        }
    }
}

pub(super) async fn free(visit: &PageRequest, repo: &RepoName) -> Result<Reply, Failure> {
    if !visit.is_logged_in() {
        return Err(Failure::LoginRequired);
    }
    if visit.is_post() {
        let freed = visit.call(FreeUnreferenced { repo: repo.clone() }).await?;
        let headline = format!("Freed {} in {repo}.", human_bytes(freed.bytes));
        let main = html! { (breadcrumbs(visit, None)) h1 { (headline) } (section(visit, Some(repo)).await) };
        return Ok(super::page(headline, main).into());
    }
    if !may_free(visit.permissions(), repo) {
        return Err(Failure::Other(
            StatusCode::FORBIDDEN,
            "this requires `push` or `delete` permission".to_owned(),
        ));
    }
    let headline = format!("Free the blobs of unfinished pushes to {repo}?");
    let buttons = html! { (visit.change_button("Free the blobs", "danger")) a.button href=(repo_link(visit, repo)) { "Cancel" } };
    let main = html! {
        (breadcrumbs(visit, Some(repo)))
        h1 { (headline) }
        p.lede { "No image is affected. A push to this repository that is in progress may fail, and must then be repeated." }
        (visit.form(&visit.link_here(&[]), "acts", buttons))
    };
    Ok(super::page(headline, main).into())
}
