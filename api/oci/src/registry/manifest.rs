//! Manifest endpoints, by tag and by digest (end-3, end-7, end-9).

pub mod append;
pub(crate) mod cache;
mod condition;
mod placeholder;
pub(crate) mod push;

use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderValue, StatusCode};
use serde_json::json;
use trow_api_policy::access::Permissions;
use trow_api_policy::retention::running;
use trow_api_spec::{Error, Problem, image};
use trow_raft_consensus::Metadata;
use trow_raft_state::View;
use trow_raft_types::{Command, Reference, RepoName};

use crate::http::{etag, headers};
use crate::registry::metadata_reader::{Lookup, MetadataReader};
use crate::registry::propose::{propose_with_immutable_tags, wait_for_propagation};
use crate::registry::pulls::PullRecorder;
use cache::{ManifestCache, ManifestKey};

/// How long a deletion waits for a quorum before it rejects the request.
const CONFIRM_WAIT: Duration = Duration::from_secs(5);

/// Handles GET and HEAD. Without `pulls`, the request does not count as a pull.
pub(crate) async fn get(
    reader: &MetadataReader,
    cache: &ManifestCache,
    pulls: Option<&PullRecorder>,
    key: ManifestKey<'_>,
    request: &HeaderMap,
    head: bool,
) -> Result<Response, Error> {
    let cached = || cache.get(key);
    let look = |view: &View| cache.read(view, key, head);
    let found = match key.reference {
        Reference::Digest(_) => reader.by_digest_cached(cached, look).await?,
        Reference::Tag(_) => reader.by_name_cached(cached, look).await?,
    };
    let Lookup { value, log_index, warning } = found;
    let Some(manifest) = value else { return Err(unknown(key.repo, key.reference, log_index)) };
    if let Some(pulls) = pulls {
        pulls.record(manifest.digest);
    }
    let mut response = if etag::is_not_modified(request, &manifest.digest) {
        etag::not_modified(&manifest.digest)
    } else {
        let bytes = if head { None } else { manifest.bytes.clone() };
        let mut response = Response::new(bytes.map_or_else(Body::empty, Body::from));
        manifest.put_headers(response.headers_mut());
        response
    };
    if let Some(order) = manifest.order.filter(|_| request.contains_key(headers::WANT_PUSH_ORDER)) {
        headers::put(&mut response, headers::PUSH_ORDER, &order.to_string());
    }
    headers::log_id(&mut response, manifest.index);
    headers::warning(&mut response, warning);
    Ok(response)
}

fn unknown(repo: &RepoName, reference: &Reference, log_index: u64) -> Error {
    Error::new(Problem::ManifestUnknown, "manifest not found in the repository")
        .detail(json!({ "name": repo, "reference": reference.to_string() }))
        .header(headers::LOG_ID, HeaderValue::from(log_index))
}

/// Handles DELETE of a tag, or of a manifest and the tags that point to it.
pub(crate) async fn delete(
    reader: &MetadataReader,
    metadata: &Metadata,
    permissions: &Permissions,
    (repo, reference): (RepoName, Reference),
    request: &HeaderMap,
) -> Result<Response, Error> {
    let condition = condition::from_headers(request)?;
    check_not_running(&metadata.local(), permissions, &repo, &reference)?;
    let named = json!({ "name": &repo, "reference": reference.to_string() });
    let command = match reference {
        Reference::Tag(tag) => Command::DeleteTag { repo: repo.clone(), tag, condition },
        Reference::Digest(_) if condition.is_some() => return Err(condition::tag_required()),
        Reference::Digest(digest) => {
            let seen = condition::unchanged_since(request)?;
            let needed = |view: &View| image::needed_message(view, &repo, &digest);
            if let Some(why) = reader.confirm(CONFIRM_WAIT, needed).await?.value {
                return Err(Error::new(Problem::InUse, why).detail(named));
            }
            match seen {
                Some(seen) => Command::DeleteUnchanged { repo: repo.clone(), digest, seen },
                None => Command::DeleteManifest { repo: repo.clone(), digest },
            }
        }
    };
    let (fixed, remedy) =
        ((&repo, permissions.undeletable_tags(&repo)), "only an administrator can delete it");
    let deleted =
        propose_with_immutable_tags(metadata, permissions.caller().name(), command, fixed, remedy).await;
    let index = deleted.map_err(|error| match error.problem() {
        Problem::ManifestUnknown => error.detail(named),
        Problem::InUse => {
            Error::new(Problem::InUse, "an index that was just pushed lists this manifest").detail(named)
        }
        Problem::ConditionFailed if condition.is_none() => {
            Error::new(Problem::ConditionFailed, "a new tag or index references the manifest").detail(named)
        }
        _ => error,
    })?;
    wait_for_propagation(metadata, index).await;
    let mut response = StatusCode::ACCEPTED.into_response();
    headers::log_id(&mut response, index);
    Ok(response)
}

fn check_not_running(
    view: &View,
    permissions: &Permissions,
    repo: &RepoName,
    reference: &Reference,
) -> Result<(), Error> {
    let Some(digest) = image::resolve(view, repo, reference)? else { return Ok(()) };
    running::in_use_message(view, permissions, repo, &digest)?
        .map_or(Ok(()), |why| Err(Error::new(Problem::Running, why)))
}
