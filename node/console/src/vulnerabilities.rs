//! The vulnerabilities page: the findings of the whole cluster, by image or by vulnerability.

mod by_id;
pub(crate) mod findings;
pub(crate) mod severity;

use maud::{Markup, html};
use trow_api_admin::client::IntoCall as _;
use trow_api_admin::endpoints::scan::{GetScanStatus, SearchVulnerabilities};
use trow_api_admin::types::images::InUseTracking;
use trow_api_admin::types::scan::search::{AffectedImage, Coverage, SearchLine};
use trow_api_admin::types::scan::{ScanStatus, ScanSummary};
use trow_api_policy::access::ClusterPermission;

use super::markup::{self, State, counted, number, shell_word};
use super::{Failure, Page, PageRequest, Reply};

/// The number of images or vulnerabilities that the page lists.
const ROWS_MAX: usize = 200;
/// The path of the list by vulnerability.
const BY_ID: &str = "by-id";
const TITLE: &str = "Vulnerabilities";

pub(crate) async fn handle(visit: &PageRequest, rest: &str) -> Result<Reply, Failure> {
    match rest {
        "" | BY_ID | "image" if !visit.console().node.has_scans => {
            let main = html! { h1 { (TITLE) } p.lede { "Scanning is disabled. To enable it, set " code { "scan.enabled" } "." } };
            Ok(Page::new(TITLE, main).into())
        }
        "" | BY_ID if visit.is_poll() => Ok(Page::unchanged(TITLE, visit).into()),
        "" | BY_ID => search(visit, rest == BY_ID).await.map(Reply::from),
        "image" => findings::handle(visit).await,
        _ => Err(Failure::no_such_page()),
    }
}

async fn search(visit: &PageRequest, by_id: bool) -> Result<Page, Failure> {
    let text = |name| visit.field(name).map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned);
    let (running, fixable) =
        (visit.parsed("running")?.unwrap_or(false), visit.parsed("fixable")?.unwrap_or(false));
    let request = SearchVulnerabilities {
        id: text("id"),
        package: text("package"),
        running,
        fixable,
        by_id,
        n: Some(ROWS_MAX),
    };
    let (mut images, mut vulnerabilities, mut coverage) = (Vec::new(), Vec::new(), Coverage::default());
    let body = visit.call_raw(request.clone().into_call()).await?;
    for line in serde_json::Deserializer::from_slice(&body).into_iter::<SearchLine>().map_while(Result::ok) {
        images.extend(line.image);
        vulnerabilities.extend(line.vulnerability);
        coverage = line.coverage.unwrap_or(coverage);
    }
    if !coverage.is_complete {
        return Err(Failure::Other(
            http::StatusCode::SERVICE_UNAVAILABLE,
            "The search was interrupted".to_owned(),
        ));
    }
    let status = match visit.may_cluster(ClusterPermission::View) {
        true => visit.call(GetScanStatus {}).await.ok(),
        false => None,
    };

    let is_search = request.id.is_some() || request.package.is_some();
    let is_tracked = coverage.running.is_some_and(|it| it != InUseTracking::Off);
    let main = html! {
        h1 { (TITLE) @if coverage.samples > 0 { " " (severity::sample_mark()) } }
        p.lede #totals { (totals(&request, &coverage)) }
        @for warning in status.iter().flat_map(|it| &it.warnings) { (markup::remark(State::Warn, warning)) }
        (tabs(visit, by_id))
        @if !is_search && coverage.searched > 0 { (severity::tiles(coverage.totals, coverage.fixable)) }
        (filters(visit, &request, is_tracked))
        @if !images.is_empty() { (table(visit, &images, &request, is_tracked)) }
        @if !vulnerabilities.is_empty() { (by_id::table(visit, &vulnerabilities)) }
        div #coverage { @for sentence in coverage.sentences(running) { p.soft.wrap { (sentence) } } }
        @if let Some(status) = &status { (worker(status)) }
    };
    let id = request.id.iter().map(|id| format!(" {}", shell_word(id)));
    let package = request.package.iter().map(|text| format!(" --package {}", shell_word(text)));
    let switches = [(running, " --running"), (fixable, " --fixable"), (by_id, " --by-id")];
    let switches = switches.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag.to_owned());
    let flags: String = id.chain(package).chain(switches).collect();
    Ok(Page::new(TITLE, main).command(format!("trow vulns{flags}")).json(&request).stale(coverage.stale))
}

fn totals(request: &SearchVulnerabilities, coverage: &Coverage) -> Markup {
    let with_fix = if request.fixable { " with a fix" } else { "" };
    let rows = if request.by_id { coverage.totals.total() } else { coverage.matches };
    html! {
        @if request.by_id {
            "The searched images have " (counted(rows, "vulnerability", "different vulnerabilities")) (with_fix)
        } @else if request.id.is_some() || request.package.is_some() {
            (counted(rows, "image matches", "images match")) (with_fix)
        } @else {
            (counted(rows, "image has", "images have")) " findings" (with_fix) " or an incomplete scan"
        }
        @if rows > ROWS_MAX as u64 { ", and the first " (ROWS_MAX) " are listed" } "."
        @if coverage.unscanned > 0 { " " (counted(coverage.unscanned, "image is", "images are")) " not scanned." }
    }
}

