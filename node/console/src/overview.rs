//! The front page: health, and a summary of each area that the user may see.
//!
//! A part that cannot be loaded says so, and does not keep the others from being shown.

mod cache;
pub(crate) mod denials;
mod pushes;
mod storage;
mod vulnerabilities;

use std::time::Duration;

use maud::{Markup, Render, html};
use serde::de::DeserializeOwned;
use trow_api_admin::client::IntoCall;
use trow_api_admin::endpoint::Json;
use trow_api_admin::endpoints::browse::ListRepositories;
use trow_api_admin::endpoints::repository::ListQuotas;
use trow_api_admin::endpoints::scan::GetScanOverview;
use trow_api_admin::types::finding::Severity;
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings;
use trow_api_policy::access::ClusterPermission;

use super::markup::{self, State, counted};
use super::{Failure, Page, PageRequest, Reply, cluster};

const TITLE: &str = "Overview";
/// The number of rows in each part.
const ROWS: usize = 5;
/// How long the page waits for a part.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The data of a part, or the reason that it is missing.
type Loaded<T> = Result<T, String>;

pub(crate) async fn handle(visit: &PageRequest) -> Result<Reply, Failure> {
    let has_scans = visit.console().node.has_scans && visit.permissions().is_authenticated();
    let (status, repos, quotas, scans, slow) = tokio::join!(
        load_if(visit.may_cluster(ClusterPermission::View), visit, cluster::STATUS),
        load(visit, ListRepositories { n: Some(ROWS), ..ListRepositories::default() }),
        load(visit, ListQuotas { repo: None }),
        load_if(has_scans, visit, GetScanOverview {}),
        async {
            if visit.is_whole_poll() {
                slow_parts(visit.clone()).await
            } else {
                html! {}
            }
        },
    );
    let known = status.as_ref().and_then(|status| status.as_ref().ok());
    let main = html! {
        div.intro { (health(visit, status.as_ref())) }
        (pushes::part(visit, &repos))
        @if let Some(scans) = &scans { (vulnerabilities::part(visit, scans)) }
        (storage::part(visit, &repos, &quotas, known))
        (slow)
    };
    let title =
        known.and_then(|it| it.verdict.as_ref()).map_or(TITLE.to_owned(), |it| cluster::title(it, TITLE));
    let stale = known.is_some_and(|it| it.stale) || repos.is_ok_and(|it| it.stale);
    Ok(Page::new(title, main).stale(stale).defer(slow_parts(visit.clone())).into())
}

async fn load<T: DeserializeOwned>(
    visit: &PageRequest,
    call: impl IntoCall<Response = Json<T>>,
) -> Loaded<T> {
    let loaded = tokio::time::timeout(TIMEOUT, visit.call(call)).await;
    loaded.map_err(|_| "the request timed out".to_owned())?.map_err(|error| error.message)
}

async fn load_if<T: DeserializeOwned>(
    is_wanted: bool,
    visit: &PageRequest,
    call: impl IntoCall<Response = Json<T>>,
) -> Option<Loaded<T>> {
    if is_wanted { Some(load(visit, call).await) } else { None }
}

fn health(visit: &PageRequest, status: Option<&Loaded<ClusterStatus>>) -> Markup {
    let (status, verdict) = match status {
        None => {
            return html! {
                h1 #headline data-live { (TITLE) }
                p.lede #lede data-live { "This page covers the repositories that you can pull from." }
            };
        }
        Some(Ok(status)) => (status, status.verdict.clone().unwrap_or_default()),
        Some(Err(why)) => {
            return html! {
                h1 #headline .health.warn data-live { (markup::icon(State::Warn)) span { "The cluster's health is unknown." } }
                p.lede #lede data-live { (markup::sentence(why)) }
            };
        }
    };
    let warnings = warnings::of(status).len() as u64;
    html! {
        (cluster::headline(&verdict))
        p.lede #lede data-live {
            (cluster::lede(status, &verdict)) " "
            a href=(visit.link("cluster/", &[])) {
                @if verdict.severity != Severity::Healthy { "Recommended actions" }
                @else if warnings > 0 { (markup::state(State::Warn, counted(warnings, "warning", "warnings"))) }
                @else { "Nodes and replicas" }
            }
        }
    }
}

/// Renders the parts that query other nodes. They are refreshed only once a minute, so each has its time.
async fn slow_parts(visit: PageRequest) -> Markup {
    let (denials, cache) = tokio::join!(denials::part(&visit), cache::part(&visit));
    html! { (denials) (cache) }
}

fn as_of(heading: &str, at: u64) -> Markup {
    html! { (heading) " " small { "at " (markup::time(at)) } }
}

/// Renders a part. `more` is the link to its own page, with its label.
fn part(id: &str, heading: impl Render, more: Option<(String, &str)>, content: Markup) -> Markup {
    html! {
        section.part id=(id) data-live="optional" {
            header { h2 { (heading) } @if let Some((link, label)) = more { a href=(link) { (label) } } }
            (content)
        }
    }
}

fn failed(why: &str) -> Markup {
    markup::remark(State::Warn, &format!("This could not be loaded: {why}"))
}
