//! Decides which entries of earlier exports remain in a layout, so that deleted tags and signatures are not delivered.

use std::collections::BTreeSet;

use trow_api_spec::image::attachment::Subject;
use trow_layout::{Entry, EntryName, Layout};
use trow_raft_types::{Digest, Reference, RepoName};

use super::selection::Selection;
use crate::client::registry::Registry;
use crate::failure::Failure;
use crate::transfer::concurrently;
use crate::transfer::contents::Repositories;

/// Returns the `earlier` entries that this export neither replaces nor finds deleted.
pub async fn still_valid(
    registry: &Registry,
    files: &Layout,
    earlier: &[(EntryName, Entry)],
    selection: &Selection,
    found: &Repositories,
) -> Result<Vec<Entry>, Failure> {
    let exported: BTreeSet<(&RepoName, Subject)> = found
        .iter()
        .flat_map(|(repo, contents)| contents.manifests.keys().map(move |digest| (repo, Subject::of(digest))))
        .collect();
    // The export has searched for all attachments in the same repository as an exported manifest.
    let is_superseded = |(name, entry): &(EntryName, Entry)| {
        let repo = name.repo.as_ref().filter(|repo| found.contains_key(*repo));
        is_replaced(name, entry, selection, found)
            || repo.is_some_and(|repo| {
                files
                    .subject(name.tag.as_ref(), entry)
                    .is_some_and(|subject| exported.contains(&(repo, subject)))
            })
    };
    // An attachment in another repository may have been missed only because this login cannot pull from there.
    let mut detached = files.detached_attachments(earlier);
    let missed = found.values().flat_map(|contents| contents.manifests.keys()).flat_map(|subject| {
        detached.remove(&Subject::of(subject)).into_iter().flatten().map(|at| (at, *subject))
    });
    let deleted =
        concurrently(missed.filter(|(at, _)| !is_superseded(&earlier[*at])), async |(at, subject)| {
            match is_still_detached(registry, &earlier[at], subject).await {
                Err(Failure::Denied(_)) => Ok(None),
                is_detached => Ok((!is_detached?).then_some(at)),
            }
        });
    let deleted: BTreeSet<usize> = deleted.await?.into_iter().flatten().collect();

    // A foreign layer may have been pushed since the earlier export.
    let stored: BTreeSet<(Option<&RepoName>, Digest)> = found
        .iter()
        .flat_map(|(repo, contents)| contents.blobs.iter().map(move |blob| (Some(repo), blob.digest)))
        .collect();
    let updated = |(name, entry): &(EntryName, Entry)| {
        let is_absent = |layer: &Digest| !stored.contains(&(name.repo.as_ref(), *layer));
        entry.clone().with_absent_layers(entry.absent_layers().into_iter().filter(is_absent))
    };
    let valid = earlier.iter().enumerate().filter(|(at, one)| !deleted.contains(at) && !is_superseded(one));
    Ok(valid.map(|(_, one)| updated(one)).collect())
}

/// Returns whether the entry's repository still contains it, and no copy of its `subject`. Earlier versions
/// also exported the attachments of other copies.
async fn is_still_detached(
    registry: &Registry,
    (name, entry): &(EntryName, Entry),
    subject: Digest,
) -> Result<bool, Failure> {
    let Some(repo) = &name.repo else { return Ok(true) };
    let digest = entry.file().digest;
    let reference = name.tag.clone().map_or(Reference::Digest(digest), Reference::Tag);
    Ok(registry.resolve(repo, &reference).await? == Some(digest)
        && registry.resolve(repo, &Reference::Digest(subject)).await?.is_none())
}

/// Returns whether this export replaces an earlier entry. Exporting a whole repository replaces all its tags,
/// so that deleted tags are dropped.
fn is_replaced(name: &EntryName, entry: &Entry, selection: &Selection, found: &Repositories) -> bool {
    let Some((repo, contents)) = name.repo.as_ref().and_then(|repo| found.get_key_value(repo)) else {
        return false;
    };
    match &name.tag {
        Some(tag) => selection.includes_all_tags(repo) || contents.tags.contains_key(tag),
        None => contents.manifests.contains_key(&entry.file().digest),
    }
}
