//! Whether the cache has the upstream images that workloads use.

use maud::{Markup, html};
use trow_api_admin::endpoints::cache::CheckCache;
use trow_api_admin::types::cache_check::CacheCheck;
use trow_api_admin::types::images::InUseTracking;
use trow_raft_types::clock;

use super::{ROWS, as_of, failed, load};
use crate::cache::in_use::result_line;
use crate::{PageRequest, Section, markup};

pub(super) async fn part(visit: &PageRequest) -> Markup {
    if !Section::Cache.is_open_to(visit) {
        return html! {};
    }
    let content = match load(visit, CheckCache {}).await {
        Err(why) => failed(&why),
        Ok(CacheCheck { running: InUseTracking::Off, .. }) => html! {
            p.soft {
                "It is unknown whether the cache has every image in use. Trow checks that on Kubernetes, with "
                code { "retention.running" } "."
            }
        },
        Ok(check) => html! {
            (result_line(&check))
            @if !check.images.is_empty() {
                @if check.has_unreachable_nodes { p.soft { "Unreachable Trow nodes may have the missing blobs." } }
                table { tbody { @for image in check.images.iter().take(ROWS) { tr {
                    th.wrap scope="row" { (markup::repo_name(&image.image)) }
                    td.end.wrap.soft { (image.reason) }
                } } } }
            }
        },
    };
    super::part(
        "cache",
        as_of("Pull-through cache", clock::now()),
        Some((visit.link("cache/", &[]), "Cached images")),
        content,
    )
}