fn tabs(visit: &PageRequest, by_id: bool) -> Markup {
    let kept = ["running", "fixable"].map(|name| (name, visit.field(name).unwrap_or_default()));
    let tab = |path: &str, label: &str| {
        (visit.link(&format!("vulnerabilities/{path}"), &kept), html! { (label) }, by_id == (path == BY_ID))
    };
    markup::tabs("Lists", [tab("", "By image"), tab(BY_ID, "By vulnerability")])
}

fn filters(visit: &PageRequest, request: &SearchVulnerabilities, is_tracked: bool) -> Markup {
    let switch = |name, label: &str, is_set: bool| {
        html! { select name=(name) { option value="" { "all" } option value="true" selected[is_set] { (label) } } }
    };
    html! {
        form.row action=(visit.link(visit.path(), &[])) {
            @if !request.by_id {
                label { "Vulnerability " input name="id" size="20" placeholder="CVE-2021-44228" value=[&request.id]; }
                label { "Package contains " input name="package" size="20" value=[&request.package]; }
            }
            label { "Findings " (switch("fixable", "with a fix", request.fixable)) }
            @if is_tracked { label { "Images " (switch("running", "running", request.running)) } }
            button { @if request.by_id { "Filter" } @else { "Search" } }
        }
    }
}

/// Renders the link to an image's findings. An upstream name may be of an imported image, whose page has another name.
pub(crate) fn image_link(visit: &PageRequest, image: &AffectedImage) -> Markup {
    let name = format!("{}@{}", image.repo, image.digest);
    let link = match image.repo.is_cached() {
        true => visit.link("vulnerabilities/image", &[("name", &name)]),
        false => visit.link(&format!("images/{name}"), &[("tab", "vulnerabilities")]),
    };
    html! {
        a.name href=(link) {
            (markup::repo_name(image.repo.as_str()))
            @match &image.tag { Some(tag) => { ":" (tag) }, None => { "@" (markup::short_digest(&image.digest.hex())) } }
        }
    }
}

fn table(
    visit: &PageRequest,
    images: &[AffectedImage],
    request: &SearchVulnerabilities,
    is_tracked: bool,
) -> Markup {
    let is_search = request.id.is_some() || request.package.is_some();
    let counts = |it: &ScanSummary| {
        if request.fixable { severity::summary(&it.only_fixable()) } else { severity::summary(it) }
    };
    html! {
        table.first #affected {
            thead { tr {
                th scope="col" { "Image" }
                th scope="col" { @if is_search { "Packages" } @else { "Vulnerabilities" } }
                @if !is_search { th.n.wide-only scope="col" { "With a fix" } }
                @if is_tracked { th scope="col" { "Used by" } }
            } }
            tbody { @for image in images {
                tr {
                    th.wrap scope="row" { (image_link(visit, image)) }
                    td.wrap { @if is_search { (packages(image)) } @else { (counts(&image.summary)) } }
                    @if !is_search { td.n.wide-only { (number(image.summary.fixable.total())) } }
                    @if is_tracked {
                        td.wrap { @match image.used_by() { Some(text) => bdi { (text) }, None => span.soft { "not running" } } }
                    }
                }
            } }
        }
    }
}

fn packages(image: &AffectedImage) -> Markup {
    let more = image.package_count.saturating_sub(image.packages.len() as u64);
    html! {
        @for it in &image.packages {
            div {
                bdi { (it.package.name) " " (it.package.version) }
                @if !it.package.source.is_empty() { " (" bdi { (it.package.source) } ")" }
                @if let Some((id, severity)) = it.id.as_ref().zip(it.severity) {
                    " " (severity::label(severity)) " "
                    span.soft {
                        bdi { (id) } ", "
                        @match &it.fixed_in { Some(version) => { "fixed in " bdi { (version) } }, None => "no fix" }
                    }
                }
            }
        }
        @if more > 0 { div.soft { "and " (number(more)) " more" } }
    }
}

fn worker(status: &ScanStatus) -> Markup {
    let worker = status.worker.as_ref();
    html! {
        h2 { "Scan worker" }
        @if let Some(why) = worker.and_then(|it| it.error.as_ref()) { p.wrap { (markup::state(State::Warn, html! { bdi { (why) } })) } }
        dl.facts #worker {
            div { dt { "Scanner" } dd.wrap { (worker.map_or("none", |it| &it.scanner)) } }
            @if let Some(at) = status.contact { div { dt { "Last recorded contact" } dd { (markup::time(at)) } } }
            @if let Some(date) = worker.and_then(|it| it.database) { div { dt { "Database" } dd { (markup::time(date)) } } }
            @if let Some(date) = worker.and_then(|it| it.java_database) { div { dt { "Java index" } dd { (markup::time(date)) } } }
            div { dt { "Waiting" } dd { (number(status.queue)) } }
            div { dt { "Failed" } dd { (number(status.failed)) } }
        }
        @if !status.failures.is_empty() {
            table.first {
                thead { tr { th scope="col" { "Failed image" } th scope="col" { "Cause" } } }
                tbody { @for it in &status.failures { tr { th.wrap scope="row" { (it.image) } td.wrap { bdi { (it.why) } } } } }
            }
        }
    }
}
