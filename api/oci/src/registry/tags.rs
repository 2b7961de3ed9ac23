//! Lists a repository's tags (end-8) and the repositories (`/v2/_catalog`).
//!
//! Both lists are sorted in byte order and paginated, and carry a warning if they may be stale.

use axum::Json;
use axum::response::{IntoResponse, Response};
use http::HeaderValue;
use serde_json::json;
use trow_api_policy::access::{Permissions, Verb};
use trow_api_spec::{Error, Problem};
use trow_raft_state::{StateError, View};
use trow_raft_types::{RepoName, Tag};

use crate::http::headers;
use crate::http::page::Page;
use crate::http::query::Query;
use crate::registry::metadata_reader::MetadataReader;

/// Handles GET of a repository's tags. `uncopied` are the tags that only the source of a migration has.
pub(crate) async fn list(
    reader: &MetadataReader,
    repo: &RepoName,
    query: &Query,
    uncopied: Option<Vec<Tag>>,
) -> Result<Response, Error> {
    let page = Page::parse(query)?;
    let look = |view: &View| {
        if uncopied.is_none() && !view.repo_exists(repo)? {
            return Ok(None);
        }
        view.tags(repo, page.after, page.limit + 1).map(Some)
    };
    let found = reader.by_name(look).await?;
    let mut tags: Vec<Tag> = found.value.ok_or_else(|| {
        Error::new(Problem::NameUnknown, "repository not found")
            .detail(json!({ "name": repo }))
            .header(headers::LOG_ID, HeaderValue::from(found.log_index))
    })?;
    if let Some(uncopied) = uncopied {
        tags.extend(uncopied.into_iter().filter(|tag| page.after.is_none_or(|after| tag.as_str() > after)));
        tags.sort_unstable();
        tags.dedup();
    }
    let more = page.truncate(&mut tags);
    let mut response = Json(json!({ "name": repo, "tags": tags })).into_response();
    if more && let Some(last) = tags.last() {
        let path = format!("/v2/{repo}/tags/list");
        let limit = page.limit.to_string();
        headers::next_page(&mut response, &path, &[("n", &limit), ("last", last.as_str())]);
    }
    headers::log_id(&mut response, found.log_index);
    headers::warning(&mut response, found.warning);
    Ok(response)
}

/// Handles GET of the catalog, which lists the repositories that the caller may pull from.
pub(crate) async fn catalog(
    reader: &MetadataReader,
    permissions: &Permissions,
    query: &Query,
) -> Result<Response, Error> {
    let page = Page::parse(query)?;
    let found = reader
        .by_name(|view| pullable_repos(view, permissions, page.after, page.limit + 1).map(Some))
        .await?;
    let mut repos: Vec<RepoName> = found.value.unwrap_or_default();
    let more = page.truncate(&mut repos);
    let mut response = Json(json!({ "repositories": repos })).into_response();
    if more && let Some(last) = repos.last() {
        let limit = page.limit.to_string();
        headers::next_page(&mut response, "/v2/_catalog", &[("n", &limit), ("last", last.as_str())]);
    }
    headers::log_id(&mut response, found.log_index);
    headers::warning(&mut response, found.warning);
    Ok(response)
}

/// Returns up to `limit` repositories after `after` that the caller may pull from. Scans only the prefixes of
/// the caller's patterns.
pub(super) fn pullable_repos(
    view: &View,
    permissions: &Permissions,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<RepoName>, StateError> {
    let mut found = Vec::new();
    for prefix in permissions.pull_prefixes() {
        let mut last = after.map(str::to_owned);
        while found.len() < limit {
            let Some(repo) = view.next_repo(&prefix, last.as_deref())? else { break };
            last = Some(repo.to_string());
            found.extend(Some(repo).filter(|repo| permissions.may(Verb::Pull, repo)));
        }
    }
    Ok(found)
}
