//! The repository page: a row for each image, with its tags.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use maud::{Markup, html};
use trow_api_admin::endpoints::browse::{ListImages, ListRepositories, sees_untagged};
use trow_api_admin::types::browse::{ImageList, ImageSummary, PlatformImage};
use trow_api_admin::types::target::Target;
use trow_api_policy::access::{ClusterPermission, Verb};
use trow_raft_types::{Reference, RepoName};

use super::expiring::Expiring;
use super::quotas::Quotas;
use super::{
    ImageName, about, attachment_marks, breadcrumbs, delete_tags, deleted, immutable_mark, last_pull, pushed,
    repos, short,
};
use crate::markup::{self, State, counted, number};
use crate::vulnerabilities::severity;
use crate::{Failure, Page, PageRequest};

/// The maximum number of platform columns, and of tags per row.
const COLUMNS_MAX: usize = 3;
const TAGS_MAX: usize = 12;

/// The columns needed for the images on a page.
struct Columns<'i> {
    /// The platforms with a column, most frequent first. Empty if there is a single size column.
    platforms: Vec<&'i str>,
    has_others: bool,
    has_signers: bool,
    has_scans: bool,
    has_checkboxes: bool,
    /// The description at the top of the page, which rows do not repeat.
    description: Option<&'i str>,
}

pub(super) async fn page(visit: &PageRequest, repo: &RepoName) -> Result<Page, Failure> {
    if is_prefix(visit, repo).await {
        return repos::page(visit, Some(repo)).await;
    }
    let text = visit.field("tag").unwrap_or_default().trim();
    let pattern = if text.is_empty() || text.contains('*') { text.to_owned() } else { format!("*{text}*") };
    let request = ListImages {
        repo: Target { repo: repo.clone(), reference: None },
        tag: Some(pattern).filter(|pattern| !pattern.is_empty()),
        n: None,
        order: visit.choice("order")?,
        untagged: visit.parsed("untagged")?.unwrap_or(false),
        after: visit.field("after").map(str::to_owned),
    };
    // A poll needs only the totals.
    let images = match visit.call(ListImages { n: visit.is_poll().then_some(1), ..request.clone() }).await {
        Ok(images) => images,
        Err(error) => return deleted::page(visit, &request.repo, error).await,
    };
    let (expiring, quotas, (deleted_link, deleted)) = tokio::join!(
        Expiring::fetch(visit, request.repo.clone()),
        Quotas::fetch(visit, Some(repo)),
        deleted::section(visit, repo)
    );
    let main = html! { (main(visit, repo, &images, &expiring, &quotas, deleted_link)) (expiring.section(visit)) (deleted) (quotas.section(visit)) };
    let page = super::page(repo.as_str(), main)
        .command(format!("trow ls {repo}"))
        .json(&request)
        .stale(images.stale);
    Ok(page.defer(statistics(visit.clone(), repo.clone())))
}

/// Returns whether `name` is not a repository that the user can see, but has such repositories below it.
async fn is_prefix(visit: &PageRequest, name: &RepoName) -> bool {
    let sees_all = visit.may_cluster(ClusterPermission::View);
    let is_visible = sees_all || visit.permissions().may(Verb::Pull, name);
    let is_repository =
        is_visible && visit.console().node.metadata().local().repo_exists(name).unwrap_or(true);
    let below =
        ListRepositories { pattern: Some(format!("{name}/*")), n: Some(1), ..ListRepositories::default() };
    !is_repository
        && (sees_all || visit.permissions().may_below(Verb::Pull, &format!("{name}/")))
        && visit.call(below).await.is_ok_and(|found| found.total > 0)
}

