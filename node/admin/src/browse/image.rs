//! `GET image`: the details of one image.

mod replicas;

use trow_api_admin::endpoints::browse::GetImage;
use trow_api_admin::types::browse::{
    AllowedChanges, ImageDetails, ManifestRef, PlatformImage, PreviousTagTarget,
};
use trow_api_admin::types::target::Target;
use trow_api_policy::access::{Permissions, Verb};
use trow_api_policy::retention::running::in_use_message;
use trow_api_spec::image::resolve;
use trow_raft_state::{StateError, TagRow, View};
use trow_raft_types::{Digest, Reference, Tag};

use super::blob_source::BlobSource;
use super::descriptions::Description;
use super::images::TAGS_MAX;
use super::layers::{self, LAYERS_MAX, RepoCounts};
use super::listing::{Listing, ListingKind};
use super::manifests::{ManifestReader, truncate};
use super::platforms::{self, ListEntry, PlatformManifest};
use super::{BrowseError, Repositories, Viewer, attached, listing_cache, natural, top_n};
use crate::blob::rfc3339;
use crate::error::AdminError;
use crate::images::{first_immutable_tag, not_found};
use replicas::Owners;

const ANNOTATIONS_MAX: usize = 32;
const PARENTS_MAX: usize = 10;

/// The image data read from the metadata store.
struct ImageMetadata {
    /// The response, without platforms and nodes.
    document: ImageDetails,
    parts: Vec<PlatformManifest>,
    description: Description,
    /// The platforms of the image that this one is compared with.
    earlier: Vec<PlatformManifest>,
    repos: RepoCounts,
    owners: Owners,
}

pub(super) async fn get(
    state: &Repositories,
    viewer: &Viewer,
    query: GetImage,
) -> Result<ImageDetails, BrowseError> {
    let (browse, repo) = (&state.browse, query.name.repo.clone());
    viewer.check(&repo)?;
    let (reference, may_pull) = (reference(&query.name)?, viewer.permissions.may(Verb::Pull, &repo));
    let has_name = viewer.permissions.is_authenticated();
    let (stale, reader, may_delete) = (browse.is_stale().await, viewer.clone(), browse.may_delete);
    let known = browse
        .read(move |view| read(ManifestReader::new(view, &repo), &reader, &reference, may_delete))
        .await?;
    let ImageMetadata { mut document, parts, description, earlier, repos, owners } =
        known.ok_or_else(|| not_found(&query.name))?;
    let wanted = parts
        .iter()
        .filter_map(|part| part.config)
        .chain(earlier.iter().filter_map(PlatformManifest::config_for_platform));
    let blobs = BlobSource::of(state, &query.name.repo);
    let configs = platforms::configs(&blobs, wanted.collect(), LAYERS_MAX);
    let nodes = async { if has_name { owners.query_replicas(&*state.members).await } else { Vec::new() } };
    let (configs, nodes) = tokio::join!(configs, nodes);
    let platform = |part: &PlatformManifest| PlatformImage {
        inside: layers::details(part, &earlier, &configs, &repos),
        ..part.document(&configs)
    };
    document.image.platforms = parts.iter().map(platform).collect();
    blobs.mark_cached(&parts, &mut document.image.platforms).await;
    document.image.description = description.text(&configs);
    if !may_pull {
        remove_content(&mut document);
    }
    state
        .scans
        .annotate(&viewer.permissions, &query.name.repo, std::slice::from_mut(&mut document.image))
        .await?;
    Ok(ImageDetails { nodes, stale, ..document })
}

/// Removes image content, which `cluster: view` does not grant. Build steps and variables may contain secrets.
fn remove_content(document: &mut ImageDetails) {
    document.annotations.clear();
    document.image.description = None;
    document.attached.iter_mut().for_each(|one| one.predicate_types.clear());
    let parts = document.image.platforms.iter_mut().flat_map(|platform| &mut platform.inside);
    for inside in parts {
        inside.config = None;
        inside.layers.iter_mut().for_each(|layer| layer.made_by = None);
    }
}

