//! Finds the workloads that use an image, from the latest list in the metadata store. Does not query Kubernetes.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_spec::image;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::RunningImage;
use trow_raft_types::{Digest, RepoName};

use crate::access::{ClusterPermission, Permissions};

/// Returns the workloads that use the manifest, or any image that shares a child manifest with it.
///
/// Runtimes identify an image by its config, and report any digest under which they have seen that config: the
/// platform manifest, its index, or another index that lists it.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn workloads(view: &View, repo: &RepoName, digest: &Digest) -> Result<Vec<RunningImage>, StateError> {
    let mut users = BTreeMap::new();
    for (part, _) in image::with_descendants(view, repo, [*digest])? {
        users.extend(
            workloads_of_part(view, part)?.into_iter().map(|one| ((one.digest, one.via.clone()), one)),
        );
    }
    Ok(users.into_values().collect())
}

/// Returns the workloads that use a manifest or an index that lists it, in any repository.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn workloads_of_part(view: &View, part: Digest) -> Result<Vec<RunningImage>, StateError> {
    let mut users = Vec::new();
    for image in images_with(view, part)? {
        users.extend(view.running(Some(&image))?);
    }
    Ok(users)
}

/// Returns a manifest and the indexes that list it, in any repository.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn images_with(view: &View, part: Digest) -> Result<BTreeSet<Digest>, StateError> {
    let mut images = BTreeSet::from([part]);
    for repo in view.repos_with_manifest(&part)? {
        images.extend(image::with_parents(view, &repo, part)?);
    }
    Ok(images)
}

/// Returns the error message that rejects a manual delete, if workloads use the manifest. It names
/// them only to a caller with the `view` permission.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn in_use_message(
    view: &View,
    caller: &Permissions,
    repo: &RepoName,
    digest: &Digest,
) -> Result<Option<String>, StateError> {
    let mut names = BTreeSet::new();
    for one in workloads(view, repo, digest)? {
        let lately = if one.gone_since.is_some() { " (in the last 14 days)" } else { "" };
        names.extend(one.users.iter().map(|user| format!("{user}{lately}")));
    }
    Ok((!names.is_empty()).then(|| {
        let names = match caller.decide_cluster(ClusterPermission::View) {
            Some(_) => Vec::from_iter(names).join(", "),
            None => "a current or recent Kubernetes workload".to_owned(),
        };
        format!("{repo}@{digest} is used by {names}; an administrator can delete it anyway with `trow delete --force`")
    }))
}
