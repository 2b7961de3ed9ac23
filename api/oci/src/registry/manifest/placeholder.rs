//! Treats a push of regctl's placeholder manifest as the deletion that it is.
//!
//! If `regctl tag delete` is rejected, regctl points the tag to an empty image, and then deletes that image. Without
//! this check, the first step would destroy the tag although the deletion is not allowed.

use serde_json::Value;
use trow_api_policy::access::{Permissions, Verb};
use trow_api_spec::{Error, Problem};
use trow_raft_state::View;
use trow_raft_types::command::NewManifest;
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::check_not_running;

/// Rejects a placeholder unless the caller could delete the tags that it replaces. `deletes` is `registry.delete`.
pub(super) fn check(
    view: &View,
    permissions: &Permissions,
    deletes: bool,
    repo: &RepoName,
    manifest: &NewManifest,
    tags: &[Tag],
) -> Result<(), Error> {
    if tags.is_empty() || !is_placeholder(manifest) {
        return Ok(());
    }
    for tag in tags {
        if view.tag(repo, tag)?.is_some_and(|row| row.digest == manifest.digest) {
            continue;
        }
        let effect = format!("this empty image is regctl's way to delete the tag {repo}:{tag}");
        if !permissions.may(Verb::Delete, repo) {
            return Err(Error::new(Problem::Denied, format!("{effect}, which requires `delete` permission")));
        }
        if !deletes {
            let why = format!("{effect}, but deletion is disabled: registry.delete = false");
            return Err(Error::new(Problem::Unsupported, why));
        }
        check_not_running(view, permissions, repo, &Reference::Tag(tag.clone()))?;
    }
    Ok(())
}

/// Returns whether a manifest is a container image whose only layer claims to be an archive, but contains `{}`.
/// No runtime can unpack such an image.
fn is_placeholder(manifest: &NewManifest) -> bool {
    const CONFIGS: [&str; 2] =
        ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];
    let empty = Digest::sha256(b"{}");
    let is_image = manifest.artifact_type.as_deref().is_some_and(|config| CONFIGS.contains(&config));
    if !is_image || manifest.blobs.len() != 2 || !manifest.blobs.contains(&empty) {
        return false;
    }
    let json: Value = serde_json::from_slice(&manifest.bytes).unwrap_or_default();
    let Some([layer]) = json["layers"].as_array().map(Vec::as_slice) else { return false };
    layer["digest"] == empty.to_string()
        && layer["mediaType"].as_str().is_some_and(|kind| kind.contains(".tar"))
}
