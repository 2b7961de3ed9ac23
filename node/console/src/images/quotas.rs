//! Shows quota usage, and frees the blobs of unfinished pushes after a confirmation page.

use http::StatusCode;
use maud::{Markup, html};
use trow_api_admin::endpoints::browse::sees_untagged;
use trow_api_admin::endpoints::repository::{FreeUnreferenced, ListQuotas, may_free};
use trow_api_admin::text::human_bytes;
use trow_api_admin::types::images::QuotaUsage;
use trow_raft_types::RepoName;

use super::{Unavailable, breadcrumbs, optional, repo_link, unavailable};
use crate::markup::{self, State};
use crate::{Failure, PageRequest, Reply};

/// The maximum number of repositories that are listed with unfinished pushes, for each quota.
const REPOS_MAX: usize = 10;

/// The quotas of a repository, or all quotas that the user may see.
pub(crate) struct Quotas(Result<Vec<QuotaUsage>, Unavailable>);

impl Quotas {
    pub(crate) async fn fetch(visit: &PageRequest, repo: Option<&RepoName>) -> Quotas {
        let is_wanted = repo.is_none_or(|repo| !repo.is_cached() && sees_untagged(visit.permissions(), repo));
        let list = optional(visit, is_wanted, ListQuotas { repo: repo.cloned() }).await;
        Quotas(list.map_or(Ok(Vec::new()), |list| list.map(|list| list.quotas)))
    }

    pub(crate) fn of(quotas: Vec<QuotaUsage>) -> Quotas {
        Quotas(Ok(quotas))
    }

    /// Keeps the quotas with a pattern for which `is_wanted` is true.
    pub(crate) fn matching(mut self, is_wanted: impl Fn(&str) -> bool) -> Quotas {
        self.0
            .iter_mut()
            .for_each(|quotas| quotas.retain(|quota| quota.repos.iter().any(|pattern| is_wanted(pattern))));
        self
    }

    /// Renders a link to the section, with the usage of the fullest quota.
    pub(crate) fn link(&self) -> Markup {
        let fullest = self.0.iter().flatten().min_by_key(|quota| quota.size.saturating_sub(quota.used));
        html! { @if let Some(quota) = fullest { a href="#quotas" { "Quota: " (markup::size(quota.used)) " of " (markup::size(quota.size)) } } }
    }

    /// Renders a warning for each quota that rejects pushes, for the top of a page.
    pub(crate) fn warnings(&self) -> Markup {
        html! { @for quota in self.0.iter().flatten() { (warning(quota)) } }
    }

    /// Renders the usage. It is empty if there are no quotas.
    pub(crate) fn section(&self, visit: &PageRequest) -> Markup {
        html! { (self.table()) @for quota in self.0.iter().flatten() { (unused(quota)) (unfinished_pushes(visit, quota)) } }
    }

    /// Renders the usage without ways to reduce it.
    pub(crate) fn table(&self) -> Markup {
        let Ok(quotas) = &self.0 else { return unavailable("Quota usage") };
        html! {
            @if !quotas.is_empty() {
                h2 #quotas { @if quotas.len() == 1 { "Quota" } @else { "Quotas" } }
                table { tbody { @for quota in quotas { (usage_row(html! { code { (quota.repos.join(", ")) } }, quota.used, quota.size)) } } }
            }
        }
    }
}

/// Renders a table row with a bar, which changes its colour from 90%.
pub(crate) fn usage_row(name: Markup, used: u64, size: u64) -> Markup {
    let label = format!("{} of {}", human_bytes(used), human_bytes(size));
    let class = if used >= size - size / 10 { "nearly-full" } else { "a" };
    html! {
        tr {
            th.wrap scope="row" { (name) }
            td.drawn { (markup::bar(&label, &[(class, used.min(size)), ("rest", size.saturating_sub(used))], size)) }
            td.n { (markup::size(used)) " of " (markup::size(size)) }
        }
    }
}

/// Renders a warning if the quota rejects pushes.
pub(crate) fn warning(quota: &QuotaUsage) -> Markup {
    let why = match quota {
        _ if quota.used >= quota.size => {
            "is full, so pushes are rejected. Delete images, including untagged ones"
        }
        _ if quota.unreferenced >= quota.size => "is blocked by unfinished pushes. Free their space",
        _ => return html! {},
    };
    markup::remark(
        State::Bad,
        &format!("The quota of `{}` {why}, or ask for a higher limit", quota.repos.join(", ")),
    )
}

fn unused(quota: &QuotaUsage) -> Markup {
    html! {
        @if let Some(summary) = quota.unused.summary() {
            p.soft.wrap { (markup::sentence(&summary)) " Unless they are pulled by digest, this command frees their space:" }
            (markup::copy("", &quota.unused.command()))
        }
    }
}

fn unfinished_pushes(visit: &PageRequest, quota: &QuotaUsage) -> Markup {
    let mut unfinished: Vec<_> = quota.unreferenced_in.iter().collect();
    unfinished.sort_by_key(|(_, bytes)| std::cmp::Reverse(**bytes));
    html! {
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
        let quotas = Quotas::fetch(visit, Some(repo)).await;
        let headline = format!("Freed {} in {repo}.", human_bytes(freed.bytes));
        let main = html! { (breadcrumbs(visit, None)) h1 { (headline) } (quotas.warnings()) (quotas.section(visit)) };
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
