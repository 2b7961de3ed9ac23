//! Finds an image's attachments: referrers, cosign tags and BuildKit attestations in the index.

use std::collections::BTreeSet;
use std::sync::Arc;

use quick_cache::sync::Cache;
use trow_api_admin::artifact::AttachmentKind;
use trow_api_admin::types::browse::ImageAttachment;
use trow_api_spec::image::attachment::Subject;
use trow_raft_state::StateError;
use trow_raft_types::Digest;

use super::manifests::{Descriptor, Manifest, ManifestReader, Platform, total_size, truncate};
use crate::blob::rfc3339;

const ATTACHED_MAX: usize = 50;
const PREDICATES_MAX: usize = 8;
/// The number of attachments whose kinds are cached.
const CACHED_MAX: usize = 16_384;

/// Caches what each attachment contains, which depends only on its digest. Cheap to clone.
#[derive(Clone)]
pub(super) struct KindCache(Arc<Cache<Digest, Vec<AttachmentKind>>>);

impl Default for KindCache {
    fn default() -> KindCache {
        KindCache(Arc::new(Cache::new(CACHED_MAX)))
    }
}

impl KindCache {
    /// Returns the kinds of an image's attachments, for a list, and whether it may have more. Of its platforms, only
    /// the first counts.
    pub(super) fn kinds(
        &self,
        manifests: &mut ManifestReader<'_>,
        digest: &Digest,
        image: &Manifest,
    ) -> Result<(Vec<AttachmentKind>, bool), StateError> {
        let (mut all, found) = (BTreeSet::new(), find(manifests, digest, image, 1)?);
        let has_more = found.len() == ATTACHED_MAX;
        for (attachment, _) in found {
            if let Some(kinds) = self.0.get(&attachment) {
                all.extend(kinds);
            } else if let Some(manifest) =
                manifests.read(&attachment)?.filter(|manifest| manifest.body.is_some())
            {
                let kinds = Vec::from_iter(manifest.attachment_kinds());
                all.extend(&kinds);
                self.0.insert(attachment, kinds);
            }
        }
        Ok((Vec::from_iter(all), has_more))
    }
}

/// Returns the distinct kinds of the attachments.
pub(super) fn kinds(attached: &[ImageAttachment]) -> Vec<AttachmentKind> {
    Vec::from_iter(attached.iter().flat_map(|one| &one.contains).copied().collect::<BTreeSet<_>>())
}

/// Returns the attachments of an image, and whether it may have more.
pub(super) fn read(
    manifests: &mut ManifestReader<'_>,
    digest: &Digest,
    image: &Manifest,
) -> Result<(Vec<ImageAttachment>, bool), StateError> {
    let found = find(manifests, digest, image, ATTACHED_MAX)?;
    let (mut attached, has_more) = (Vec::<ImageAttachment>::new(), found.len() == ATTACHED_MAX);
    for (digest, platform) in found {
        let is_new = attached.iter().all(|other| other.digest != digest);
        let Some(manifest) = manifests.read(&digest)?.filter(|_| is_new) else { continue };
        attached.push(ImageAttachment {
            digest,
            kind: manifest.kind(),
            contains: manifest.attachment_kinds().into_iter().collect(),
            predicate_types: manifest
                .predicate_types()
                .into_iter()
                .take(PREDICATES_MAX)
                .map(truncate)
                .collect(),
            platform: platform.and_then(Platform::name),
            bytes: total_size(manifest.layers().iter()),
            at: rfc3339(manifest.row.pushed_at),
            by: manifest.row.by,
        });
    }
    Ok((attached, has_more))
}

/// Returns the attachments of an image and of its first few `platforms`, each with its platform.
fn find<'m>(
    manifests: &ManifestReader<'_>,
    digest: &Digest,
    image: &'m Manifest,
    platforms: usize,
) -> Result<Vec<(Digest, Option<&'m Platform>)>, StateError> {
    let mut found: Vec<_> = attached_to(manifests, digest)?.into_iter().map(|one| (one, None)).collect();
    let children = image.children().unwrap_or_default();
    let platform_of = |attestation: &Descriptor| {
        let subject: Digest = attestation.annotation("vnd.docker.reference.digest")?.parse().ok()?;
        children.iter().find(|one| one.digest == subject)?.platform.as_ref()
    };
    for child in children.iter().filter(|one| one.is_attestation()).take(platforms) {
        found.extend(
            manifests
                .view
                .manifest(manifests.repo, &child.digest)?
                .map(|_| (child.digest, platform_of(child))),
        );
    }
    for child in children.iter().filter(|one| !one.is_attestation()).take(platforms) {
        if found.len() < ATTACHED_MAX {
            found.extend(
                attached_to(manifests, &child.digest)?.into_iter().map(|one| (one, child.platform.as_ref())),
            );
        }
    }
    found.truncate(ATTACHED_MAX);
    Ok(found)
}

/// Returns the referrers of a manifest, and the targets of its cosign tags.
fn attached_to(manifests: &ManifestReader<'_>, digest: &Digest) -> Result<Vec<Digest>, StateError> {
    let (view, repo, mut found) = (manifests.view, manifests.repo, Vec::new());
    // The tag equal to the bare prefix is the referrers index, for registries without the referrers API.
    let prefix = Subject::of(digest).to_string();
    let mut after = prefix.clone();
    // Most images have no such tag, so they are read one at a time.
    while found.len() < ATTACHED_MAX
        && let Some(tag) =
            view.tags(repo, Some(&after), 1)?.pop().filter(|tag| tag.as_str().starts_with(&prefix))
    {
        found.extend(view.tag(repo, &tag)?.map(|row| row.digest));
        after = tag.to_string();
    }
    view.referrers(repo, digest, None, &mut |referrer, _| {
        found.push(referrer);
        Ok(found.len() < ATTACHED_MAX)
    })?;
    Ok(found)
}
