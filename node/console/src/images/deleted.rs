//! Shows recently deleted images, and restores them.

use http::StatusCode;
use maud::{Markup, html};
use trow_api_admin::endpoints::browse::sees_untagged;
use trow_api_admin::endpoints::repository::{ListDeletedImages, RestoreDeletedImage, may_restore};
use trow_api_admin::text::human_duration;
use trow_api_admin::types::images::{DeletedImage, DeletedImages};
use trow_api_admin::types::target::Target;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Reference, RepoName};

use super::{ImageName, Unavailable, breadcrumbs, optional, pushed, short, unavailable};
use crate::markup::{self, number};
use crate::{ApiError, Failure, Page, PageRequest, Reply};

/// The maximum number of requests for one restore. Only an image with very many parts needs several.
const REQUESTS_MAX: usize = 10;

async fn fetch(visit: &PageRequest, name: &Target) -> Option<Result<DeletedImages, Unavailable>> {
    let is_wanted = !name.repo.is_cached() && sees_untagged(visit.permissions(), &name.repo);
    optional(visit, is_wanted, ListDeletedImages { name: name.clone() }).await
}

/// Renders a link to the section on a repository's page, and the section. Both are empty if nothing can be restored.
pub(super) async fn section(visit: &PageRequest, repo: &RepoName) -> (Markup, Markup) {
    match fetch(visit, &Target { repo: repo.clone(), reference: None }).await {
        Some(Ok(found)) if found.total > 0 => (
            html! { a href="#deleted" { "Recently deleted (" (number(found.total)) ")" } },
            table(visit, repo, &found),
        ),
        Some(Err(_)) => (html! {}, unavailable("Recently deleted images")),
        _ => Default::default(),
    }
}

/// Returns the page for a repository or an image that failed with `error`, if the reason is a recent deletion.
pub(super) async fn page(visit: &PageRequest, name: &Target, error: ApiError) -> Result<Page, Failure> {
    let found = if error.status == StatusCode::NOT_FOUND {
        fetch(visit, name).await.and_then(Result::ok)
    } else {
        None
    };
    let Some((found, last)) = found.as_ref().and_then(|found| Some((found, found.deleted.first()?))) else {
        return Err(match error.status {
            StatusCode::NOT_FOUND if name.repo.is_cached() => {
                Failure::not_found(format!("{name} is not cached"))
            }
            StatusCode::NOT_FOUND => Failure::not_found(format!("{name} does not exist")),
            _ => error.into(),
        });
    };
    let headline = format!("{name} was deleted.");
    let main = html! {
        (breadcrumbs(visit, name.reference.as_ref().map(|_| &name.repo)))
        h1 { (headline) }
        @if let Some(reference) = name.reference.clone() {
            p.lede { "Deleted at " (deleted_by(last)) ". It can be restored for " (human_duration(last.restorable_ms)) "." }
            (restore_offer(visit, &ImageName { repo: name.repo.clone(), reference }))
        } @else {
            (table(visit, &name.repo, found))
        }
    };
    Ok(super::page(headline, main).status(StatusCode::NOT_FOUND))
}

/// Renders the button that restores an image, and the command that does.
pub(super) fn restore_offer(visit: &PageRequest, name: &ImageName) -> Markup {
    html! {
        @if can_restore(visit, &name.repo) {
            (visit.form(&name.link(visit, &[("do", "restore")]), "acts", visit.change_button("Restore", "main")))
        } @else {
            p { "Restoring it here requires both " code { "create" } " and " code { "delete" } " permission." }
        }
        div.lead { (markup::copy(if can_restore(visit, &name.repo) { "CLI" } else { "As administrator" }, &format!("trow undelete {}", name.full()))) }
    }
}

fn can_restore(visit: &PageRequest, repo: &RepoName) -> bool {
    visit.is_logged_in() && may_restore(visit.permissions(), repo)
}

fn deleted_by(image: &DeletedImage) -> Markup {
    pushed(image.at.as_deref(), if image.by == SYSTEM { "the retention policy" } else { &image.by })
}

fn table(visit: &PageRequest, repo: &RepoName, found: &DeletedImages) -> Markup {
    let can_restore = can_restore(visit, repo);
    html! {
        h2 #deleted {
            "Recently deleted "
            @if found.total > found.deleted.len() as u64 { small { "the latest " (found.deleted.len()) " of " (number(found.total)) } }
        }
        table {
            thead { tr {
                th scope="col" { "Image" } th.wide-only scope="col" { "Deleted" } th.n scope="col" { "Restorable for" }
                @if can_restore { th scope="col" { span.off { "Restore" } } }
            } }
            tbody { @for image in &found.deleted {
                @let name = ImageName { repo: repo.clone(), reference: image.tag.clone().map_or(Reference::Digest(image.digest), Reference::Tag) };
                @let called = image.tag.as_ref().map_or_else(|| short(&image.digest), ToString::to_string);
                tr {
                    th.wrap scope="row" { span.mono { (called) } span.small { (deleted_by(image)) } }
                    td.wide-only { (deleted_by(image)) }
                    td.n { (human_duration(image.restorable_ms)) }
                    @if can_restore {
                        @let button = html! { button.plain aria-label={ "Restore " (called) } { "Restore" } };
                        td.n { (visit.form(&name.link(visit, &[("do", "restore")]), "", button)) }
                    }
                }
            } }
        }
    }
}

pub(super) async fn restore(visit: &PageRequest, name: &ImageName) -> Result<Reply, Failure> {
    for _ in 0..REQUESTS_MAX {
        if visit.call(RestoreDeletedImage { name: name.target() }).await?.done {
            return Ok(Reply::SeeOther(name.link(visit, &[])));
        }
    }
    Err(Failure::Other(
        StatusCode::CONFLICT,
        "The image is only partly restored. Restore it again to continue".to_owned(),
    ))
}