fn main(
    visit: &PageRequest,
    repo: &RepoName,
    images: &ImageList,
    expiring: &Expiring,
    quotas: &Quotas,
    deleted_link: Markup,
) -> Markup {
    let (is_untagged, filter) = (visit.field("untagged") == Some("true"), visit.field("tag"));
    let here = |query: &[(&str, &str)]| visit.link(&format!("images/{repo}"), query);
    let by_name = visit.field("order") == Some("name");
    html! {
        (breadcrumbs(visit, None))
        h1 { (markup::repo_name(repo.as_str())) }
        @if let Some(text) = description(&images.images) { p.wrap #description { bdi { (text) } } }
        p.lede #totals data-live {
            @if is_untagged {
                (counted(images.total, "image has", "images have")) " no tag."
            } @else if images.total == 0 {
                @if filter.is_some() { "No tag matches." } @else { "This repository has no tags." }
            } @else {
                (counted(images.tags, "tag", "tags")) " of " (counted(images.total, "image", "images"))
                @if filter.is_some() { @if images.tags == 1 { " matches" } @else { " match" } }
                "."
            }
        }
        (quotas.warnings())
        p.acts.lead {
            @if is_untagged { a href=(here(&[])) { "Tagged images" } }
            @else if sees_untagged(visit.permissions(), repo) { a href=(here(&[("untagged", "true")])) { "Untagged images" } }
            (deleted_link) (quotas.link())
        }
        div.lead {
            @match &images.newest {
                Some(newest) => { (markup::copy("Newest tag", &format!("{}/{repo}:{}", visit.host(), newest.tag))) }
                None => { (markup::copy("Name", &format!("{}/{repo}", visit.host()))) }
            }
        }
        @if !is_untagged && (images.total > 0 || filter.is_some()) {
            form.row action=(here(&[])) {
                label { "Tag contains " input name="tag" size="26" value=[filter]; }
                label {
                    "Sort "
                    select name="order" {
                        option value="newest" { "newest first" }
                        option value="name" selected[by_name] { "by name" }
                    }
                }
                button { "Filter" }
            }
        }
        @if !images.images.is_empty() {
            h2 { "Images " small { @if is_untagged { "untagged" } @else { "grouped by digest" } } }
        }
        (markup::counted_update_notice(images.total, &format!("{:?}", images.newest), "image", "images"))
        @if !images.images.is_empty() { (table(visit, repo, &images.images, expiring)) }
        (markup::pager(visit, images.images.len(), Some(images.total), images.next.as_deref(), if by_name { "Next" } else { "Older" }))
    }
}

fn description(images: &[ImageSummary]) -> Option<&str> {
    images.first()?.description.as_deref()
}

fn table(visit: &PageRequest, repo: &RepoName, images: &[ImageSummary], expiring: &Expiring) -> Markup {
    let has_checkboxes =
        delete_tags::is_offered(visit, repo) && images.iter().any(|image| !image.tags.is_empty());
    let columns = Columns { has_checkboxes, ..Columns::of(images) };
    let table = html! {
        table.tagged.listing {
            thead { tr {
                th scope="col" { @if images.iter().all(|image| image.tags.is_empty()) { "Image" } @else { "Tags" } }
                @if columns.platforms.is_empty() { th.n scope="col" { "Size" } }
                @for (at, platform) in columns.platforms.iter().enumerate() {
                    th.n.wide-only[at > 0] scope="col" { (label(platform)) }
                }
                @if columns.has_others { th.wide-only scope="col" { "Other platforms" } }
                @if columns.has_scans { th.wide-only scope="col" { "Vulnerabilities" } }
                @if columns.has_signers { th.wide-only scope="col" { "Signature" } }
                th.wide-only scope="col" { @if repo.is_cached() { "Cached" } @else { "Pushed" } }
                th.wide-only scope="col" { "Last pulled" }
            } }
            tbody { @for image in images { (row(visit, repo, image, &columns, expiring)) } }
        }
    };
    if has_checkboxes { delete_tags::form(visit, repo, table) } else { table }
}

