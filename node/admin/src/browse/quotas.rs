//! `GET quotas` and `POST quotas/free`: quota usage, for the teams that it limits.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use trow_api_admin::audit::record::FREED;
use trow_api_admin::endpoints::repository::{FreeUnreferenced, ListQuotas, may_free};
use trow_api_admin::types::gc::BlobTotals;
use trow_api_admin::types::images::{QuotaList, QuotaUsage};
use trow_api_policy::retention::RetentionPolicy;
use trow_api_policy::retention::unused::UnusedManifests;
use trow_api_policy::retention::usage::{QuotaReport, Usage};
use trow_api_spec::pattern::Pattern;
use trow_blobs::gc::unused::free_unreferenced;
use trow_raft_types::RepoName;

use super::{Browse, BrowseError, Repositories, Viewer, serve};
use crate::error::AdminError;
use crate::request::Request;

/// How long a request waits for usage to be computed.
const WAIT: Duration = Duration::from_secs(5);

pub(crate) async fn list(request: Request<ListQuotas, Repositories>) -> Result<QuotaList, Response> {
    let (browse, viewer) = (&request.state.browse, Viewer::new(request.permissions.clone()));
    serve(&request, &viewer, async {
        let ListQuotas { repo } = request.parameters()?;
        repo.as_ref().map_or(Ok(()), |repo| viewer.check_untagged(repo, "quotas"))?;
        let (stale, viewer) = (browse.is_stale().await, viewer.clone());
        let report = report(browse).await?;
        let quotas = browse.read(move |view| {
            let is_all = report.quotas.is_empty() || (viewer.sees_all && repo.is_none());
            let mut repos = if is_all {
                Vec::new()
            } else {
                repo.clone().map_or_else(|| viewer.repos(view), |repo| Ok(vec![repo]))?
            };
            repos.retain(|repo| viewer.sees_untagged(repo));
            let mut quotas = Vec::new();
            for usage in &report.quotas {
                let quota = if is_all { Some(usage.clone().into()) } else { visible(usage, &viewer, &repos) };
                let Some(quota) = quota else { continue };
                let searched = usage
                    .repos
                    .iter()
                    .filter(|repo| usage.used >= usage.quota.size / 2 && viewer.sees_untagged(repo));
                let mut searched: Vec<RepoName> = searched.cloned().collect();
                searched.sort_by_key(|other| Some(other) != repo.as_ref());
                quotas.push(QuotaUsage { unused: UnusedManifests::find(view, &searched)?, ..quota });
            }
            Ok(quotas)
        });
        Ok(QuotaList { quotas: quotas.await?, stale })
    })
    .await
}

/// Returns the quota if it applies to any of `repos`, without names that are hidden from the caller.
fn visible(usage: &Usage, viewer: &Viewer, repos: &[RepoName]) -> Option<QuotaUsage> {
    repos.iter().find(|repo| usage.quota.repos.matches(repo))?;
    let is_used = |text: &String| {
        text.parse::<Pattern>().is_ok_and(|pattern| repos.iter().any(|repo| pattern.matches(repo.as_str())))
    };
    let mut quota = QuotaUsage::from(usage.clone());
    quota.repos.retain(|pattern| viewer.sees_all || is_used(pattern));
    quota.unreferenced_in.retain(|repo, _| viewer.sees_untagged(repo));
    Some(quota)
}

/// Returns the usage of all quotas, which may lag in a large registry.
pub(super) async fn report(browse: &Browse) -> Result<Arc<QuotaReport>, AdminError> {
    let why = || AdminError::Unavailable("quota usage is being calculated: try again".to_owned());
    browse.quotas.get(&browse.metadata, WAIT).await.ok_or_else(why)
}

pub(crate) async fn free(request: Request<FreeUnreferenced, Repositories>) -> Result<BlobTotals, Response> {
    let (state, viewer) = (&request.state, Viewer::new(request.permissions.clone()));
    serve(&request, &viewer, async {
        let FreeUnreferenced { repo } = request.parameters()?;
        viewer.check(&repo)?;
        if !may_free(&request.permissions, &repo) {
            return Err(BrowseError::Denied(format!(
                "freeing blobs in {repo} requires `push` or `delete` permission"
            )));
        }
        let steps = request.steps();
        if !steps.read(RetentionPolicy::load).await?.limits.iter().any(|quota| quota.repos.matches(&repo)) {
            let why = format!(
                "{repo} has no quota: garbage collection removes its unreferenced blobs after gc.grace"
            );
            return Err(AdminError::Conflict(why).into());
        }
        let free =
            state.images.change(async { Ok(free_unreferenced(&steps, &state.images.metrics, &repo).await?) });
        Ok(request.audited((repo.as_str(), FREED), free).await?)
    })
    .await
}
