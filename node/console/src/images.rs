//! The pages under `images/`: the repository list, a repository, an image, search, and tag and image changes.

mod change;
mod commands;
mod delete_tags;
mod deleted;
mod download;
pub(crate) mod expiring;
mod image;
mod pullers;
pub(crate) mod quotas;
mod repos;
mod repository;
mod search;

use std::time::Duration;

use maud::{Markup, html};
use serde::de::DeserializeOwned;
use trow_api_admin::artifact::{self, AttachmentKind};
use trow_api_admin::client::IntoCall;
use trow_api_admin::endpoint::Json;
use trow_api_admin::types::browse::{IMAGE, ImageSummary, ManifestRef, NewestTag};
use trow_api_admin::types::target::Target;
use trow_raft_types::{Reference, RepoName};

use super::{Failure, Page, PageRequest, Reply, markup};

/// How long a page waits for a part that is not essential.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(3);

/// An optional part of a page failed or timed out.
#[derive(Clone, Copy)]
struct Unavailable;

/// The name of an image, as used in its page's URL.
#[derive(Clone)]
struct ImageName {
    repo: RepoName,
    reference: Reference,
}

pub(crate) async fn handle(visit: &PageRequest, rest: &str) -> Result<Reply, Failure> {
    let (action, rest) = (visit.field("do"), rest.trim_end_matches('/'));
    if visit.is_post() && action.is_none() {
        return Err(Failure::no_such_page());
    }
    if rest.is_empty() {
        return match visit.field("q").map(str::trim).filter(|text| !text.is_empty()) {
            Some(text) => search::page(visit, text).await,
            None => repos::page(visit, None).await,
        }
        .map(Reply::from);
    }
    let Target { repo, reference } = Target::parse_any(rest).map_err(Failure::not_found)?;
    if repo.is_cached() && action.is_some_and(|action| action != "save") {
        return Err(Failure::no_such_page());
    }
    let Some(reference) = reference else {
        return match action {
            Some("free") => quotas::free(visit, &repo).await,
            Some("delete-tags") if visit.is_post() => delete_tags::handle(visit, &repo).await,
            _ if visit.is_post() => Err(Failure::no_such_page()),
            _ => repository::page(visit, &repo).await.map(Reply::from),
        };
    };
    let name = ImageName { repo, reference };
    match action {
        None => image::page(visit, &name).await.map(Reply::from),
        Some("restore") if visit.is_post() => deleted::restore(visit, &name).await,
        Some("save") => download::layer(visit, &name).await,
        Some(action) => change::handle(visit, &name, action).await,
    }
}

impl ImageName {
    /// Returns the name of another reference in the same repository.
    fn with(&self, reference: Reference) -> ImageName {
        ImageName { repo: self.repo.clone(), reference }
    }

    /// Returns the reference with its separator, such as `:2.14` or `@sha256:…`.
    fn suffix(&self) -> String {
        match &self.reference {
            Reference::Tag(tag) => format!(":{tag}"),
            Reference::Digest(digest) => format!("@{digest}"),
        }
    }

    /// Returns the name as the admin API takes it.
    fn target(&self) -> Target {
        Target::of(&self.repo, self.reference.clone())
    }

    /// Returns the repository and reference, without the host.
    fn full(&self) -> String {
        format!("{}{}", self.repo, self.suffix())
    }

    /// Returns the suffix with an abbreviated digest.
    fn short_suffix(&self) -> String {
        match &self.reference {
            Reference::Tag(_) => self.suffix(),
            Reference::Digest(digest) => format!("@{}", short(digest)),
        }
    }

    fn link(&self, visit: &PageRequest, query: &[(&str, &str)]) -> String {
        visit.link(&format!("images/{}", self.full()), query)
    }

    /// Renders a link to another image in the repository, by tag if it has one.
    fn other(&self, visit: &PageRequest, other: &ManifestRef) -> Markup {
        let reference = other.tags.first().cloned().map_or(Reference::Digest(other.digest), Reference::Tag);
        html! { a.mono.wrap href=(self.with(reference).link(visit, &[])) { (display_name(other)) } }
    }
}

fn page(title: impl Into<String>, main: Markup) -> Page {
    Page::new(title, html! { div.images { (main) } })
}

