//! The blobs of an image, including foreign layers.
//!
//! Manifests stored below feature level 10 have no references to their foreign layers until the migration adds
//! them. Until then, these functions parse the manifest bodies, so their results are always complete.

use std::collections::BTreeSet;

use bytes::Bytes;
use trow_raft_state::{ManifestRow, StateError, View};
use trow_raft_types::{Digest, RepoName};

use crate::manifest::parse::parse;

/// Returns the blobs of a manifest, which may be deleted: its required blobs, and the foreign layers that were
/// pushed to its repository.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn blobs(
    view: &View,
    repo: &RepoName,
    digest: &Digest,
    row: &ManifestRow,
) -> Result<Vec<Digest>, StateError> {
    let mut foreign = row.foreign_layers.clone();
    if !view.are_layers_migrated()? {
        foreign.extend(read_unreferenced(view, repo, digest)?);
    }
    let mut blobs = row.blobs.clone();
    for layer in foreign {
        let is_kept_for_undo =
            || view.deleted_with(&layer).map(|users| users.contains(&(repo.clone(), *digest)));
        if view.link(repo, &layer)?.is_some() || is_kept_for_undo()? {
            blobs.push(layer);
        }
    }
    Ok(blobs)
}

/// Returns the manifests, including deleted ones, that reference any of `blobs`.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn manifests_referencing(
    view: &View,
    blobs: &BTreeSet<Digest>,
) -> Result<BTreeSet<(RepoName, Digest)>, StateError> {
    let mut users = BTreeSet::new();
    for blob in blobs {
        users.extend(view.manifests_referencing(blob)?);
    }
    if view.are_layers_migrated()? {
        return Ok(users);
    }
    let mut repos = BTreeSet::new();
    for blob in blobs {
        repos.extend(view.repos_of(blob)?);
    }
    for (repo, digest) in
        view.all_manifests(None, usize::MAX)?.into_iter().filter(|(repo, _)| repos.contains(repo))
    {
        for layer in read_unreferenced(view, &repo, &digest)? {
            if blobs.contains(&layer) && view.link(&repo, &layer)?.is_some() {
                users.insert((repo.clone(), digest));
            }
        }
    }
    Ok(users)
}

/// Returns whether `blob` is a foreign layer of the manifest that [`View::first_manifest_referencing`] returns. Such a manifest does
/// not prove that its registry has the blob.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn is_listed_as_foreign(view: &View, repo: &RepoName, blob: &Digest) -> Result<bool, StateError> {
    let Some(manifest) = view.first_manifest_referencing(repo, blob)? else { return Ok(false) };
    Ok(view.manifest(repo, &manifest)?.is_some_and(|row| row.foreign_layers.contains(blob)))
}

/// Returns the foreign layers that a manifest's body lists but its row does not reference, in ascending order.
pub fn unreferenced_layers(digest: Digest, row: &ManifestRow, body: &Bytes) -> Vec<Digest> {
    let listed: BTreeSet<Digest> = match parse(digest, Some(&row.media_type), body.clone()) {
        Ok(parsed) => parsed.manifest.foreign_layers.into_iter().flatten().collect(),
        // An earlier version accepted this manifest, so treat every digest in it as a possible layer.
        Err(_) => String::from_utf8_lossy(body).split('"').filter_map(|text| text.parse().ok()).collect(),
    };
    let known: BTreeSet<Digest> = row.referenced_blobs().chain(&row.children).copied().collect();
    listed.difference(&known).copied().collect()
}

fn read_unreferenced(view: &View, repo: &RepoName, digest: &Digest) -> Result<Vec<Digest>, StateError> {
    let stored = view.manifest_with_body(repo, digest)?;
    Ok(stored.map(|(row, body)| unreferenced_layers(*digest, &row, &body)).unwrap_or_default())
}