fn row(
    visit: &PageRequest,
    repo: &RepoName,
    image: &ImageSummary,
    columns: &Columns<'_>,
    expiring: &Expiring,
) -> Markup {
    let name = |reference| ImageName { repo: repo.clone(), reference };
    let (link, immutable) =
        (|reference| name(reference).link(visit, &[]), visit.permissions().rules().immutable_tags(repo));
    let by_digest = link(Reference::Digest(image.digest));
    let (at, by, restored_by) = image.origin();
    let when = html! {
        (pushed(at, by))
        @if let Some(by) = restored_by { span.sub { "restored by " bdi { (by) } } }
    };
    let more = image.tag_count.saturating_sub(TAGS_MAX as u64);
    let vulnerabilities = image.vulnerabilities.as_ref().map(severity::brief).unwrap_or_default();
    html! {
        tr {
            th scope="row" {
                span.tags {
                    @for tag in image.tags.iter().take(TAGS_MAX) {
                        span.tag {
                            @if columns.has_checkboxes && !immutable.contains(tag) { (delete_tags::checkbox(tag, &image.digest)) }
                            a.mono.name href=(link(Reference::Tag(tag.clone()))) { (tag) }
                        }
                        @if immutable.contains(tag) { (immutable_mark()) }
                        (expiring.mark(&name(Reference::Tag(tag.clone()))))
                    }
                    @if more > 0 { a href=(by_digest) { "and " (number(more)) " more" } }
                    @if image.tags.is_empty() { a.mono.name href=(by_digest) { (short(&image.digest)) } (expiring.mark(&name(Reference::Digest(image.digest)))) }
                }
                span.marks {
                    @if !image.tags.is_empty() { span.mono.soft.digest title=(image.digest) { (short(&image.digest)) } }
                    (attachment_marks(image))
                }
                (about(&image.kind, image.description.as_deref().filter(|it| Some(*it) != columns.description)))
                span.small { (when) }
                @if columns.has_scans { span.small { (vulnerabilities) } }
            }
            @if columns.platforms.is_empty() { td.n { (size(image.platforms.first())) } }
            @for (at, platform) in columns.platforms.iter().enumerate() {
                td.n.wide-only[at > 0] { (size(image.platforms.iter().find(|it| it.platform.as_deref() == Some(*platform)))) }
            }
            @if columns.has_others { td.wide-only.soft { (columns.others(image)) } }
            @if columns.has_scans { td.wide-only { (vulnerabilities) } }
            @if columns.has_signers {
                td.wide-only {
                    @match &image.signed_by {
                        Some(keys) => { (markup::state(State::Up, markup::list(keys))) }
                        None => { span.soft.whole { (super::unverified_signature(repo, image)) } }
                    }
                }
            }
            td.wide-only.stacked { (when) }
            td.wide-only.whole { (last_pull(image.last_pulled_at.as_deref())) }
        }
    }
}

fn size(platform: Option<&PlatformImage>) -> Markup {
    html! {
        @match platform.map(|platform| platform.bytes) {
            Some(Some(bytes)) => { (markup::size(bytes)) }
            Some(None) => { span.soft { "unknown" } }
            None => { span.soft { "none" } }
        }
    }
}

/// Abbreviates a platform name for a column header.
fn label(platform: &str) -> String {
    platform.strip_prefix("linux/").unwrap_or(platform).chars().take(20).collect()
}

impl<'i> Columns<'i> {
    fn of(images: &'i [ImageSummary]) -> Columns<'i> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for platform in
            images.iter().flat_map(|image| &image.platforms).filter_map(|it| it.platform.as_deref())
        {
            *counts.entry(platform).or_default() += 1;
        }
        let mut platforms: Vec<&str> = counts.keys().copied().collect();
        platforms.sort_by_key(|platform| Reverse(counts[platform]));
        platforms.truncate(COLUMNS_MAX);
        let has_signers = images.iter().any(|image| image.signed_by.is_some());
        let has_scans = images.iter().any(|image| image.vulnerabilities.is_some());
        let mut columns = Columns {
            platforms,
            has_others: false,
            has_signers,
            has_scans,
            has_checkboxes: false,
            description: description(images),
        };
        columns.has_others = images.iter().any(|image| !columns.others(image).0.is_empty());
        columns
    }

    /// Renders the platforms that have no column of their own.
    fn others(&self, image: &ImageSummary) -> Markup {
        let has_column = |at: usize, one: &PlatformImage| {
            (self.platforms.is_empty() && at == 0)
                || one.platform.as_deref().is_some_and(|name| self.platforms.contains(&name))
        };
        let others =
            image.platforms.iter().enumerate().filter(|(at, one)| !has_column(*at, one)).map(|(_, one)| one);
        let others: Vec<&PlatformImage> = others.collect();
        let count = image.platform_count.saturating_sub((image.platforms.len() - others.len()) as u64);
        html! {
            @match others.as_slice() {
                [only] if count == 1 => { @if let Some(name) = &only.platform { (label(name)) ", " } (size(Some(*only))) }
                _ if count > 0 => { (counted(count, "platform", "platforms")) }
                _ => {}
            }
        }
    }
}

/// Renders the size and the last pull, which are slow because they wait for a count.
async fn statistics(visit: PageRequest, repo: RepoName) -> Markup {
    let request = ListRepositories { pattern: Some(repo.to_string()), ..ListRepositories::default() };
    let Ok(found) = visit.call(request).await else {
        return html! {};
    };
    let Some(this) = found.repos.first() else { return html! {} };
    html! {
        h2 { "Size and pulls" }
        p.soft #figures {
            @if let (Some(own), Some(all)) = (this.bytes, found.bytes) {
                "Total size " (markup::size(all))
                @if own < all { ", of which " (markup::size(all - own)) " are shared with other repositories" }
                ". "
            } @else {
                "The size is being calculated. "
            }
            "Last pulled: " (last_pull(this.last_pulled_at.as_deref()))
            "."
        }
    }
}
