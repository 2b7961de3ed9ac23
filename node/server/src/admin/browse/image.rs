//! `GET image`: the details of one image.

mod attached;
mod copies;

use trow_api_admin::endpoints::browse::GetImage;
use trow_api_admin::types::browse::{
    ChangesDocument, DetailDocument, MoveDocument, NamedDocument, PlatformDocument,
};
use trow_api_admin::types::target::Target;
use trow_api_policy::access::{Permissions, Verb};
use trow_api_policy::retention::running::{in_use_message, resolve};
use trow_raft_state::{StateError, TagRow, View};
use trow_raft_types::{Digest, Reference, Tag};

use super::images::TAGS_MAX;
use super::layers::{self, LAYERS_MAX, RepoCounts};
use super::listing::{Listing, Which};
use super::manifests::{Manifests, cut};
use super::platforms::{self, Part};
use super::{Refused, Viewer, first_of, kept, natural};
use crate::admin::Admin;
use crate::admin::blob::rfc3339;
use crate::admin::error::AdminError;
use crate::admin::images::{first_immutable, unknown};
use copies::Owners;

const ANNOTATIONS_MAX: usize = 32;
const PARENTS_MAX: usize = 10;

/// The image data read from the metadata store.
struct Known {
    /// The response, without platforms and nodes.
    document: DetailDocument,
    parts: Vec<Part>,
    /// The platforms of the image that this one is compared with.
    earlier: Vec<Part>,
    repos: RepoCounts,
    owners: Owners,
}

pub(super) async fn get(admin: &Admin, viewer: &Viewer, query: GetImage) -> Result<DetailDocument, Refused> {
    let (browse, repo) = (&admin.browse, query.name.repo.clone());
    viewer.check(&repo)?;
    let (reference, may_pull) = (reference(&query.name)?, viewer.rights.may(Verb::Pull, &repo));
    let has_name = viewer.rights.is_authenticated();
    let (stale, viewer, may_delete) = (browse.is_stale().await, viewer.clone(), browse.may_delete);
    let known =
        browse.read(move |view| read(Manifests::new(view, &repo), &viewer, &reference, may_delete)).await?;
    let Known { mut document, parts, earlier, repos, owners } = known.ok_or_else(|| unknown(&query.name))?;
    let wanted = parts
        .iter()
        .filter_map(|part| part.config)
        .chain(earlier.iter().filter_map(Part::config_for_platform));
    let configs = platforms::configs(&admin.blobs, wanted.collect(), LAYERS_MAX);
    let nodes = async { if has_name { owners.ask(&admin.holds).await } else { Vec::new() } };
    let (configs, nodes) = tokio::join!(configs, nodes);
    let platform = |part: &Part| PlatformDocument {
        inside: layers::inside(part, &earlier, &configs, &repos),
        ..part.document(&configs)
    };
    document.image.platforms = parts.iter().map(platform).collect();
    if !may_pull {
        remove_content(&mut document);
    }
    Ok(DetailDocument { nodes, stale, ..document })
}

/// Removes image content, which `cluster: view` does not grant. Build steps may contain secrets.
fn remove_content(document: &mut DetailDocument) {
    document.annotations.clear();
    let parts = document.image.platforms.iter_mut().flat_map(|platform| &mut platform.inside);
    parts.flat_map(|inside| &mut inside.layers).for_each(|layer| layer.made_by = None);
}

