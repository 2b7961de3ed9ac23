//! The cache page's actions: pin, unpin, purge and prefetch.

use maud::{Markup, html};
use trow_api_admin::client::Call;
use trow_api_admin::endpoints::cache::{PinImage, PurgeCache, UnpinImage, WarmCache};
use trow_api_admin::types::warm::{WarmEvent, WarmRequest};
use trow_api_policy::access::ClusterPermission;

use crate::markup::{self, State};
use crate::{Failure, Page, PageRequest, Reply};

const PLATFORMS: [&str; 3] = ["linux/amd64", "linux/arm64", ALL];
const ALL: &str = "all";

pub(super) fn may_change(visit: &PageRequest) -> bool {
    visit.is_logged_in() && visit.may_cluster(ClusterPermission::Admin)
}

pub(super) async fn handle(visit: &PageRequest, action: &str) -> Result<Reply, Failure> {
    visit.require(ClusterPermission::Admin)?;
    let list = visit.link_here(&[("do", ""), ("image", "")]);
    match (action, visit.is_post(), visit.field("image").map(str::trim)) {
        ("pin", true, Some(image)) => drop(visit.call(PinImage { image: image.to_owned() }).await?),
        ("unpin", true, Some(image)) => drop(visit.call(UnpinImage { image: image.to_owned() }).await?),
        ("forget", true, Some(image)) => drop(visit.call(purge(image)).await?),
        ("forget", false, Some(image)) => return Ok(confirm_purge(visit, image, &list).into()),
        ("fetch", true, Some(image)) => return Ok(prefetch_page(visit, image, list).into()),
        (_, true, _) => {
            return Err(Failure::bad_request("the form has no image or no action"));
        }
        (_, false, _) => return Ok(Reply::SeeOther(list)),
    }
    Ok(Reply::SeeOther(list))
}

fn confirm_purge(visit: &PageRequest, image: &str, list: &str) -> Page {
    let buttons =
        html! { p.acts { (visit.change_button("Purge", "danger")) a.button href=(list) { "Cancel" } } };
    let main = html! {
        p.trail { a href=(list) { "Cache" } }
        h1.wrap { "Purge " (image) "?" }
        p.lede {
            "The image and all its tags are removed from the cache. The next pull fetches it again, and fails if \
             the upstream is unreachable "
            "or has deleted it. Layers shared with other images are kept."
        }
        (visit.form(&visit.link_here(&[]), "", buttons))
    };
    let page =
        Page::new("Purge an image", main).command(format!("trow cache purge {}", markup::shell_word(image)));
    page.json(&purge(image))
}

fn purge(image: &str) -> PurgeCache {
    PurgeCache { image: Some(image.to_owned()), ..PurgeCache::default() }
}

pub(super) fn fetch_form(visit: &PageRequest) -> Markup {
    let fields = html! {
        label.wide {
            "Prefetch an image "
            input name="image" placeholder="quay.io/org/app:v1" required spellcheck="false" autocapitalize="off";
        }
        label { "Platform " select name="platform" { @for platform in PLATFORMS { option { (platform) } } } }
        label { "Nodes " select name="nodes" { option value="" { "default" } option { (ALL) } } }
        (visit.change_button("Fetch", ""))
    };
    html! { @if may_change(visit) { (visit.form(&visit.link("cache/", &[("do", "fetch")]), "row", fields)) } }
}

/// Returns a streamed page that starts immediately and completes when the prefetch does.
fn prefetch_page(visit: &PageRequest, image: &str, list: String) -> Page {
    let platform = visit.field("platform").unwrap_or(PLATFORMS[0]);
    let request = WarmRequest {
        images: vec![image.to_owned()],
        platforms: Vec::from_iter((platform != ALL).then(|| platform.to_owned())),
        all_platforms: platform == ALL,
        all_nodes: visit.field("nodes") == Some(ALL),
    };
    let flag = if request.all_nodes { " --all-nodes" } else { "" };
    let main = html! {
        p.trail { a href=(list) { "Cache" } }
        h1.wrap { "Fetching " (image) }
        p.lede { "Keep this page open until the result appears." }
    };
    let visit = visit.clone();
    let result = async move {
        let result = fetch(&visit, &request).await;
        html! { div #result { (result) } p.acts { a.button href=(list) { "Back to the cache" } } }
    };
    let page =
        Page::new("Fetch an image", main).command(format!("trow warm{flag} {}", markup::shell_word(image)));
    page.json(&WarmCache {}).defer(result)
}

async fn fetch(visit: &PageRequest, asked: &WarmRequest) -> Markup {
    let lines = match visit.call_raw(Call::json(WarmCache {}, asked)).await {
        Ok(lines) => lines,
        Err(error) => return markup::remark(State::Bad, &error.message),
    };
    let last = lines.split(|byte| *byte == b'\n').rev().find_map(|line| serde_json::from_slice(line).ok());
    match last {
        Some(WarmEvent::Done { bytes, stale, .. }) => html! {
            p { (markup::state(State::Up, html! { "Image cached: " (markup::size(bytes)) "." })) }
            @if let Some(why) = stale { (markup::remark(State::Warn, &format!("The image may be stale: {why}"))) }
        },
        Some(WarmEvent::Failed { error, .. }) => {
            markup::remark(State::Bad, &format!("Failed to fetch the image: {error}"))
        }
        _ => markup::remark(State::Bad, "The fetch was interrupted. Try again to resume it."),
    }
}
