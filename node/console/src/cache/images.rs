//! The table of cached images.

use maud::{Markup, html};
use trow_api_admin::types::cache::{CachedImage, CachedImageList};
use trow_api_policy::access::Verb;
use trow_api_spec::UpstreamImage;
use trow_raft_types::clock;

use super::actions::may_change;
use crate::{PageRequest, markup};

/// Renders the table. `total` is the number of images on all pages.
pub(super) fn table(visit: &PageRequest, cached: &CachedImageList, total: u64) -> Markup {
    let host = visit.field("host");
    if cached.images.is_empty() && host.is_none() && visit.field("after").is_none() {
        return html! {};
    }
    html! {
        h2.wrap {
            "Images" @if let Some(host) = host { " from " (host) } " "
            small {
                "most recently pulled first"
                @if host.is_some() { ", " a href=(visit.link("cache/", &[])) { "show all registries" } }
            }
        }
        @if cached.images.is_empty() {
            p { "No cached images." }
        } @else {
            table #cached {
                thead { tr {
                    th scope="col" { "Image" } th.n scope="col" { "Size" } th.wide-only scope="col" { "Nodes" }
                    th.wide-only scope="col" { "Last pulled" } th.n scope="col" { span.off { "Actions" } }
                } }
                tbody { @for image in &cached.images { (row(visit, image, &cached.pins)) } }
            }
        }
        (markup::pager(visit, cached.images.len(), Some(total), cached.next.as_deref(), "More"))
    }
}

fn row(visit: &PageRequest, image: &CachedImage, pins: &[String]) -> Markup {
    let asked = markup::time(clock::now().saturating_sub(image.unused_ms));
    let nodes: Vec<&str> = image.nodes.iter().filter_map(|held| held.node.as_deref()).collect();
    let name = html! {
        (markup::repo_name(&image.repository))
        @match image.tags.first() {
            Some(tag) => { ":" (tag) },
            None => { "@" (markup::short_digest(&image.digest)) },
        }
    };
    html! {
        tr {
            th.wrap scope="row" {
                @match page_link(visit, image) {
                    Some(link) => a.name href=(link) { (name) },
                    None => span.name { (name) },
                }
                @if image.tags.len() > 1 { " " span.soft { "also " (image.tags[1..].join(", ")) } }
                span.small { (asked) }
            }
            td.n {
                (markup::size(image.cached_bytes))
                @if image.cached_bytes < image.size { span.soft.wide-only { " of " (markup::size(image.size)) } }
            }
            td.wide-only { @if nodes.is_empty() { span.soft { "manifest only" } } @else { (nodes.join(", ")) } }
            td.wide-only { (asked) }
            td.n { (row_actions(visit, image, pins)) }
        }
    }
}

/// Returns the link to the image's page, if the user may pull it.
fn page_link(visit: &PageRequest, image: &CachedImage) -> Option<String> {
    let UpstreamImage { name, .. } = image.repository.parse().ok()?;
    let suffix = image.tags.first().map_or_else(|| format!("@{}", image.digest), |tag| format!(":{tag}"));
    let repo = name.as_stored();
    visit.permissions().may(Verb::Pull, repo).then(|| visit.link(&format!("images/{repo}{suffix}"), &[]))
}

/// Renders the pin state and the pin, unpin and purge actions.
fn row_actions(visit: &PageRequest, image: &CachedImage, pins: &[String]) -> Markup {
    let by_tag = image.tags.iter().map(|tag| format!("{}:{tag}", image.repository));
    let names: Vec<String> = by_tag.chain([format!("{}@{}", image.repository, image.digest)]).collect();
    let link = |action, name: &str| visit.link_here(&[("do", action), ("image", name)]);
    let button = |action, label: &str, name: &String| {
        visit.form(
            &link(action, name),
            "",
            html! { button.plain aria-label={ (label) " " (name) } { (label) } },
        )
    };
    html! {
        div.row-acts {
            @if image.pinned { span.soft { "pinned" } }
            @if may_change(visit) {
                @if let Some(pin) = names.iter().find(|name| pins.contains(name)) {
                    (button("unpin", "Unpin", pin))
                } @else if !image.pinned {
                    (button("pin", "Pin", &names[0]))
                    a href=(link("forget", &names[0])) aria-label={ "Purge " (names[0]) } { "Purge" }
                }
            }
        }
    }
}
