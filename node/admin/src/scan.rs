//! `scan/…`: the results of vulnerability scans, and the worker's queue.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use futures::StreamExt as _;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use trow_api_admin::endpoints::scan::{
    GetImageScan, GetScanAnalysis, GetScanDecision, GetScanOverview, GetScanPackages, GetScanSbom,
    GetScanStatus, PollScanQueue, RequestScan, SearchVulnerabilities, SubmitScan,
};
use trow_api_admin::types::contents::Sbom;
use trow_api_admin::types::policy::DEFAULT_NAMESPACE;
use trow_api_admin::types::scan::search::ScanOverview;
use trow_api_admin::types::scan::worker::{Accepted, DOCUMENT_MAX, ScanQueue};
use trow_api_admin::types::scan::{ImageScan, ScanDecision, ScanStatus};
use trow_api_admission::Explainer;
use trow_api_policy::image_policy::{Mode, Policy, ScanCheck};
use trow_blobs::gc;
use trow_raft_consensus::blocking;
use trow_scan::{ScanError, Scans};

use super::error::AdminError;
use super::images::retention::in_use_tracking;
use super::metadata::read_or_stale;
use super::request::{self, Request};
use super::router::Scope;

/// How long the worker may take to send a result. Other results wait meanwhile.
const SUBMISSION_TIMEOUT: Duration = Duration::from_secs(120);

/// The state of the routes for scanning.
pub struct Scanning {
    /// The queue and the results.
    pub scans: Scans,
    /// Says whether running images are tracked.
    pub gc: gc::Settings,
    /// Applies the image policy.
    pub explainer: Explainer,
}

pub(crate) fn routes(routes: &mut Scope<'_, Scanning>) {
    routes.add(image);
    routes.add(request_scan);
    routes.add(decision);
    routes.add(sbom);
    routes.add(search);
    routes.add(overview);
    routes.add(packages);
    routes.add(status);
    routes.add(poll);
    routes.add(submit);
    routes.add(analysis);
}

async fn image(r: Request<GetImageScan, Scanning>) -> Result<ImageScan, Response> {
    respond(&r, async { r.state.scans.image(&r.permissions, r.parameters()?).await.map_err(Into::into) })
        .await
}

async fn request_scan(r: Request<RequestScan, Scanning>) -> Result<ImageScan, Response> {
    respond(&r, async { Ok(r.state.scans.request_scan(&r.permissions, r.parameters()?).await?) }).await
}

async fn decision(r: Request<GetScanDecision, Scanning>) -> Result<ScanDecision, Response> {
    respond(&r, async {
        let query = r.parameters()?;
        let references = r.state.scans.references(&r.permissions, &query).await?;
        let (view, stale) = read_or_stale(&r.metadata).await;
        let Some(document) = view.policy()?.map(|row| row.document) else {
            return Ok(ScanDecision { stale, ..ScanDecision::default() });
        };
        drop(view);
        let policy = blocking(move || Policy::parse(&String::from_utf8_lossy(&document))).await;
        let (policy, namespace) = (policy.map_err(AdminError::Policy)?, query.namespace.as_deref());
        let mut decisions = Vec::new();
        for (image, host) in references {
            let check = r.state.explainer.check_scan(
                &policy,
                namespace.unwrap_or(DEFAULT_NAMESPACE),
                &image,
                host.clone(),
            );
            let decision = match check.await.map_err(AdminError::Unavailable)? {
                Some(ScanCheck { denial, mode, findings, warnings }) => {
                    let is_enforced = denial.is_some() && mode == Mode::Enforce;
                    ScanDecision { has_condition: true, denial, is_enforced, findings, warnings, stale }
                }
                None => ScanDecision { stale, ..ScanDecision::default() },
            };
            decisions.push((decision, host.unwrap_or_default()));
        }
        Ok(strictest(decisions))
    })
    .await
}

/// Returns the strictest of the decisions for an image under each hostname.
fn strictest(decisions: Vec<(ScanDecision, String)>) -> ScanDecision {
    let rank = |it: &ScanDecision| (it.is_enforced, it.denial.is_some(), it.has_condition);
    let admitting = decisions.iter().find(|(it, _)| it.denial.is_none()).map(|(_, host)| host.clone());
    let (mut decision, host) = decisions.into_iter().rev().max_by_key(|(it, _)| rank(it)).unwrap_or_default();
    decision.warnings.extend(admitting.filter(|_| decision.denial.is_some()).map(|other| {
        format!("the image is denied as {host}/…, but not as {other}/…: write its name with the host that Pods use")
    }));
    decision
}

