//! The search results page.

use maud::{Markup, html};
use trow_api_admin::endpoints::browse::Search;
use trow_api_admin::types::browse::{DigestKind, DigestMatch, SearchResults};

use super::{about, breadcrumbs, repo_link, short};
use crate::markup::{self, counted};
use crate::{Failure, Page, PageRequest};

pub(super) async fn page(visit: &PageRequest, text: &str) -> Result<Page, Failure> {
    let (request, title) = (Search { q: text.to_owned() }, format!("Search: {text}"));
    // Nothing on this page is live, and a search may read all tags.
    if visit.is_poll() {
        return Ok(Page::unchanged(&title, visit));
    }
    let found: SearchResults = visit.call(request.clone()).await?;
    Ok(super::page(title, main(visit, text, &found)).json(&request).stale(found.stale))
}

fn main(visit: &PageRequest, text: &str, found: &SearchResults) -> Markup {
    let counts = [
        (found.repos.len(), "repository", "repositories"),
        (found.tags.len(), "tag", "tags"),
        (found.digests.len(), "digest", "digests"),
    ];
    let counts = counts
        .iter()
        .filter(|(count, ..)| *count > 0)
        .map(|(count, one, many)| counted(*count as u64, one, many));
    let counts: Vec<String> = counts.collect();
    html! {
        (breadcrumbs(visit, None))
        h1 {
            @if counts.is_empty() { "No results" } @else { (markup::list(&counts)) }
            " for “" (text) "”."
        }
        @if !found.complete {
            p.lede { "There may be more results. Refine the search, or use repository:tag." }
        } @else if counts.is_empty() {
            p.lede {
                "Search for part of a name, tag, description or artifact type, or at least the first 6 digits of a digest or image ID. "
                "Results include only repositories that you can pull."
            }
        }
        @if !found.repos.is_empty() {
            h2 { "Repositories" }
            table { tbody { @for repo in &found.repos {
                tr { th.wrap scope="row" {
                    a.name href=(repo_link(visit, repo)) { (markup::repo_name(repo.as_str())) }
                    @if let Some(newest) = found.artifacts.get(repo) { (about(&newest.kind, newest.description.as_deref())) }
                } }
            } } }
        }
        @if !found.tags.is_empty() {
            h2 { "Tags" }
            table { tbody { @for image in &found.tags { tr { th.wrap scope="row" { (image_link(visit, image)) } } } } }
        }
        @for digest in &found.digests { (digest_section(visit, digest)) }
    }
}

fn digest_section(visit: &PageRequest, found: &DigestMatch) -> Markup {
    let (what, remark) = match found.kind {
        DigestKind::Manifest => ("Digest", ""),
        DigestKind::ImageId => ("Image ID", ""),
        DigestKind::Layer => ("Layer", "one matching image per repository"),
    };
    let has_image =
        |repo: &str| found.images.iter().any(|image| image.split([':', '@']).next() == Some(repo));
    html! {
        h2 { (what) " " code { (short(&found.digest)) } " " small { (remark) } }
        table { tbody {
            @for image in &found.images { tr { th.wrap scope="row" { (image_link(visit, image)) } } }
            @for repo in found.repos.iter().filter(|repo| !has_image(repo.as_str())) {
                tr { th.wrap scope="row" {
                    a.name href=(repo_link(visit, repo)) { (markup::repo_name(repo.as_str())) }
                } }
            }
        } }
    }
}

fn image_link(visit: &PageRequest, image: &str) -> Markup {
    let short =
        image.split_once('@').map(|(repo, digest)| format!("{repo}@{}", markup::short_digest(digest)));
    html! { a.name href=(visit.link(&format!("images/{image}"), &[])) { (markup::repo_name(short.as_deref().unwrap_or(image))) } }
}
