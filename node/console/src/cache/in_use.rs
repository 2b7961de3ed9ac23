//! The result of `trow cache check`.

use std::time::Duration;

use maud::{Markup, html};
use trow_api_admin::endpoints::cache::CheckCache;
use trow_api_admin::types::cache_check::CacheCheck;
use trow_api_admin::types::images::InUseTracking;

use crate::PageRequest;
use crate::markup::{self, State};

/// How long the page waits for the leader.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The number of rows in the table.
const ROWS_MAX: usize = 100;

/// Renders the section, which is empty if workloads are not tracked.
pub(super) async fn section(visit: &PageRequest) -> Markup {
    match tokio::time::timeout(TIMEOUT, visit.call(CheckCache {})).await {
        Ok(Ok(CacheCheck { running: InUseTracking::Off, .. })) => html! {},
        Ok(Ok(check)) => html! { h2 { "Images in use" } (result(&check)) },
        _ => html! {
            h2 { "Images in use" }
            (markup::remark(State::Warn, "the leader did not check the images in use: run `trow cache check` to see why"))
        },
    }
}

/// Renders the result in one sentence.
pub(crate) fn result_line(check: &CacheCheck) -> Markup {
    markup::remark(if check.complete { State::Up } else { State::Warn }, &check.summary())
}

fn result(check: &CacheCheck) -> Markup {
    html! {
        (result_line(check))
        @if !check.images.is_empty() {
            @if let Some(why) = &check.unknown { (markup::remark(State::Warn, why)) }
            @if check.has_unreachable_nodes { p.soft { "Unreachable Trow nodes may have the missing blobs." } }
            table #in-use {
                thead { tr {
                    th scope="col" { "Image" } th scope="col" { "Problem" } th.wide-only scope="col" { "Platforms" }
                    th.wide-only scope="col" { "Workloads" }
                } }
                tbody { @for image in check.images.iter().take(ROWS_MAX) { tr {
                    th.wrap scope="row" { span.name { (markup::repo_name(&image.image)) } }
                    td.wrap { (image.reason) }
                    td.wide-only { (image.platforms.join(", ")) }
                    td.wrap.wide-only { (image.workloads.join(", ")) }
                } } }
            }
            @if check.images.len() > ROWS_MAX { p.soft { "Run " code { "trow cache check" } " to see all." } }
            (markup::copy("Fetch them", "trow warm --running"))
        }
    }
}
