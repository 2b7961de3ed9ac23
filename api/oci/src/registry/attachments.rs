//! `/v2/_trow/ext/attachments`: lists attachments stored separately from their image, as with
//! `COSIGN_REPOSITORY`.
//!
//! The referrers API covers one repository, so without this list an export would have to query every repository
//! for every manifest. The list reveals nothing about repositories that the caller may not pull from.

use std::time::{Duration, Instant};

use axum::Json;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use trow_api_policy::access::{Permissions, Verb};
use trow_api_spec::image::attachment::{Detached, detached};
use trow_api_spec::{Error, Problem};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Reference, RepoName};

use super::metadata_reader::MetadataReader;
use super::tags::pullable_repos;
use crate::http::headers;
use crate::http::page::{PAGE_MAX, Page};
use crate::http::query::Query;

/// The path of the endpoint.
const PATH: &str = "/v2/_trow/ext/attachments";
/// Time budget for one page. Once it is exceeded, the page ends after the current repository.
const READ_TIME: Duration = Duration::from_secs(1);

/// The start of a page: after the repository `last`, and within the repository `in` after the reference `after`.
struct Cursor {
    last: Option<String>,
    within: Option<(RepoName, Reference)>,
}

/// Handles GET of the attachment list.
pub(crate) async fn list(
    reader: &MetadataReader,
    metadata: &Metadata,
    permissions: &Permissions,
    query: &Query,
) -> Result<Response, Error> {
    let page = Page::parse(query)?;
    let within = query.get("in").zip(query.get("after")).map(|(repo, reference)| {
        let within = repo.parse().ok().zip(reference.parse().ok());
        within.ok_or_else(|| {
            Error::new(Problem::QueryInvalid, "`in` must be a repository, and `after` a tag or digest")
        })
    });
    let cursor = Cursor { last: page.after.map(str::to_owned), within: within.transpose()? };
    let found =
        reader.by_name(|view| pullable_repos(view, permissions, page.after, PAGE_MAX).map(Some)).await?;
    let (view, repos, limit) = (metadata.local(), found.value.unwrap_or_default(), page.limit.max(1));
    let permissions = permissions.clone();
    let read = tokio::task::spawn_blocking(move || read_page(&view, &permissions, &repos, cursor, limit));
    let (attachments, next) = read.await.map_err(|cause| Error::internal(&cause))??;

    let mut response = Json(json!({ "attachments": attachments })).into_response();
    if let Some(Cursor { last, within }) = next {
        let (limit, within) = (limit.to_string(), within.map(|(repo, after)| (repo, after.to_string())));
        let mut parameters = vec![("n", limit.as_str())];
        parameters.extend(last.as_deref().map(|last| ("last", last)));
        parameters.extend(
            within.iter().flat_map(|(repo, after)| [("in", repo.as_str()), ("after", after.as_str())]),
        );
        headers::next_page(&mut response, PATH, &parameters);
    }
    headers::log_id(&mut response, found.log_index);
    headers::warning(&mut response, found.warning);
    Ok(response)
}

/// Returns up to `limit` attachments and the cursor for the next page. This call blocks.
fn read_page(
    view: &View,
    permissions: &Permissions,
    repos: &[RepoName],
    Cursor { mut last, within }: Cursor,
    limit: usize,
) -> Result<(Vec<Detached>, Option<Cursor>), StateError> {
    let (began, mut page) = (Instant::now(), Vec::new());
    for repo in repos {
        let after = within.as_ref().filter(|(name, _)| name == repo).map(|(_, after)| after);
        let all = detached(view, repo, |other| permissions.may(Verb::Pull, other))?;
        for one in all.into_iter().filter(|one| after.is_none_or(|after| one.reference() > *after)) {
            let reference = one.reference();
            page.push(one);
            if page.len() == limit {
                return Ok((page, Some(Cursor { last, within: Some((repo.clone(), reference)) })));
            }
        }
        last = Some(repo.to_string());
        if began.elapsed() > READ_TIME {
            return Ok((page, Some(Cursor { last, within: None })));
        }
    }
    Ok((page, (repos.len() == PAGE_MAX).then_some(Cursor { last, within: None })))
}
