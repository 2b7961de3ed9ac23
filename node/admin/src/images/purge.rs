//! `POST images/purge`: irreversibly removes an image and its blobs, such as after a secret was pushed.

use std::collections::BTreeSet;

use trow_api_admin::endpoints::images::PurgeImages;
use trow_api_admin::types::images::ImagePurgeResponse;
use trow_api_admin::types::target::Target;
use trow_api_policy::access::Permissions;
use trow_blobs::gc::steps::StepRunner;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Command, Digest, Reference, RepoName};
use trow_scan::ScanPurge;

use super::delete::{first_immutable, first_in_use};
use crate::error::AdminError;
use crate::images::not_found;

/// The maximum number of manifests and blobs per purge, which is a single log entry.
const PURGE_MAX: usize = 10_000;
/// The maximum number of images sharing its blobs that an error lists.
const SHARED_LISTED_MAX: usize = 100;

/// The manifests and blobs to purge.
#[derive(Default)]
struct Purge {
    manifests: BTreeSet<(RepoName, Digest)>,
    blobs: BTreeSet<Digest>,
}

pub(crate) async fn purge(
    steps: &StepRunner,
    caller: &Permissions,
    query: PurgeImages,
) -> Result<ImagePurgeResponse, AdminError> {
    let (image, dry_run) = (query.image.clone(), query.dry_run);
    let caller = caller.clone();
    let read = move |view: &View| Ok((plan(view, &caller, &query), named(view, &query.image)?));
    let (purge, named) = steps.read(read).await?;
    let Purge { manifests, blobs } = purge?;
    // Purging the first one at another site also purges its children there.
    let mut ordered = Vec::from_iter(&manifests);
    ordered.sort_by_key(|(repo, digest)| *repo != image.repo || Some(*digest) != named);
    let images = ordered.into_iter().map(|(repo, digest)| format!("{repo}@{digest}")).collect();
    let blobs: Vec<Digest> = blobs.into_iter().collect();
    if !dry_run {
        let digests: Vec<Digest> = manifests.iter().map(|(_, digest)| *digest).collect();
        let ScanPurge { artifacts, blobs: sboms } =
            steps.read(move |view| ScanPurge::of(view, digests)).await?;
        // The metadata tracks pending purges per blob only. If there are no blobs, a manifest digest stands in.
        let mut noted: Vec<Digest> = if blobs.is_empty() {
            manifests.iter().take(1).map(|(_, digest)| *digest).collect()
        } else {
            blobs.clone()
        };
        noted.extend(sboms);
        let manifests = manifests.into_iter().chain(artifacts).collect();
        steps.commit(Command::Purge { manifests, blobs: noted }).await?;
        tracing::info!(%image, ?images, ?blobs, "purged images");
    }
    Ok(ImagePurgeResponse { images, blobs, holders: steps.read(pending_members).await? })
}

/// Returns the members that have not completed every purge.
pub(crate) fn pending_members(view: &View) -> Result<Vec<String>, StateError> {
    let mut names = Vec::new();
    for member in view.members()? {
        if !view.purged_on(member.id)?.is_empty() {
            names.push(member.name);
        }
    }
    names.sort();
    Ok(names)
}

fn plan(view: &View, caller: &Permissions, query: &PurgeImages) -> Result<Purge, AdminError> {
    let (image, mut purge) = (&query.image, resolve_target(view, &query.image)?);
    // A blob whose manifest was never pushed belongs to no repository once its repository is deleted.
    if let Some(layer) = query.layer
        && image.reference.is_none()
        && view.blob(&layer)?.is_some_and(|blob| blob.unlinked_since.is_some())
    {
        purge.blobs.insert(layer);
    }
    if purge.manifests.is_empty() && purge.blobs.is_empty() {
        let holders = pending_members(view)?;
        let left = match holders.is_empty() {
            true => "previously purged data has been erased from all nodes".to_owned(),
            false => format!("previously purged data may still be on {}", holders.join(", ")),
        };
        return Err(AdminError::NotFound(format!("{}; {left}", not_found(image))));
    }
    if let Some(layer) = query.layer {
        if !purge.blobs.contains(&layer) {
            return Err(AdminError::NotFound(format!("{image} has no blob {layer}")));
        }
        purge.blobs = [layer].into();
        if image.reference.is_none() {
            // When the target is a repository, purge only the images with this layer.
            let users =
                affected_manifests(view, &Purge { manifests: BTreeSet::new(), blobs: purge.blobs.clone() })?;
            purge.manifests.retain(|manifest| users.contains(manifest));
        }
    }
    let shared = affected_manifests(view, &purge)?;
    if !shared.is_empty() && !query.with_shared {
        return Err(AdminError::Conflict(shared_layers_message(view, image, &shared)?));
    }
    purge.manifests.extend(shared);
    if purge.manifests.len() + purge.blobs.len() > PURGE_MAX {
        return Err(AdminError::TooLarge(format!(
            "a purge is limited to {PURGE_MAX} manifests and blobs: specify one image, or one blob with --layer"
        )));
    }
    let runs = first_in_use(view, caller, purge.manifests.iter().map(|(repo, digest)| (repo, digest)))?;
    let immutable = |(repo, digest): &(RepoName, Digest)| {
        first_immutable(view, &caller.rules().immutable_tags(repo), repo, digest).transpose()
    };
    let stays = purge.manifests.iter().find_map(immutable).transpose()?;
    stays.or(runs).filter(|_| !query.force).map_or(Ok(purge), |why| Err(AdminError::Conflict(why)))
}

