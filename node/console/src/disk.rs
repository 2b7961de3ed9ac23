//! The storage page: disk usage by node and repository.

use maud::{Markup, html};
use trow_api_admin::endpoints::storage::{GetUsage, RecountUsage};
use trow_api_admin::text::{human_bytes, human_duration};
use trow_api_admin::types::usage::{NodeUsage, RepositoryUsage, StorageUsage};
use trow_api_policy::access::ClusterPermission;

use super::images::quotas::Quotas;
use super::{Failure, Page, PageRequest, Reply, markup};

const TITLE: &str = "Storage";

pub(crate) async fn handle(visit: &PageRequest, rest: &str) -> Result<Reply, Failure> {
    if let Some(rest) = rest.strip_prefix("retention") {
        return super::retention::handle(visit, rest).await;
    }
    if !rest.is_empty() {
        return Err(Failure::no_such_page());
    }
    if visit.is_poll() {
        return Ok(Page::unchanged(TITLE, visit).into());
    }
    if visit.is_post() {
        visit.call(RecountUsage {}).await?;
        return Ok(Reply::SeeOther(visit.link("storage/", &[])));
    }
    let usage: StorageUsage = visit.call(GetUsage {}).await?;
    let quotas = Quotas::fetch(visit, None).await;
    let main = html! {
        h1.wrap { (headline(&usage)) }
        p.lede { (growth(&usage)) }
        (quotas.warnings())
        p { a href=(visit.link("storage/retention", &[])) { "Retention policy and quotas" } }
        (nodes(&usage))
        (quotas.section(visit))
        (reclaimable_space(&usage))
        (repositories(visit, &usage))
    };
    Ok(Page::new(TITLE, main).json(&GetUsage {}).stale(usage.stale).into())
}

fn headline(usage: &StorageUsage) -> Markup {
    let all = markup::size(usage.bytes);
    html! {
        @match usage.repos.first() {
            Some(most) if most.bytes > 0 => { (most.name) " is the largest repository: " (markup::size(most.bytes)) " of " (all) "." },
            _ if usage.bytes == 0 => "Nothing has been pushed yet.",
            _ if usage.counted_at.is_none() => { "Images use " (all) ". Repository sizes are being calculated." },
            _ => { "Images use " (all) ", none of it exclusive to one repository." },
        }
    }
}

fn growth(usage: &StorageUsage) -> Markup {
    let days = |days| markup::counted(days, "day", "days");
    html! {
        @match usage.grew_per_day {
            None if usage.grew_in_days == 0 => "The growth rate is available once the cluster is a day old.",
            None => "The growth rate is being calculated.",
            Some(0) => { "No growth in the last " (days(usage.grew_in_days)) "." },
            Some(per_day) => {
                "Stored data grew by " (markup::size(per_day)) " per day over the last " (days(usage.grew_in_days)) "."
                @if let Some(room) = usage.room_for_days { " At this rate, free space will last " (days(room)) " if nothing is deleted." }
            },
        }
    }
}

fn nodes(usage: &StorageUsage) -> Markup {
    html! {
        h2 { "Nodes " small { "\"other\" includes metadata, uploads, unknown blob files and unrelated files on the same file system" } }
        table #nodes {
            thead { tr {
                th scope="col" { "Node" } th.drawn scope="col" { span.off { "Usage" } }
                th.n scope="col" { i.sw.a {} "Pushed" } th.n.wide-only scope="col" { i.sw.b {} "Cached" }
                th.n.wide-only scope="col" { i.sw.c {} "Other" } th.n scope="col" { i.sw.rest {} "Free" }
            } }
            tbody { @for node in &usage.nodes { (node_row(node)) } }
        }
        (markup::unreported_warning(&usage.silent, "disk usage"))
    }
}

fn node_row(node: &NodeUsage) -> Markup {
    let other = node.other.saturating_add(node.uploads);
    let parts = [("a", node.pushed), ("b", node.cached), ("c", other), ("rest", node.free)];
    let [pushed, cached, others, free] = parts.map(|(_, bytes)| human_bytes(bytes));
    let label = format!(
        "{pushed} pushed, {cached} cached, {others} other, {free} free of {}",
        human_bytes(node.total)
    );
    html! {
        tr {
            th.name scope="row" { (node.node) } td.drawn { (markup::bar(&label, &parts, node.total)) }
            td.n { (markup::size(node.pushed)) } td.n.wide-only { (markup::size(node.cached)) }
            td.n.wide-only { (markup::size(other)) } td.n { (markup::size(node.free)) }
        }
    }
}