fn read(
    mut manifests: ManifestReader<'_>,
    viewer: &Viewer,
    reference: &Reference,
    may_delete: bool,
) -> Result<Option<ImageMetadata>, StateError> {
    let (view, repo) = (manifests.view, manifests.repo);
    let Some(digest) = resolve(view, repo, reference)? else { return Ok(None) };
    let Some(manifest) = manifests.read(&digest)? else { return Ok(None) };
    let Some(mut entry) = platforms::read(&mut manifests, digest)? else { return Ok(None) };
    let tag = if let Reference::Tag(tag) = reference { Some(tag) } else { None };
    let row = tag.map(|tag| view.tag(repo, tag)).transpose()?.flatten();
    if let Some(row) = &row {
        entry.set_tag(row.clone());
    }
    let ListEntry { mut image, parts, description } = entry;
    let (attached, has_more) = attached::read(&mut manifests, &digest, &manifest)?;
    (image.attachments, image.has_more_attachments) = (attached::kinds(&attached), has_more);
    let tags = view.tags_of(repo, &digest)?;
    image.tag_count = tags.len() as u64;
    image.tags = top_n(tags, TAGS_MAX, &|a, b| natural::compare(a.as_str(), b.as_str())).0;
    let is_told = |other: &ManifestRef| !other.tags.is_empty() || viewer.sees_untagged(repo);
    let mut moves = moves(&manifests, row.as_ref())?;
    moves.retain(|one| is_told(&one.place));
    let before =
        moves.iter().find(|one| one.exists && one.place.digest != digest).map(|one| one.place.digest);
    let before = if before.is_none() { tagged_before(&manifests, &digest)? } else { before };
    let earlier = before.map(|before| platforms::read(&mut manifests, before)).transpose()?.flatten();
    let annotations = manifest.body.iter().flat_map(|body| &body.annotations).flatten().take(ANNOTATIONS_MAX);
    let parents = view.parents(repo, &digest)?.into_iter().take(PARENTS_MAX);
    let mut listed_by =
        parents.map(|parent| manifests.manifest_ref(parent)).collect::<Result<Vec<_>, _>>()?;
    listed_by.retain(is_told);
    let owners =
        if repo.is_cached() { Owners::default() } else { Owners::read(&manifests, &digest, &manifest)? };
    let document = ImageDetails {
        image,
        annotations: annotations.map(|(name, value)| (truncate(name), truncate(value))).collect(),
        compared_with: before.map(|before| manifests.manifest_ref(before)).transpose()?,
        listed_by,
        subject: manifest.row.subject.map(|subject| manifests.manifest_ref(subject)).transpose()?,
        attached,
        moves,
        nodes: Vec::new(),
        missing: owners.missing,
        may: allowed_changes(&manifests, &viewer.permissions, (tag, &digest), may_delete)?,
        stale: false,
    };
    let repos = if repo.is_cached() {
        RepoCounts::new()
    } else {
        layers::count_repos(&mut manifests, viewer, &parts)?
    };
    Ok(Some(ImageMetadata {
        document,
        parts,
        description,
        earlier: earlier.map(|entry| entry.parts).unwrap_or_default(),
        repos,
        owners,
    }))
}

fn moves(manifests: &ManifestReader<'_>, tag: Option<&TagRow>) -> Result<Vec<PreviousTagTarget>, StateError> {
    let mut moves = Vec::new();
    for one in tag.iter().flat_map(|tag| &tag.history) {
        let exists = manifests.view.manifest(manifests.repo, &one.digest)?.is_some();
        moves.push(PreviousTagTarget {
            place: manifests.manifest_ref(one.digest)?,
            at: rfc3339(one.at),
            by: one.by.clone(),
            exists,
        });
    }
    Ok(moves)
}

/// Returns the image that was tagged before this one. Skipped in large repositories.
fn tagged_before(manifests: &ManifestReader<'_>, digest: &Digest) -> Result<Option<Digest>, StateError> {
    let listing = Listing::read(manifests.view, manifests.repo, ListingKind::Tagged, listing_cache::SMALL)?
        .unwrap_or_default();
    let Some(this) = listing.images.iter().find(|image| image.digest == *digest) else { return Ok(None) };
    let older = listing.images.iter().filter(|image| image.revision < this.revision);
    Ok(older.max_by_key(|image| image.revision).map(|image| image.digest))
}

/// Returns the changes that `/v2` would accept from the caller.
fn allowed_changes(
    manifests: &ManifestReader<'_>,
    permissions: &Permissions,
    (tag, digest): (Option<&Tag>, &Digest),
    may_delete: bool,
) -> Result<AllowedChanges, StateError> {
    let (view, repo): (&View, _) = (manifests.view, manifests.repo);
    let move_tag =
        tag.is_some_and(|tag| !repo.is_cached() && !permissions.unmovable_tags(repo).contains(tag));
    if !may_delete || repo.is_cached() || !permissions.may(Verb::Delete, repo) {
        return Ok(AllowedChanges { move_tag, delete_tag: false, delete_image: false, why_not: None });
    }
    let (runs, fixed) =
        (in_use_message(view, permissions, repo, digest)?, permissions.undeletable_tags(repo));
    let delete_tag = runs.is_none() && tag.is_some_and(|tag| !fixed.contains(tag));
    let immutable = first_immutable_tag(view, &fixed, repo, digest)?;
    let why_not = runs.or(immutable
        .map(|tag| format!("the tag {tag} is immutable, so only an administrator can delete this image")));
    let why_not = why_not.or(trow_api_spec::image::needed_message(view, repo, digest)?);
    Ok(AllowedChanges { move_tag, delete_tag, delete_image: why_not.is_none(), why_not })
}

/// Returns the tag or digest of an image name, which must have one.
pub(super) fn reference(name: &Target) -> Result<Reference, AdminError> {
    let why = || format!("name: specify a tag or a digest, as in {}:latest", name.repo);
    name.reference.clone().ok_or_else(|| AdminError::BadRequest(why()))
}
