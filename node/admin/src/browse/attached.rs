//! Finds an image's attachments: referrers, cosign tags and BuildKit attestations in the index.

use std::collections::BTreeSet;

use trow_api_admin::artifact::AttachmentKind;
use trow_api_admin::types::browse::ImageAttachment;
use trow_raft_state::StateError;
use trow_raft_types::Digest;

use crate::blob::rfc3339;
use crate::browse::manifests::{Manifest, ManifestReader, total_size, truncate};

const ATTACHED_MAX: usize = 50;
const PREDICATES_MAX: usize = 8;

/// Returns the distinct kinds of the attachments.
pub(super) fn kinds(attached: &[ImageAttachment]) -> Vec<AttachmentKind> {
    Vec::from_iter(attached.iter().flat_map(|one| &one.contains).copied().collect::<BTreeSet<_>>())
}

/// Reads the attachments. A list needs only the attestations of the first few `platforms`.
pub(super) fn read(
    manifests: &mut ManifestReader<'_>,
    digest: &Digest,
    image: &Manifest,
    platforms: usize,
) -> Result<Vec<ImageAttachment>, StateError> {
    let (view, repo, mut found) = (manifests.view, manifests.repo, Vec::new());
    let prefix = trow_api_spec::image::attachment::Subject::of(digest).to_string();
    // The tag equal to the bare prefix is the referrers index, for registries without the referrers API.
    let mut after = prefix.clone();
    // Most images have no such tag, so they are read one at a time.
    while found.len() < ATTACHED_MAX
        && let Some(tag) =
            view.tags(repo, Some(&after), 1)?.pop().filter(|tag| tag.as_str().starts_with(&prefix))
    {
        found.extend(view.tag(repo, &tag)?.map(|row| row.digest));
        after = tag.to_string();
    }
    let children = image.children().unwrap_or_default();
    found.extend(children.iter().filter(|one| one.is_attestation()).take(platforms).map(|one| one.digest));
    let platform_of = |attestation: &Digest| {
        let subject = children
            .iter()
            .find(|one| one.digest == *attestation)?
            .annotation("vnd.docker.reference.digest")?;
        let subject: Digest = subject.parse().ok()?;
        children.iter().find(|one| one.digest == subject)?.platform.as_ref()?.name()
    };
    view.referrers(repo, digest, None, &mut |referrer, _| {
        found.push(referrer);
        Ok(found.len() < ATTACHED_MAX)
    })?;
    let mut attached: Vec<ImageAttachment> = Vec::new();
    for digest in found.into_iter().take(ATTACHED_MAX) {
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
            platform: platform_of(&digest),
            bytes: total_size(manifest.layers().iter()),
            at: rfc3339(manifest.row.pushed_at),
            by: manifest.row.by,
        });
    }
    Ok(attached)
}
