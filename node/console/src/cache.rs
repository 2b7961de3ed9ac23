//! The cache page: cached images, upstream traffic and the read cache.

mod actions;
mod cooldowns;
mod images;
pub(crate) mod in_use;
mod read_cache;
mod registries;

use maud::html;
use trow_api_admin::endpoints::cache::{CacheOrder, ListCachedImages, ListUpstreams};
use trow_api_admin::endpoints::cooldown::ListCooldowns;

use super::{Failure, Page, PageRequest, Reply, markup};

const TITLE: &str = "Cache";

pub(crate) async fn handle(visit: &PageRequest, rest: &str) -> Result<Reply, Failure> {
    match (rest, visit.field("do")) {
        ("", Some(action @ ("approve" | "revoke"))) => Box::pin(cooldowns::handle(visit, action)).await,
        ("", Some(action)) => Box::pin(actions::handle(visit, action)).await,
        ("", None) if visit.is_poll() => Ok(Page::unchanged(TITLE, visit).into()),
        ("", None) => Ok(page(visit).await?.into()),
        _ => Err(Failure::no_such_page()),
    }
}

async fn page(visit: &PageRequest) -> Result<Page, Failure> {
    let (host, after) = (visit.field("host"), visit.field("after").map(str::to_owned));
    let list = ListCachedImages {
        order: Some(CacheOrder::Recent),
        n: Some(50),
        host: host.map(str::to_owned),
        after,
    };
    let (all, cached, waiting, in_use) = tokio::try_join!(
        visit.call(ListUpstreams {}),
        visit.call(list),
        visit.call(ListCooldowns {}),
        async { Ok(in_use::section(visit).await) }
    )?;
    let shown = all.registries.iter().filter(|registry| host.is_none_or(|host| registry.host == host));
    let total = shown.map(|registry| registry.images).sum();
    let main = html! {
        @if all.registries.is_empty() {
            h1 { "The pull-through cache is empty." }
            p.lede { "An upstream image is cached the first time it is pulled through this registry:" }
            (markup::copy("Pull", &format!("docker pull {}/f/docker.io/library/alpine:3", visit.host())))
        } @else {
            (registries::summary(&all))
        }
        (markup::unreported_warning(&all.silent, "cache traffic"))
        (registries::recommended_actions(&all))
        (in_use)
        (registries::table(visit, &all))
        (cooldowns::tables(visit, &waiting))
        (images::table(visit, &cached, total))
        (actions::fetch_form(visit))
        (read_cache::table(&all.read_caches))
    };
    let page = Page::new(TITLE, main).command("trow cache list").json(&ListUpstreams {});
    Ok(page.stale(all.stale || cached.stale))
}
