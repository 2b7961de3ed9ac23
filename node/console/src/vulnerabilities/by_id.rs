//! The table of vulnerabilities, with the numbers of affected images and workloads.

use maud::{Markup, html};
use trow_api_admin::types::scan::search::Vulnerability;

use super::severity;
use crate::PageRequest;
use crate::markup::number;

pub(super) fn table(visit: &PageRequest, all: &[Vulnerability]) -> Markup {
    let has_workloads = all.iter().any(|it| it.workloads.is_some());
    let kept = |name| (name, visit.field(name).unwrap_or_default());
    html! {
        table.first #by-id {
            thead { tr {
                th scope="col" { "Vulnerability" } th scope="col" { "Severity" } th.wide-only scope="col" { "Packages" }
                th.wide-only scope="col" { "Fix" } th.n scope="col" { "Images" }
                @if has_workloads { th.n scope="col" { "Workloads" } }
            } }
            tbody { @for it in all {
                @let packages = Vec::from_iter(it.packages.iter().map(String::as_str)).join(", ");
                tr {
                    th.wrap scope="row" {
                        a.name href=(visit.link("vulnerabilities/", &[("id", &it.id), kept("running"), kept("fixable")])) { bdi { (it.id) } }
                        @if !it.title.is_empty() { span.sub { bdi { (it.title) } } }
                    }
                    td { (severity::label(it.severity)) }
                    td.wrap.wide-only { bdi { (packages) } }
                    td.wide-only.soft[it.fixable_images == 0] { (it.fix()) }
                    td.n { (number(it.images)) }
                    @if let Some(count) = it.workload_count() { td.n { (count) } }
                }
            } }
        }
    }
}
