//! The findings of one image, as a tab of the image page and as a page of their own, which upstream images need.

use maud::{Markup, html};
use trow_api_admin::endpoints::scan::{GetImageScan, RequestScan};
use trow_api_admin::types::scan::{ImageScan, database_age};
use trow_api_policy::vulnerability::{Counts, Finding};
use trow_raft_types::clock;

use super::severity;
use crate::markup::{self, State, number, shell_word};
use crate::{Failure, Page, PageRequest, Reply};

/// The number of findings on one page.
const PAGE: usize = 100;

/// Returns the request for the findings of the image `name`, with the page's sort order and position.
pub(crate) fn request(visit: &PageRequest, name: String) -> Result<GetImageScan, Failure> {
    Ok(GetImageScan {
        name,
        host: None,
        order: visit.choice("order")?,
        fixable: visit.parsed("fixable")?.unwrap_or(false),
        n: Some(PAGE),
        after: visit.parsed("after")?,
    })
}

pub(super) async fn handle(visit: &PageRequest) -> Result<Reply, Failure> {
    let name = visit.field("name").ok_or_else(|| Failure::bad_request("`name` is missing".to_owned()))?;
    if visit.is_post() {
        visit.call(RequestScan { name: name.to_owned(), ..RequestScan::default() }).await?;
        return Ok(Reply::SeeOther(visit.link("vulnerabilities/image", &[("name", name)])));
    }
    let request = request(visit, name.to_owned())?;
    let scan = visit
        .call(GetImageScan { n: request.n.map(|n| if visit.is_poll() { 0 } else { n }), ..request.clone() })
        .await?;
    let main = html! {
        p.trail { a href=(visit.link("vulnerabilities/", &[])) { "Vulnerabilities" } }
        h1.wrap { (markup::repo_name(scan.repo.as_str())) "@" (markup::short_digest(&scan.digest.hex())) }
        @if !scan.repo.is_cached() {
            p.lede { a href=(visit.link(&format!("images/{}@{}", scan.repo, scan.digest), &[])) { "Image details" } }
        }
        (markup::update_notice(&format!("{:?} {}", scan.summary, scan.platforms.iter().any(|it| it.is_requested))))
        (section(visit, &scan, request.after.unwrap_or(0)))
    };
    let page = Page::new(format!("Vulnerabilities of {}", scan.repo), main);
    Ok(page.command(format!("trow scan image {}", shell_word(name))).json(&request).stale(scan.stale).into())
}

/// Renders the findings, of which `skipped` are on earlier pages.
pub(crate) fn section(visit: &PageRequest, scan: &ImageScan, skipped: usize) -> Markup {
    let platforms: Vec<&str> = scan.platforms.iter().filter_map(|it| it.platform.as_deref()).collect();
    let end = skipped.saturating_add(scan.findings.len());
    let next = ((end as u64) < scan.total).then(|| end.to_string());
    let (name, is_filtered) =
        (format!("{}@{}", scan.repo, scan.digest), visit.field("fixable") == Some("true"));
    html! {
        h2 #vulnerabilities { "Vulnerabilities " @if !platforms.is_empty() { small { bdi { (markup::list(&platforms)) } } } }
        div.wrap #result { (severity::summary(&scan.summary)) }
        p.soft {
            @if scan.summary.counts != Counts::default() {
                (number(scan.fixable)) @if !is_filtered { " of " (number(scan.total)) }
                @if scan.fixable == 1 { " has a fix. " } @else { " have a fix. " }
                a href=(visit.link_here(&[("fixable", if is_filtered { "" } else { "true" }), ("after", "")])) {
                    @if is_filtered { "Show all findings" } @else { "Show only fixable findings" }
                }
                ". "
            }
            @if let Some(date) = scan.summary.database { (database_age(date)) }
        }
        @for why in scan.platforms.iter().filter_map(|it| it.failure.as_ref()) { p.wrap.soft { "The last scan failed: " bdi { (why) } } }
        @if scan.platforms.iter().any(|it| !it.is_current) {
            @if let Some(problem) = &scan.worker_problem { (markup::remark(State::Warn, problem)) }
            @if scan.platforms.iter().any(|it| it.is_requested) {
                p { (markup::state(State::Working, "A scan has been requested.")) }
            } @else {
                (visit.form(&visit.link("vulnerabilities/image", &[("name", &name)]), "", visit.change_button("Scan now", "")))
            }
        }
        @if !scan.findings.is_empty() {
            table.first #findings {
                thead { tr {
                    (column(visit, "Vulnerability", "id", ""))
                    (column(visit, "Severity", "severity", ""))
                    (column(visit, "Package", "package", ""))
                    (column(visit, "Fixed in", "fix", "wide-only"))
                    (column(visit, "Published", "published", "wide-only"))
                } }
                tbody { @for finding in &scan.findings { (row(visit, finding)) } }
            }
        }
        (markup::pager(visit, scan.findings.len(), Some(scan.total), next.as_deref(), "Next"))
    }
}

/// Renders the header of a sortable column.
fn column(visit: &PageRequest, label: &str, order: &str, class: &str) -> Markup {
    let is_current = visit.field("order").unwrap_or("severity") == order;
    let (direction, arrow) =
        if matches!(order, "id" | "package") { ("ascending", " ↑") } else { ("descending", " ↓") };
    html! {
        th scope="col" class=(class) aria-sort=[is_current.then_some(direction)] {
            a href={ (visit.link_here(&[("order", order), ("after", "")])) "#vulnerabilities" } { (label) @if is_current { (arrow) } }
        }
    }
}

fn row(
    visit: &PageRequest,
    Finding { id, package, severity, fixed_in, title, published, .. }: &Finding,
) -> Markup {
    let fix =
        html! { @match fixed_in { Some(version) => bdi { (version) }, None => span.soft { "no fix" } } };
    let published = published.map(|at| clock::timestamp(at.saturating_mul(1000)));
    html! {
        tr {
            th.wrap scope="row" {
                a.name href=(visit.link("vulnerabilities/", &[("id", id)])) { bdi { (id) } }
                @if !title.is_empty() { span.sub { bdi { (title) } } }
            }
            td { (severity::label(*severity)) }
            td.wrap {
                bdi { (package.name) " " (package.version) }
                @if !package.path.is_empty() { span.sub { bdi { (package.path) } } }
                span.small { @if fixed_in.is_some() { "fixed in " } (fix) }
            }
            td.wrap.wide-only { (fix) }
            td.wide-only.whole { (published.as_deref().and_then(|time| time.split('T').next()).unwrap_or_default()) }
        }
    }
}