/// Renders breadcrumbs to the repository list, and optionally to `repo`.
fn breadcrumbs(visit: &PageRequest, repo: Option<&RepoName>) -> Markup {
    html! {
        p.trail {
            a href=(visit.link("images/", &[])) { "Images" }
            @if let Some(repo) = repo { " / " a href=(repo_link(visit, repo)) { (repo) } }
        }
    }
}

/// Calls an endpoint for an optional part of a page. Returns `None` unless it `is_wanted`, and for polls.
async fn optional<T: DeserializeOwned>(
    visit: &PageRequest,
    is_wanted: bool,
    call: impl IntoCall<Response = Json<T>>,
) -> Option<Result<T, Unavailable>> {
    if !is_wanted || visit.is_poll() {
        return None;
    }
    Some(
        tokio::time::timeout(OPTIONAL_TIMEOUT, visit.call(call))
            .await
            .ok()
            .and_then(Result::ok)
            .ok_or(Unavailable),
    )
}

/// Renders the note that `what` could not be loaded.
fn unavailable(what: &str) -> Markup {
    html! { p.soft { (what) " could not be loaded. Reload the page to try again." } }
}

/// Renders the mark of an immutable tag.
fn immutable_mark() -> Markup {
    html! { span.badge title="This tag cannot be moved to another image" { "immutable" } }
}

fn repo_link(visit: &PageRequest, repo: &RepoName) -> String {
    visit.link(&format!("images/{repo}"), &[])
}

/// Renders a time and user, such as `16:20 by alice`.
fn pushed(at: Option<&str>, by: &str) -> Markup {
    html! { (markup::time_of(at.unwrap_or_default())) " " span.soft { "by " (by) } }
}

/// Renders when and by whom a repository's newest tag was set.
pub(crate) fn newest_push(newest: &NewestTag) -> Markup {
    let by = if newest.rolled_back { "rolled back by " } else { "by " };
    html! { (markup::time_of(newest.at.as_deref().unwrap_or_default())) " " span.soft { (by) bdi { (newest.by) } } }
}

fn short(digest: &trow_raft_types::Digest) -> String {
    markup::short_digest(&digest.hex()).to_owned()
}

/// Returns the image's first tag, or otherwise its abbreviated digest.
fn display_name(image: &ManifestRef) -> String {
    image.tags.first().map_or_else(|| short(&image.digest), ToString::to_string)
}

/// Describes the signature of an image for which the policy has verified none.
fn unverified_signature(repo: &RepoName, image: &ImageSummary) -> &'static str {
    if image.attachments.contains(&AttachmentKind::Signature) {
        "not verified"
    } else if repo.is_cached() || image.has_more_attachments {
        // The cache has a signature only once someone has pulled it.
        "unknown"
    } else {
        "none attached"
    }
}

/// Renders the marks of an image's attachments. They are neutral, because anyone who may push can attach anything.
fn attachment_marks(image: &ImageSummary) -> Markup {
    html! { @for kind in &image.attachments {
        span.badge title="Attached, but not verified by this mark" {
            @if *kind == AttachmentKind::Signature && image.signed_by.is_none() { "unverified " } (kind.mark())
        }
    } }
}

/// Renders the type of an artifact and its description, on one line below its name.
fn about(kind: &str, description: Option<&str>) -> Markup {
    html! {
        @if kind != IMAGE || description.is_some() {
            span.about title=[description] {
                @if kind != IMAGE { b { (artifact::label(kind)) } @if description.is_some() { ": " } }
                @if let Some(text) = description { bdi { (text) } }
            }
        }
    }
}

/// Renders the day of the last pull. A pull is recorded about once a day, so the hour would be misleading.
fn last_pull(at: Option<&str>) -> Markup {
    let ago = at.and_then(|at| humantime::parse_rfc3339(at).ok()).map(|at| at.elapsed().unwrap_or_default());
    html! {
        @match ago.map(|ago| ago.as_secs() / (24 * 3600)) {
            None => span.soft { "none recorded" },
            Some(0) => "within a day",
            Some(days) => { (markup::counted(days, "day", "days")) " ago" }
        }
    }
}