/// Returns the manifest that the target names, even if it has already been deleted.
fn named(view: &View, image: &Target) -> Result<Option<Digest>, StateError> {
    Ok(match &image.reference {
        None => None,
        Some(Reference::Digest(digest)) => Some(*digest),
        Some(Reference::Tag(tag)) => match view.tag(&image.repo, tag)? {
            Some(row) => Some(row.digest),
            None => view.former_tag(&image.repo, tag)?.pop().map(|former| former.tag.digest),
        },
    })
}

/// Returns the manifests and blobs of the image, even if it has already been deleted.
fn resolve_target(view: &View, image: &Target) -> Result<Purge, StateError> {
    let (repo, mut next) = (&image.repo, super::target::manifests(image, view)?);
    match &image.reference {
        None => next.extend(view.deleted_in(repo)?.into_iter().map(|(digest, _)| digest)),
        Some(_) => next.extend(named(view, image)?),
    }
    let mut purge =
        Purge { blobs: super::target::links(image, view)?.into_iter().collect(), ..Purge::default() };
    for (digest, row) in trow_api_spec::image::with_descendants(view, repo, next)? {
        purge.blobs.extend(trow_api_spec::image::blobs(view, repo, &digest, &row)?);
        purge.manifests.insert((repo.clone(), digest));
    }
    Ok(purge)
}

/// Returns the other manifests that the purge would break: those that reference one of the blobs, and their
/// parent indexes. Also includes the same manifest in other repositories, which would keep its bytes.
fn affected_manifests(view: &View, purge: &Purge) -> Result<BTreeSet<(RepoName, Digest)>, StateError> {
    let (mut next, mut all): (Vec<_>, _) = (purge.manifests.iter().cloned().collect(), BTreeSet::new());
    // Cached repositories have no links, but share the same files.
    let cached = view.cached_repos(None, usize::MAX)?;
    next.extend(trow_api_spec::image::manifests_referencing(view, &purge.blobs)?);
    for blob in &purge.blobs {
        for repo in &cached {
            next.extend(
                view.first_manifest_referencing(repo, blob)?.map(|manifest| (repo.clone(), manifest)),
            );
        }
    }
    if purge.blobs.is_empty() {
        let digests: BTreeSet<Digest> = purge.manifests.iter().map(|(_, digest)| *digest).collect();
        for repo in view.repos(None, usize::MAX)?.iter().chain(&cached) {
            for digest in &digests {
                if view.manifest(repo, digest)?.is_some() || view.deleted(repo, digest)?.is_some() {
                    next.push((repo.clone(), *digest));
                }
            }
        }
    }
    while let Some((repo, digest)) = next.pop() {
        if all.insert((repo.clone(), digest)) {
            next.extend(view.parents(&repo, &digest)?.into_iter().map(|parent| (repo.clone(), parent)));
        }
    }
    Ok(&all - &purge.manifests)
}

fn shared_layers_message(
    view: &View,
    image: &Target,
    shared: &BTreeSet<(RepoName, Digest)>,
) -> Result<String, StateError> {
    let mut lines = vec![format!("nothing was purged, because other images share layers with {image}:")];
    for (repo, digest) in shared.iter().take(SHARED_LISTED_MAX) {
        let tags: String =
            view.tags_of(repo, digest)?.iter().take(5).map(|tag| format!(" {repo}:{tag}")).collect();
        lines.push(format!("  {repo}@{digest}{tags}"));
    }
    if shared.len() > SHARED_LISTED_MAX {
        lines.push(format!(
            "  and {} more, which --include-shared --dry-run lists",
            shared.len() - SHARED_LISTED_MAX
        ));
    }
    lines.push(
        "Select the layer that contains the secret with --layer, or also purge these images with --include-shared".to_owned(),
    );
    Ok(lines.join("\n"))
}
