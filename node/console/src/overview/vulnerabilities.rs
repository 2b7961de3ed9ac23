//! The images with critical findings, and the images about which that is unknown.

use maud::{Markup, html};
use trow_api_admin::types::scan::search::ScanOverview;
use trow_api_policy::access::ClusterPermission;
use trow_raft_types::clock;

use super::{Loaded, failed};
use crate::PageRequest;
use crate::markup::{self, State, counted, number};
use crate::vulnerabilities::{image_link, severity};

/// The age in milliseconds from which the time of the count is shown.
const OLD: u64 = 60_000;

pub(super) fn part(visit: &PageRequest, loaded: &Loaded<ScanOverview>) -> Markup {
    let running = if loaded.as_ref().is_ok_and(|it| it.only_running) { "true" } else { "" };
    let heading = html! { "Critical vulnerabilities " @if loaded.as_ref().is_ok_and(|it| it.has_samples) { (severity::sample_mark()) } };
    let more = (visit.link("vulnerabilities/", &[("running", running)]), "All findings");
    super::part(
        "critical",
        heading,
        Some(more),
        loaded.as_ref().map_or_else(|why| failed(why), |it| content(visit, it)),
    )
}

fn content(visit: &PageRequest, it: &ScanOverview) -> Markup {
    let (one, many) = if it.only_running { ("running image", "running images") } else { ("image", "images") };
    let scanned = it.images.saturating_sub(it.unscanned);
    html! {
        p.figure {
            b { (number(it.critical)) } " of " (counted(scanned, &format!("scanned {one}"), &format!("scanned {many}")))
            @if it.critical == 1 || scanned == 1 { " has" } @else { " have" } " critical findings"
            @if clock::now().saturating_sub(it.counted_at) > OLD { ", counted at " (markup::time(it.counted_at)) }
        }
        @if !it.worst.is_empty() {
            table { tbody { @for image in &it.worst { tr {
                th.wrap scope="row" {
                    (image_link(visit, image))
                    @if let Some(users) = image.used_by() { span.about title=(users) { bdi { (users) } } }
                }
                td.end { (severity::worst(image.summary.counts)) }
            } } } }
        }
        @for doubt in doubts(it) { (markup::remark(State::Warn, &doubt)) }
        @if !visit.may_cluster(ClusterPermission::View) {
            p.soft { "This covers the tagged images that you can pull, and the untagged ones that you can list." }
        }
    }
}

/// Returns the reasons why more images may be affected.
fn doubts(it: &ScanOverview) -> Vec<String> {
    let about = |count: u64, one, many, what: &str| {
        (count > 0).then(|| format!("{} {what}", counted(count, one, many)))
    };
    let all = [
        about(it.unscanned, "more image is", "more images are", "not scanned"),
        about(it.incomplete, "image has", "images have", "an incomplete or outdated result"),
        about(it.hidden, "image is", "images are", "omitted, because you lack pull permission"),
        it.may_lack_running.then(|| "The list of running images may be incomplete or outdated".to_owned()),
    ];
    all.into_iter().flatten().collect()
}
