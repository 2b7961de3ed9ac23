//! The cache statistics and status of each upstream registry.

use maud::{Markup, html};
use trow_api_admin::types::cache::{HostFailureKind, UpstreamList, UpstreamSummary};

use crate::PageRequest;
use crate::markup::{self, State};

/// The maximum number of outages shown.
const OUTAGES: usize = 3;

/// Renders the headline, and the latest outages during which the cache served pulls.
pub(super) fn summary(all: &UpstreamList) -> Markup {
    let fetched = all.registries.iter().map(|registry| registry.fetched_bytes).sum();
    let given = all.registries.iter().map(|registry| registry.given_bytes).sum();
    let outages =
        all.registries.iter().flat_map(|registry| registry.outages.iter().map(|it| (&registry.host, it)));
    let mut bridged: Vec<_> = outages.filter(|(_, outage)| outage.pulls > 0).collect();
    bridged.sort_by(|(_, a), (_, b)| b.to.cmp(&a.to));
    html! {
        h1 { (markup::size(fetched)) " fetched, " (markup::size(given)) " served." }
        p.lede {
            "Since " (markup::time_of(&all.since)) "."
            @for (host, outage) in bridged.iter().take(OUTAGES) {
                " While " (host) " was unavailable, from " (markup::time_of(&outage.from)) " to " (markup::time_of(&outage.to)) ", "
                (markup::counted(outage.pulls, "pull", "pulls")) " succeeded from the cache."
            }
        }
    }
}

/// Renders advice for failing registries that have cached images. The others may be mistyped names.
pub(super) fn recommended_actions(all: &UpstreamList) -> Markup {
    let used = all.registries.iter().filter(|registry| registry.images > 0);
    let troubled: Vec<_> =
        used.filter_map(|registry| Some((&registry.host, registry.error.as_ref()?))).collect();
    html! {
        @if !troubled.is_empty() {
            h2 { "Recommended actions" }
            ol.todo { @for (host, trouble) in troubled {
                li.wrap {
                    (host) " " (failure_label(trouble.kind)) " since " (markup::time_of(&trouble.since)) ". "
                    "Cached images are still served. "
                    @match trouble.kind {
                        HostFailureKind::Refused => { "If the repository exists, update the credentials in the " code { "auth_file" } " for this upstream. The file is reloaded automatically." },
                        HostFailureKind::Unavailable => { "If the upstream is up, check the network connection from " (trouble.node) "." },
                    }
                    br; span.soft { (trouble.why) }
                }
            } }
        }
    }
}

fn failure_label(kind: HostFailureKind) -> &'static str {
    match kind {
        HostFailureKind::Refused => "has rejected the credentials",
        HostFailureKind::Unavailable => "has been unavailable",
    }
}

pub(super) fn table(visit: &PageRequest, all: &UpstreamList) -> Markup {
    html! {
        @if !all.registries.is_empty() {
            h2 { "Upstream registries " small { "totals for all nodes" } }
            table #registries {
                thead { tr {
                    th scope="col" { "Registry" } th.n.wide-only scope="col" { "Images" } th.n.wide-only scope="col" { "Cached" }
                    th.n scope="col" { "Fetched" } th.n scope="col" { "Served" } th.wide-only scope="col" { "Status" }
                } }
                tbody { @for registry in &all.registries {
                    @let now = status(registry);
                    tr {
                        th scope="row" {
                            a.name href=(visit.link("cache/", &[("host", &registry.host)])) { (registry.host) }
                            span.small { (now) }
                        }
                        td.n.wide-only { (markup::number(registry.images)) } td.n.wide-only { (markup::size(registry.bytes)) }
                        td.n { (markup::size(registry.fetched_bytes)) } td.n { (markup::size(registry.given_bytes)) }
                        td.wide-only { (now) }
                    }
                } }
            }
        }
    }
}

/// Renders the status of the latest upstream response.
fn status(registry: &UpstreamSummary) -> Markup {
    match (&registry.error, &registry.limit, &registry.asked_at) {
        (Some(trouble), ..) => html! {
            (markup::state(State::Warn, html! { (failure_label(trouble.kind)) " since " (markup::time_of(&trouble.since)) }))
            // Registries with cached images are explained under "Recommended actions".
            @if registry.images == 0 { br; span.soft.wrap { (trouble.why) } }
        },
        (None, Some(limit), _) => {
            let is_low = limit.left <= limit.of.unwrap_or_default() / 10;
            let words = html! {
                (markup::number(limit.left)) @if let Some(of) = limit.of { " of " (markup::number(of)) } " pulls left"
                @if let Some(until) = &limit.until { " until " (markup::time_of(until)) }
            };
            markup::state(if is_low { State::Warn } else { State::Up }, words)
        }
        (None, None, Some(at)) => {
            markup::state(State::Up, html! { "last response at " (markup::time_of(at)) })
        }
        (None, None, None) => html! { span.soft { "no recent requests" } },
    }
}
