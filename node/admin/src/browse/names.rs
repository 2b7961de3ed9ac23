//! `GET image/name`: decides whether the first segment of a name is this registry's host.

use axum::response::Response;
use trow_api_admin::endpoints::browse::ResolveName;
use trow_api_admin::types::browse::ResolvedName;
use trow_api_admin::types::target::Target;
use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::{ImageName, Repository, UpstreamName};
use trow_raft_state::{Page, StateError, View};
use trow_raft_types::{Reference, RepoName};

use super::{Repositories, Viewer, check_length, serve};
use crate::error::AdminError;
use crate::request::Request;

pub(crate) async fn resolve(request: Request<ResolveName, Repositories>) -> Result<ResolvedName, Response> {
    let (state, viewer) = (&request.state, Viewer::with_cache(&request));
    serve(&request, &viewer, async {
        let ResolveName { name, host, cached } = request.parameters()?;
        check_length("name", &name)?;
        let is_configured = |first: &str| state.hostnames.iter().any(|own| own.eq_ignore_ascii_case(first));
        let is_own = |first: &str| {
            is_configured(first) || host.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(first))
        };
        let parse = |text: &str| if cached { Target::parse_any(text) } else { text.parse() };
        let full = parse(&name);
        let local =
            parse(name.split_once('/').filter(|(first, _)| is_own(first)).map_or(&name, |(_, rest)| rest));
        let prefixed = local.as_ref().ok().and_then(|it| by_prefix(&state.resolver, it));
        for (upstream, pushed) in [(upstream(&name), &full), (prefixed, &local)] {
            let Some(upstream) = upstream.filter(|it| cached && viewer.sees(&it.repo)) else { continue };
            let pushed = pushed.as_ref().ok().map(|it| it.repo.clone()).filter(|it| viewer.sees(it));
            let repo = upstream.repo.clone();
            let is_meant = move |view: &View| {
                Ok(view.repo_exists(&repo)? && !pushed.map_or(Ok(false), |it| view.repo_exists(&it))?)
            };
            state.browse.is_stale().await;
            if state.browse.read(is_meant).await? {
                return Ok(ResolvedName { name: upstream });
            }
        }
        let name = match name.split_once('/') {
            Some((first, rest)) if is_own(first) => {
                // The caller chooses `host`, and must not be able to probe for any hidden repository with it.
                let Some(full) = full.ok().filter(|full| is_configured(first) || viewer.sees(&full.repo))
                else {
                    return Ok(ResolvedName { name: parse(rest).map_err(AdminError::BadRequest)? });
                };
                let (repo, with_deleted) = (full.repo.clone(), viewer.sees_untagged(&full.repo));
                state.browse.is_stale().await;
                let exists = state.browse.read(move |view| exists(view, &repo, with_deleted)).await?;
                if exists { Ok(full) } else { parse(rest) }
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

/// Returns the cached repository or image that `text` names if its first segment is an upstream registry.
fn upstream(text: &str) -> Option<Target> {
    // A name without a host would be parsed as one of Docker Hub.
    text.split_once('/').filter(|(first, _)| first.contains(['.', ':']) || *first == "localhost")?;
    let ImageName { host, path, tag, digest } = text.parse().ok()?;
    // An image name without a reference is parsed as `latest`.
    let has_tag = text.rsplit('/').next()?.contains(':');
    let reference = digest.map(Reference::Digest).or(tag.filter(|_| has_tag).map(Reference::Tag));
    Some(Target { repo: UpstreamName::new(host, &path)?.as_stored().clone(), reference })
}

/// Returns the cached repository or image that `target` names if it starts with a prefix.
fn by_prefix(resolver: &RepositoryResolver, target: &Target) -> Option<Target> {
    let Ok(Repository::Upstream(name)) = resolver.resolve(&target.repo, &Namespace::Own) else { return None };
    Some(Target { repo: name.as_stored().clone(), reference: target.reference.clone() })
}

/// Returns whether the repository exists or, if `with_deleted` is set, can be undeleted.
fn exists(view: &View, repo: &RepoName, with_deleted: bool) -> Result<bool, StateError> {
    let has_former_tags = || Page::all(|from| view.former_tags(repo, from)).next().transpose();
    Ok(view.repo_exists(repo)?
        || with_deleted && (has_former_tags()?.is_some() || !view.deleted_in(repo)?.is_empty()))
}
