//! Finds the cached manifests and blobs that belong to the images in use.

use std::collections::HashSet;

use trow_api_oci::cooldown::parse_key;
use trow_api_oci::records::Record as _;
use trow_api_spec::image::attachment::{Subject, cosign_tags};
use trow_api_spec::image::{self, imported};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName};

use super::records::UsedImage;
use crate::moved_tag::MovedTag;

/// Returns the manifests that must not expire. Blocks.
pub fn manifests(view: &View) -> Result<HashSet<(RepoName, Digest)>, StateError> {
    manifests_where(view, |_| true)
}

/// Returns the blobs that are evicted last, because a workload may have to pull them. Blocks.
pub fn blobs(view: &View) -> Result<HashSet<Digest>, StateError> {
    let mut blobs = HashSet::new();
    for (repo, digest) in manifests_where(view, |used| used.is_needed)? {
        blobs.extend(view.manifest(&repo, &digest)?.iter().flat_map(|row| row.referenced_blobs()));
    }
    Ok(blobs)
}

/// Returns the blobs of the images that are pinned or in use, each with its repository. Blocks.
pub fn blobs_with_pinned(view: &View) -> Result<HashSet<(RepoName, Digest)>, StateError> {
    let mut blobs = HashSet::new();
    for (repo, digest) in manifests(view)?.into_iter().chain(view.pinned()?) {
        let row = view.manifest(&repo, &digest)?;
        blobs.extend(row.iter().flat_map(|row| row.referenced_blobs()).map(|blob| (repo.clone(), *blob)));
    }
    Ok(blobs)
}

/// Returns the manifests of the selected images, with their children and attachments.
fn manifests_where(
    view: &View,
    is_selected: impl Fn(&UsedImage) -> bool,
) -> Result<HashSet<(RepoName, Digest)>, StateError> {
    let (mut images, mut found) = (Vec::new(), HashSet::new());
    UsedImage::scan(view, |key, stored| {
        images.extend(
            parse_key(key).filter(|_| is_selected(&stored.value)).map(|image| (image, stored.value.running)),
        );
    })?;
    for ((name, reference), running) in images {
        let repo = name.as_stored();
        let mut next = Vec::from_iter(image::resolve(view, repo, &reference)?);
        // The cache serves the platforms that an imported index lacks.
        if let Some((own, root)) = imported::find(view, &name, &reference)? {
            next.extend(
                image::with_descendants(view, &own, Some(root))?
                    .into_iter()
                    .flat_map(|(_, row)| row.children),
            );
        }
        if let Reference::Tag(tag) = &reference {
            next.extend(
                MovedTag::current(view, repo, tag)?.and_then(|moved| Some(moved.value.previous?.digest)),
            );
        }
        // A runtime may report a platform's manifest instead of its index.
        for digest in running {
            next.extend(image::with_parents(view, repo, digest)?);
        }
        while let Some(digest) = next.pop() {
            if found.insert((repo.clone(), digest)) {
                next.extend(view.manifest(repo, &digest)?.into_iter().flat_map(|row| row.children));
                next.extend(attachments(view, repo, &digest)?);
            }
        }
    }
    Ok(found)
}

/// Returns the manifest's referrers, and the targets of its cosign tags and its referrers tag.
fn attachments(view: &View, repo: &RepoName, digest: &Digest) -> Result<Vec<Digest>, StateError> {
    let mut attached = Vec::new();
    view.referrers(repo, digest, None, &mut |referrer, _| {
        attached.push(referrer);
        Ok(true)
    })?;
    for tag in cosign_tags(digest).chain(Subject::of(digest).to_string().parse()) {
        attached.extend(view.tag(repo, &tag)?.map(|row| row.digest));
    }
    Ok(attached)
}
