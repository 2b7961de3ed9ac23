//! `GET image/name`: decides whether the first segment of a name is this registry's host.

use axum::response::Response;
use trow_api_admin::endpoints::browse::ResolveName;
use trow_api_admin::types::browse::ResolvedName;
use trow_api_admin::types::target::Target;
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::RepoName;

use super::{Repositories, Viewer, check_length, serve};
use crate::error::AdminError;
use crate::request::Request;

pub(crate) async fn resolve(request: Request<ResolveName, Repositories>) -> Result<ResolvedName, Response> {
    let (state, viewer) = (&request.state, Viewer::new(request.permissions.clone()));
    serve(&request, &viewer, async {
        let ResolveName { name, host } = request.parameters()?;
        check_length("name", &name)?;
        let is_configured = |first: &str| state.hostnames.iter().any(|own| own.eq_ignore_ascii_case(first));
        let is_own = |first: &str| {
            is_configured(first) || host.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(first))
        };
        let full = name.parse::<Target>();
        let name = match name.split_once('/') {
            Some((first, rest)) if is_own(first) => {
                // The caller chooses `host`, and must not be able to probe for any hidden repository with it.
                let Some(full) = full.ok().filter(|full| is_configured(first) || viewer.sees(&full.repo))
                else {
                    return Ok(ResolvedName { name: rest.parse().map_err(AdminError::BadRequest)? });
                };
                let (repo, with_deleted) = (full.repo.clone(), viewer.sees_untagged(&full.repo));
                state.browse.is_stale().await;
                let exists = state.browse.read(move |view| exists(view, &repo, with_deleted)).await?;
                if exists { Ok(full) } else { rest.parse() }
            }
            Some((first, _)) if first.contains(':') => Err(format!(
                "{first} is not this registry: omit the host, or select that registry with --server"
            )),
            _ => full,
        };
        Ok(ResolvedName { name: name.map_err(AdminError::BadRequest)? })
    })
    .await
}

/// Returns whether the repository exists or, if `with_deleted` is set, can be undeleted.
fn exists(view: &View, repo: &RepoName, with_deleted: bool) -> Result<bool, StateError> {
    let has_former_tags = || Page::all(|from| view.former_tags(repo, from)).next().transpose();
    Ok(view.repo_exists(repo)?
        || with_deleted && (has_former_tags()?.is_some() || !view.deleted_in(repo)?.is_empty()))
}
