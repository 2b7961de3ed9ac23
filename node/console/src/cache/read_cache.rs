//! The hit ratio and size of each node's read cache.

use maud::{Markup, html};
use trow_api_admin::types::cache::ReadCacheSummary;

use crate::markup;

/// Renders the table, once any node has served a blob that it does not store.
pub(super) fn table(nodes: &[ReadCacheSummary]) -> Markup {
    let (hits, requests) =
        nodes.iter().fold((0, 0), |(hits, requests), node| (hits + node.hits, requests + node.requests));
    html! {
        @if requests > 0 {
            h2 { "Read cache " small { "hit ratio " (hit_ratio(hits, requests)) } }
            p.soft { "Each node keeps copies of the large blobs that it serves from other nodes. Requests are counted since it started." }
            table #read-cache {
                thead { tr {
                    th scope="col" { "Node" } th.n scope="col" { "Hit ratio" } th.n scope="col" { "Requests" }
                    th.n scope="col" { "Size" } th.n.wide-only scope="col" { "Limit" }
                } }
                tbody { @for node in nodes {
                    tr {
                        th.wrap scope="row" { (node.node) }
                        td.n { (hit_ratio(node.hits, node.requests)) }
                        td.n { (markup::number(node.requests)) }
                        td.n { (markup::size(node.bytes)) }
                        td.n.wide-only { (markup::size(node.capacity_bytes)) }
                    }
                } }
            }
        }
    }
}

fn hit_ratio(hits: u64, requests: u64) -> String {
    hits.saturating_mul(100)
        .checked_div(requests)
        .map_or_else(|| "–".to_owned(), |percent| format!("{percent}%"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hit_ratio_is_shown_per_node_and_in_total_once_there_are_requests() {
        let node = |hits, requests| ReadCacheSummary { hits, requests, ..ReadCacheSummary::default() };
        assert_eq!(table(&[node(0, 0)]).into_string(), "");
        let page = table(&[node(9, 10), node(1, 30), node(0, 0)]).into_string();
        assert!(["hit ratio 25%", ">90%<", ">3%<", ">–<"].iter().all(|text| page.contains(text)), "{page}");
    }
}