fn reclaimable_space(usage: &StorageUsage) -> Markup {
    let on_all_nodes = |bytes: fn(&NodeUsage) -> u64| Some(usage.nodes.iter().map(bytes).sum());
    let unreferenced = match usage.unreferenced_kept_ms {
        Some(kept) => html! { "garbage collected " (human_duration(kept)) " after they become unreferenced" },
        None => html! { "delete with " code { "trow gc run" } },
    };
    let rows = [
        (
            "Untagged images",
            usage.untagged_bytes,
            html! { "delete with a retention policy: " code { "trow retention set" } },
        ),
        ("Unreferenced blobs", Some(usage.unreferenced_bytes), unreferenced),
        (
            "Cached images, on all nodes",
            on_all_nodes(|node| node.cached),
            html! { "evicted when disk usage exceeds " code { "cache.high_watermark" } },
        ),
        (
            "Blob files unknown to the metadata, on all nodes",
            on_all_nodes(|node| node.unknown),
            html! { "deleted after " code { "gc.grace" } ", or with " code { "trow gc run --now" } },
        ),
        (
            "Unfinished uploads, on all nodes",
            on_all_nodes(|node| node.uploads),
            html! { "deleted after " code { "uploads.expiry" } },
        ),
    ];
    let rows: Vec<_> = rows.iter().filter(|(_, bytes, _)| *bytes != Some(0)).collect();
    html! {
        h2 { "Space that can be freed" }
        @if rows.is_empty() {
            p { "None. All stored data belongs to a tagged image." }
        } @else {
            table #spare { tbody { @for (what, bytes, how) in rows {
                tr {
                    th scope="row" { (what) span.small { (how) } }
                    td.n { (bytes.map_or_else(markup::counting, markup::size)) } td.wide-only.soft { (how) }
                }
            } } }
        }
    }
}

fn repositories(visit: &PageRequest, usage: &StorageUsage) -> Markup {
    let Some(counted_at) = &usage.counted_at else {
        return html! { h2 { "Repositories" } p { (markup::counting()) " " a href=(visit.link("storage/", &[])) { "Refresh" } } };
    };
    let most = usage.repos.first().map_or(0, |repo| repo.bytes);
    let rest = |what: &str, bytes| {
        html! {
            tr { th.soft scope="row" { (what) } td.drawn {} td.n { (markup::size(bytes)) } td.wide-only {} }
        }
    };
    let counted = html! { "Calculated at " (markup::time_of(counted_at)) ". " };
    html! {
        @if !usage.repos.is_empty() {
            h2 { "Repositories " small { "size excludes shared layers" } }
            table #repos {
                thead { tr {
                    th scope="col" { "Repository" } th.drawn scope="col" { span.off { "Usage" } }
                    th.n scope="col" { "Size" } th.n.wide-only scope="col" { "Tags" }
                } }
                tbody {
                    @for repo in &usage.repos { (repo_row(visit, repo, most)) }
                    @if usage.other_repos > 0 { (rest(&markup::counted(usage.other_repos, "other", "others"), usage.other_bytes)) }
                    @if usage.shared_bytes > 0 { (rest("Shared layers", usage.shared_bytes)) }
                }
            }
        }
        @if visit.is_logged_in() && visit.may_cluster(ClusterPermission::Admin) {
            (visit.form(&visit.link("storage/", &[]), "", html! { p.soft { (counted) button.plain { "Recalculate" } } }))
        } @else {
            p.soft { (counted) }
        }
    }
}

fn repo_row(visit: &PageRequest, repo: &RepositoryUsage, most: u64) -> Markup {
    html! {
        tr {
            th.wrap scope="row" {
                a.name href=(visit.link(&format!("images/{}", repo.name), &[])) { (markup::repo_name(&repo.name)) }
            }
            td.drawn { (markup::bar(&human_bytes(repo.bytes), &[("a", repo.bytes)], most)) }
            td.n { (markup::size(repo.bytes)) } td.n.wide-only { (markup::number(repo.tags)) }
        }
    }
}
