//! The size of the repositories, the fullest disk and the fullest quotas.

use maud::{Markup, html};
use trow_api_admin::types::browse::RepositoryList;
use trow_api_admin::types::images::QuotaList;
use trow_api_admin::types::status::ClusterStatus;

use super::{Loaded, ROWS, failed};
use crate::images::quotas::{usage_row, warning};
use crate::markup::{self, counted};
use crate::{PageRequest, Section};

pub(super) fn part(
    visit: &PageRequest,
    repos: &Loaded<RepositoryList>,
    quotas: &Loaded<QuotaList>,
    status: Option<&ClusterStatus>,
) -> Markup {
    let permille = |used: u64, size: u64| u128::from(used) * 1000 / u128::from(size.max(1));
    let disks = status.iter().flat_map(|it| &it.members).filter_map(|it| Some((&it.name, it.disk?)));
    let disks = disks.map(|(name, disk)| (name, disk.total.saturating_sub(disk.free), disk.total));
    let fullest = disks.max_by_key(|(_, used, total)| permille(*used, *total));
    let mut all = Vec::from_iter(quotas.iter().flat_map(|list| &list.quotas));
    all.sort_by_key(|it| std::cmp::Reverse(permille(it.used.max(it.unreferenced), it.size)));
    let content = html! {
        @if let Ok(list) = repos {
            p.figure {
                b { (list.bytes.map_or_else(markup::counting, markup::size)) } " in " (counted(list.total, "repository", "repositories"))
            }
        }
        @if let Err(why) = quotas { (failed(why)) }
        @for quota in all.iter().take(ROWS) { (warning(quota)) }
        @if fullest.is_some() || !all.is_empty() {
            table { tbody {
                @if let Some((name, used, total)) = fullest { (usage_row(html! { "Fullest disk " span.soft { (name) } }, used, total)) }
                @for quota in all.iter().take(ROWS) {
                    (usage_row(html! { "Quota " code { (quota.repos.join(", ")) } }, quota.used, quota.size))
                }
            } }
        }
        @if all.len() > ROWS { p.soft { a href={ (visit.link("images/", &[])) "#quotas" } { "All " (all.len()) " quotas" } } }
    };
    let more = Section::Disk.is_open_to(visit).then(|| (visit.link("storage/", &[]), "Storage details"));
    super::part("storage", "Storage and quotas", more, content)
}