fn read(
    mut manifests: Manifests<'_>,
    viewer: &Viewer,
    reference: &Reference,
    may_delete: bool,
) -> Result<Option<Known>, StateError> {
    let (view, repo) = (manifests.view, manifests.repo);
    let Some(digest) = resolve(view, repo, reference)? else { return Ok(None) };
    let Some(manifest) = manifests.read(&digest)? else { return Ok(None) };
    let Some((mut image, parts)) = platforms::read(&mut manifests, digest)? else { return Ok(None) };
    let tag = if let Reference::Tag(tag) = reference { Some(tag) } else { None };
    let row = tag.map(|tag| view.tag(repo, tag)).transpose()?.flatten();
    if let Some(row) = &row {
        (image.pushed_at, image.by) = (rfc3339(row.at), row.by.clone());
    }
    let tags = view.tags_of(repo, &digest)?;
    image.tag_count = tags.len() as u64;
    image.tags = first_of(tags, TAGS_MAX, &|a, b| natural::compare(a.as_str(), b.as_str())).0;
    let is_told = |other: &NamedDocument| !other.tags.is_empty() || viewer.sees_untagged(repo);
    let mut moves = moves(&manifests, row.as_ref())?;
    moves.retain(|one| is_told(&one.place));
    let before =
        moves.iter().find(|one| one.exists && one.place.digest != digest).map(|one| one.place.digest);
    let before = if before.is_none() { tagged_before(&manifests, &digest)? } else { before };
    let earlier = before.map(|before| platforms::read(&mut manifests, before)).transpose()?.flatten();
    let annotations = manifest.body.iter().flat_map(|body| &body.annotations).flatten().take(ANNOTATIONS_MAX);
    let parents = view.parents(repo, &digest)?.into_iter().take(PARENTS_MAX);
    let mut listed_by = parents.map(|parent| manifests.named(parent)).collect::<Result<Vec<_>, _>>()?;
    listed_by.retain(is_told);
    let owners = Owners::read(&manifests, &digest, &manifest)?;
    let document = DetailDocument {
        image,
        annotations: annotations.map(|(name, value)| (cut(name), cut(value))).collect(),
        compared_with: before.map(|before| manifests.named(before)).transpose()?,
        listed_by,
        subject: manifest.row.subject.map(|subject| manifests.named(subject)).transpose()?,
        attached: attached::read(&mut manifests, &digest, &manifest)?,
        moves,
        nodes: Vec::new(),
        missing: owners.missing,
        may: changes(&manifests, &viewer.rights, (tag, &digest), may_delete)?,
        stale: false,
    };
    let repos = layers::count_repos(&mut manifests, viewer, &parts)?;
    Ok(Some(Known {
        document,
        parts,
        earlier: earlier.map(|(_, parts)| parts).unwrap_or_default(),
        repos,
        owners,
    }))
}

fn moves(manifests: &Manifests<'_>, tag: Option<&TagRow>) -> Result<Vec<MoveDocument>, StateError> {
    let mut moves = Vec::new();
    for one in tag.iter().flat_map(|tag| &tag.history) {
        let exists = manifests.view.manifest(manifests.repo, &one.digest)?.is_some();
        moves.push(MoveDocument {
            place: manifests.named(one.digest)?,
            at: rfc3339(one.at),
            by: one.by.clone(),
            exists,
        });
    }
    Ok(moves)
}

/// Returns the image that was tagged before this one. Skipped in large repositories.
fn tagged_before(manifests: &Manifests<'_>, digest: &Digest) -> Result<Option<Digest>, StateError> {
    let listing =
        Listing::read(manifests.view, manifests.repo, Which::Tagged, kept::SMALL)?.unwrap_or_default();
    let Some(this) = listing.images.iter().find(|image| image.digest == *digest) else { return Ok(None) };
    let older = listing.images.iter().filter(|image| image.revision < this.revision);
    Ok(older.max_by_key(|image| image.revision).map(|image| image.digest))
}

/// Returns the changes that `/v2` would accept from the caller.
fn changes(
    manifests: &Manifests<'_>,
    rights: &Permissions,
    (tag, digest): (Option<&Tag>, &Digest),
    may_delete: bool,
) -> Result<ChangesDocument, StateError> {
    let (view, repo): (&View, _) = (manifests.view, manifests.repo);
    let move_tag = tag.is_some_and(|tag| !rights.unmovable_tags(repo).contains(tag));
    if !may_delete || !rights.may(Verb::Delete, repo) {
        return Ok(ChangesDocument { move_tag, delete_tag: false, delete_image: false, why_not: None });
    }
    let (runs, fixed) = (in_use_message(view, repo, digest)?, rights.undeletable_tags(repo));
    let delete_tag = runs.is_none() && tag.is_some_and(|tag| !fixed.contains(tag));
    let why_not = runs.or(first_immutable(view, &fixed, repo, digest)?);
    Ok(ChangesDocument { move_tag, delete_tag, delete_image: why_not.is_none(), why_not })
}

/// Returns the tag or digest of an image name, which must have one.
pub(super) fn reference(name: &Target) -> Result<Reference, AdminError> {
    let why = || format!("name: specify a tag or a digest, as in {}:latest", name.repo);
    name.reference.clone().ok_or_else(|| AdminError::BadRequest(why()))
}
