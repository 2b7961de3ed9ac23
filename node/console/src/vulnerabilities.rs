//! The vulnerabilities page: the affected images of the whole cluster, running ones first.

pub(crate) mod findings;

use maud::{Markup, html};
use trow_api_admin::client::IntoCall as _;
use trow_api_admin::endpoints::scan::{GetScanStatus, SearchVulnerabilities};
use trow_api_admin::types::images::InUseTracking;
use trow_api_admin::types::scan::ScanStatus;
use trow_api_admin::types::scan::search::{AffectedImage, Coverage, SearchLine};
use trow_api_policy::access::ClusterPermission;

use super::markup::{self, State, counted, number, shell_word};
use super::{Failure, Page, PageRequest, Reply};

/// The number of images that the page lists.
const IMAGES_MAX: usize = 200;
const TITLE: &str = "Vulnerabilities";

pub(crate) async fn handle(visit: &PageRequest, rest: &str) -> Result<Reply, Failure> {
    match rest {
        "" | "image" if !visit.console().node.has_scans => {
            let main = html! { h1 { (TITLE) } p.lede { "Scanning is disabled. To enable it, set " code { "scan.enabled" } "." } };
            Ok(Page::new(TITLE, main).into())
        }
        "" if visit.is_poll() => Ok(Page::unchanged(TITLE, visit).into()),
        "" => search(visit).await.map(Reply::from),
        "image" => findings::handle(visit).await,
        _ => Err(Failure::no_such_page()),
    }
}

async fn search(visit: &PageRequest) -> Result<Page, Failure> {
    let text = |name| visit.field(name).map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned);
    let running = visit.parsed("running")?.unwrap_or(false);
    let request =
        SearchVulnerabilities { id: text("id"), package: text("package"), running, n: Some(IMAGES_MAX) };
    let (mut images, mut coverage) = (Vec::new(), Coverage::default());
    let body = visit.call_raw(request.clone().into_call()).await?;
    for line in serde_json::Deserializer::from_slice(&body).into_iter::<SearchLine>().map_while(Result::ok) {
        images.extend(line.image);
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
        h1 { (TITLE) }
        p.lede #totals {
            @if is_search { (counted(coverage.matches, "image matches", "images match")) }
            @else { (counted(coverage.matches, "image has", "images have")) " findings or an incomplete scan" }
            @if coverage.matches > images.len() as u64 { ", and the first " (images.len()) " are listed" } "."
            @if coverage.unscanned > 0 { " " (counted(coverage.unscanned, "image is", "images are")) " not scanned." }
        }
        @for warning in status.iter().flat_map(|it| &it.warnings) { (markup::remark(State::Warn, warning)) }
        form.row action=(visit.link("vulnerabilities/", &[])) {
            label { "Vulnerability " input name="id" size="20" placeholder="CVE-2021-44228" value=[&request.id]; }
            label { "Package contains " input name="package" size="20" value=[&request.package]; }
            @if is_tracked {
                label { "Images " select name="running" { option value="" { "all" } option value="true" selected[running] { "running" } } }
            }
            button { "Search" }
        }
        @if !images.is_empty() { (table(visit, &images, is_search, is_tracked)) }
        div #coverage { @for sentence in coverage.sentences(running) { p.soft.wrap { (sentence) } } }
        @if let Some(status) = &status { (worker(status)) }
    };
    let id = request.id.iter().map(|id| format!(" {}", shell_word(id)));
    let package = request.package.iter().map(|text| format!(" --package {}", shell_word(text)));
    let flags: String = id.chain(package).chain(running.then(|| " --running".to_owned())).collect();
    Ok(Page::new(TITLE, main).command(format!("trow vulns{flags}")).json(&request).stale(coverage.stale))
}

fn table(visit: &PageRequest, images: &[AffectedImage], is_search: bool, is_tracked: bool) -> Markup {
    html! {
        table.first #affected {
            thead { tr {
                th scope="col" { "Image" }
                th scope="col" { @if is_search { "Packages" } @else { "Vulnerabilities" } }
                @if is_tracked { th scope="col" { "Used by" } }
            } }
            tbody { @for image in images {
                @let name = format!("{}@{}", image.repo, image.digest);
                tr {
                    th.wrap scope="row" { a href=(visit.link("vulnerabilities/image", &[("name", &name)])) { (image.name()) } }
                    td.wrap { @if is_search { (packages(image)) } @else { (findings::summary(&image.summary)) } }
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
                    span.soft {
                        ": " bdi { (id) } ", " (severity) ", "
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
