//! Deletes several tags of a repository, after a confirmation page.
//!
//! Each tag is deleted through `/v2` with the user's permissions, and only if it still points to the manifest that the
//! list showed.

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::{Request, StatusCode, header};
use maud::{Markup, html};
use trow_api_policy::access::Verb;
use trow_raft_types::{Digest, RepoName, Tag};

use super::{breadcrumbs, repo_link, short};
use crate::markup::{self, State, counted};
use crate::{Failure, Page, PageRequest, Reply};

/// The maximum number of tags in one request, and of concurrent deletions.
const TAGS_MAX: usize = 100;
const CONCURRENCY: usize = 8;
/// The name of the form field for each selected tag.
const FIELD: &str = "selected";

/// Returns whether the user can select tags in the repository.
pub(super) fn is_offered(visit: &PageRequest, repo: &RepoName) -> bool {
    visit.is_logged_in() && !repo.is_cached() && visit.permissions().may(Verb::Delete, repo)
}

/// Renders the checkbox that selects a tag.
pub(super) fn checkbox(tag: &Tag, digest: &Digest) -> Markup {
    html! { input type="checkbox" name=(FIELD) value={ (tag) "@" (digest) } aria-label={ "Select " (tag) }; }
}

/// Wraps a table with checkboxes in the form that leads to the confirmation page.
pub(super) fn form(visit: &PageRequest, repo: &RepoName, table: Markup) -> Markup {
    visit.form(&action(visit, repo), "", html! { (table) p.acts { button { "Delete selected tags…" } } })
}

fn action(visit: &PageRequest, repo: &RepoName) -> String {
    visit.link(&format!("images/{repo}"), &[("do", "delete-tags")])
}

pub(super) async fn handle(visit: &PageRequest, repo: &RepoName) -> Result<Reply, Failure> {
    if !is_offered(visit, repo) {
        let why = format!("deletion of tags in {repo} requires `delete` permission");
        return Err(Failure::Other(StatusCode::FORBIDDEN, why));
    }
    let selected = selected(visit)?;
    Ok(match visit.form_fields().get("confirmed") {
        Some(_) => delete(visit, repo, selected).await,
        None => confirmation_page(visit, repo, &selected),
    }
    .into())
}

fn selected(visit: &PageRequest) -> Result<Vec<(Tag, Digest)>, Failure> {
    let parse = |(_, value): (&str, &str)| {
        let (tag, digest) = value.split_once('@')?;
        tag.parse().ok().zip(digest.parse().ok())
    };
    let all: Option<Vec<_>> =
        visit.form_fields().pairs().filter(|(name, _)| *name == FIELD).map(parse).collect();
    all.filter(|all| (1..=TAGS_MAX).contains(&all.len()))
        .ok_or_else(|| Failure::bad_request(format!("Select between 1 and {TAGS_MAX} tags")))
}

fn confirmation_page(visit: &PageRequest, repo: &RepoName, selected: &[(Tag, Digest)]) -> Page {
    let tags = counted(selected.len() as u64, "tag", "tags");
    let fields = html! {
        input type="hidden" name="confirmed" value="yes";
        @for (tag, digest) in selected { input type="hidden" name=(FIELD) value={ (tag) "@" (digest) }; }
        (visit.change_button(&format!("Delete {tags}"), "danger"))
        a.button href=(repo_link(visit, repo)) { "Cancel" }
    };
    let headline = format!("Delete {tags} of {repo}?");
    let main = html! {
        (breadcrumbs(visit, Some(repo)))
        h1 { (headline) }
        p.lede { "Pulls of these tags will fail. The images can still be pulled by digest. A tag that Kubernetes uses is kept." }
        table.first {
            thead { tr { th scope="col" { "Tag" } th scope="col" { "Digest" } } }
            tbody { @for (tag, digest) in selected { tr { th.mono.wrap scope="row" { (tag) } td.mono.soft { (short(digest)) } } } }
        }
        (visit.form(&action(visit, repo), "acts", fields))
    };
    super::page(headline, main)
}

async fn delete(visit: &PageRequest, repo: &RepoName, selected: Vec<(Tag, Digest)>) -> Page {
    let (total, immutable) = (selected.len(), &visit.permissions().rules().immutable_tags(repo));
    let delete_one = |(tag, digest): (Tag, Digest)| async move {
        // An administrator could delete it, but should see the warning on its own page.
        if immutable.contains(&tag) {
            return Some((tag, "it is immutable".to_owned()));
        }
        let request = Request::delete(format!("/v2/{repo}/manifests/{tag}"))
            .header(header::IF_MATCH, format!("\"{digest}\""));
        let why = match request.body(Bytes::new()) {
            Ok(request) => match visit.send(request).await.err()? {
                error if error.status == StatusCode::PRECONDITION_FAILED => {
                    "it was changed or deleted by someone else".to_owned()
                }
                error => error.message,
            },
            Err(error) => error.to_string(),
        };
        Some((tag, why))
    };
    let results: Vec<_> = stream::iter(selected).map(delete_one).buffered(CONCURRENCY).collect().await;
    let failed: Vec<(Tag, String)> = results.into_iter().flatten().collect();
    let headline = match failed.len() {
        0 => format!("Deleted {} of {repo}.", counted(total as u64, "tag", "tags")),
        count => format!("Deleted {} of the {total} selected tags.", total - count),
    };
    let main = html! {
        (breadcrumbs(visit, Some(repo)))
        h1 { (headline) }
        p.lede { "Deleted tags can be restored within the " code { "gc.grace" } " period." }
        @for (tag, why) in &failed { (markup::remark(State::Bad, &format!("`{tag}`: {why}"))) }
        p.acts { a href=(repo_link(visit, repo)) { "View repository" } }
    };
    super::page(headline, main).status(if failed.is_empty() { StatusCode::OK } else { StatusCode::CONFLICT })
}
