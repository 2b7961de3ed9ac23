//! Parses and formats the names of cached images and page cursors.

use trow_api_spec::{Host, InvalidImage, UpstreamImage, UpstreamName};
use trow_raft_types::name::CACHED_PREFIX;
use trow_raft_types::{Digest, Reference, RepoName};

use crate::error::AdminError;

/// Parses an upstream image reference.
pub(super) fn image(text: &str) -> Result<UpstreamImage, AdminError> {
    text.parse().map_err(|error: InvalidImage| AdminError::BadRequest(error.to_string()))
}

/// Returns the name prefix of all cached repositories, or of one upstream registry's.
pub(super) fn prefix(host: Option<&str>) -> Result<String, AdminError> {
    let Some(host) = host else { return Ok(CACHED_PREFIX.to_owned()) };
    let host: Host = host.parse().map_err(|error| AdminError::BadRequest(format!("host={host}: {error}")))?;
    Ok(host.stored_prefix())
}

/// Returns the upstream name of a cached repository.
pub(super) fn repository(repo: &RepoName) -> String {
    UpstreamName::from_stored(repo).map_or_else(|| repo.to_string(), |name| name.to_string())
}

/// Returns the upstream name of a cached image.
pub(super) fn image_name(repo: &RepoName, reference: &Reference) -> String {
    let mark = if matches!(reference, Reference::Tag(_)) { ':' } else { '@' };
    format!("{}{mark}{reference}", repository(repo))
}

/// Returns the `next` cursor of a page that ends with this manifest.
pub(super) fn cursor(repo: &RepoName, digest: &Digest) -> String {
    format!("{repo}@{digest}")
}

/// Parses the output of [`cursor`].
pub(super) fn parse_cursor(text: Option<&str>) -> Result<Option<(RepoName, Digest)>, AdminError> {
    let Some(text) = text else { return Ok(None) };
    let read =
        text.rsplit_once('@').and_then(|(repo, digest)| Some((repo.parse().ok()?, digest.parse().ok()?)));
    let unknown =
        || AdminError::BadRequest(format!("after={text}: expected the `next` value of an earlier response"));
    read.map(Some).ok_or_else(unknown)
}