async fn analysis(r: Request<GetScanAnalysis, Scanning>) -> Result<Body, AdminError> {
    Ok(Body::from_stream(r.state.scans.analysis(r.parameters()?.digest).await?))
}

async fn sbom(r: Request<GetScanSbom, Scanning>) -> Result<Body, Response> {
    respond(&r, async { Ok(Body::from_stream(r.state.scans.sbom(&r.permissions, r.parameters()?).await?)) })
        .await
}

async fn search(r: Request<SearchVulnerabilities, Scanning>) -> Result<Body, Response> {
    respond(&r, async {
        let tracking = in_use_tracking(&r.metadata.local(), r.state.gc)?;
        let lines = r.state.scans.search(r.permissions.clone(), r.parameters()?, tracking).await?;
        let encode = |line| {
            Ok::<_, Infallible>(serde_json::to_string(&line).expect("a line serializes to JSON") + "\n")
        };
        Ok(Body::from_stream(ReceiverStream::new(lines).map(encode)))
    })
    .await
}

async fn overview(r: Request<GetScanOverview, Scanning>) -> Result<ScanOverview, AdminError> {
    let tracking = in_use_tracking(&r.metadata.local(), r.state.gc)?;
    Ok(r.state.scans.overview(&r.permissions, tracking).await?)
}

async fn packages(r: Request<GetScanPackages, Scanning>) -> Result<Sbom, Response> {
    respond(&r, async { Ok(r.state.scans.packages(&r.permissions, r.parameters()?).await?) }).await
}

async fn status(r: Request<GetScanStatus, Scanning>) -> Result<ScanStatus, AdminError> {
    Ok(r.state.scans.status(r.permissions.clone()).await?)
}

async fn poll(r: Request<PollScanQueue, Scanning>) -> Result<ScanQueue, AdminError> {
    Ok(r.state.scans.poll(r.json().await?).await?)
}

async fn submit(r: Request<SubmitScan, Scanning>) -> Result<Accepted, AdminError> {
    let (digest, _turn) = (r.parameters()?.digest, r.state.scans.submission_turn().await);
    let text = timeout(SUBMISSION_TIMEOUT, request::text(r.body(), "a scan result", 2 * DOCUMENT_MAX)).await;
    let text =
        text.map_err(|_| AdminError::Unavailable("the scan result did not arrive in time".to_owned()))??;
    let submission = blocking(move || serde_json::from_str(&text)).await;
    let submission =
        submission.map_err(|error| AdminError::BadRequest(format!("invalid request: {error}")))?;
    Ok(Accepted { log_id: r.state.scans.submit(r.actor(), digest, submission).await? })
}

/// Runs a handler, and records a denial in the audit log.
async fn respond<E, T>(
    r: &Request<E, Scanning>,
    handler: impl Future<Output = Result<T, AdminError>>,
) -> Result<T, Response> {
    handler.await.map_err(|error| match error {
        AdminError::Denied(why) => {
            r.auth.deny(&r.permissions, &r.head, &r.auth.client(&r.head), why).into_response()
        }
        other => other.into_response(),
    })
}

impl From<ScanError> for AdminError {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Disabled => AdminError::Conflict(error.to_string()),
            ScanError::Invalid(why) => AdminError::BadRequest(why),
            ScanError::Denied(why) => AdminError::Denied(why),
            ScanError::NotFound(why) => AdminError::NotFound(why),
            ScanError::Conflict(why) => AdminError::Conflict(why),
            ScanError::Unavailable(why) => AdminError::Unavailable(why),
            ScanError::Metadata(error) => error.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_under_one_hostname_decides_and_names_the_other() {
        let denied =
            || ScanDecision { has_condition: true, denial: Some("why".into()), ..ScanDecision::default() };
        let decision =
            strictest(vec![(ScanDecision::default(), "a.test".into()), (denied(), "b.test".into())]);
        assert!(
            decision.denial.is_some() && decision.warnings[0].contains("as b.test/…, but not as a.test/…")
        );
        assert!(
            strictest(vec![(denied(), "a.test".into()), (denied(), "b.test".into())]).warnings.is_empty()
        );
    }
}
